#!/usr/bin/env python3
"""Converts JSON rows with Unix times as expiries into lines that `dht import` reads.

    from_dynamodb.py < rows.ndjson > records.ndjson && dht import records.ndjson

A row's key is its field "id", and its expiry is its field "ttl". Expired rows are skipped. As in DynamoDB,
a row never expires if its "ttl" is not a number, or is over five years old.
"""
import json
import sys
import time

FIVE_YEARS = 5 * 365 * 86400

for line in filter(str.strip, sys.stdin):
    row = json.loads(line)
    record = {"key": row["id"], "value": line.strip(), "type": "application/json"}
    expiry = row.get("ttl")
    if isinstance(expiry, (int, float)) and expiry > time.time() - FIVE_YEARS:
        record["ttl"] = int(expiry - time.time())
    if record.get("ttl", 1) > 0:
        print(json.dumps(record))
