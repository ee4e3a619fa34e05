#!/usr/bin/env python3
"""Service discovery: each instance keeps a key alive, which expires if the instance dies.

    heartbeat.py announce SERVICE ADDRESS    registers an instance for as long as this runs
    heartbeat.py follow SERVICE              prints the live instances, now and after each change

Get the client from any node: curl -O localhost:9876/client/dht.py. DHT_ADDR has the nodes, and DHT_TOKEN a
token with the rights to read and write services/.
"""
import os
import sys
import time

sys.path.append(".")  # Python looks beside this file, but curl -O saves into the current directory.
import dht  # noqa: E402

TTL = float(os.environ.get("TTL", "15"))  # in seconds; it must outlast a failover of the cluster


def announce(table: dht.Table, service: str, address: str) -> None:
    while True:
        try:
            # Unlike a renewal, a put brings the key back if it has expired during an outage.
            table.put(f"services/{service}/{address}", address, ttl=TTL)
        except dht.TableError as error:
            print("missed a heartbeat:", error, file=sys.stderr)
        time.sleep(TTL / 5)


def follow(table: dht.Table, service: str) -> None:
    known = None
    for instances in table.follow(f"services/{service}/"):
        addresses = sorted(value.decode() for value in instances.values())
        if addresses != known:
            print("live:", *addresses, flush=True)
            known = addresses


if len(sys.argv) == 4 and sys.argv[1] == "announce":
    # A put waits for a silent node, so give it up in time for the next heartbeat.
    announce(dht.Table(timeout=TTL / 5, retry_all_writes=True), sys.argv[2], sys.argv[3])
elif len(sys.argv) == 3 and sys.argv[1] == "follow":
    follow(dht.Table(), sys.argv[2])
else:
    sys.exit(__doc__)
