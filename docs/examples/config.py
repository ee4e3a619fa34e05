#!/usr/bin/env python3
"""Follows a configuration: prints all keys below config/ as JSON, now and after each change.

Get the client from any node: curl -O localhost:9876/client/dht.py. DHT_ADDR has the nodes, and DHT_TOKEN a
token with the right to read config/. If a node fails, the next one goes on.
"""
import json
import sys

sys.path.append(".")  # Python looks beside this file, but curl -O saves into the current directory.
import dht  # noqa: E402

for settings in dht.Table().follow("config/"):
    print(json.dumps({key: value.decode() for key, value in sorted(settings.items())}), flush=True)
