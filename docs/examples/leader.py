#!/usr/bin/env python3
"""Leader election: of all who run `leader.py GROUP`, one leads. If it dies, the next does after the TTL.

The leader publishes the variable ADDRESS, or else its host name. `leader.py GROUP --who` prints it.

A paused leader may go on for a moment beside its successor. So send the term with all that the leader does,
and let the receiver refuse a term lower than one that it has seen.

Get the client from any node: curl -O localhost:9876/client/dht.py. DHT_ADDR has the nodes, and DHT_TOKEN a
token with the rights to read and write leaders/.
"""
import os
import socket
import sys
import time

sys.path.append(".")  # Python looks beside this file, but curl -O saves into the current directory.
import dht  # noqa: E402

TTL = float(os.environ.get("TTL", "15"))  # in seconds; it must outlast a failover of the cluster


def campaign(table: dht.Table, group: str, address: str) -> None:
    while True:
        try:
            with table.lock(f"leaders/{group}", ttl=TTL, value=address) as lock:
                print("leading in term", lock.token, flush=True)
                while lock.held:
                    time.sleep(0.1)  # Do one short step of the leader's work here.
        except (dht.LockLost, dht.TableError) as error:
            print("not leading:", error, file=sys.stderr)
            time.sleep(1)


def print_leader(table: dht.Table, group: str) -> None:
    leader = table.lock_holder(f"leaders/{group}")
    if leader is None:
        sys.exit("nobody leads")
    print(leader.text, "leads in term", leader.token)


if len(sys.argv) == 2:
    campaign(dht.Table(), sys.argv[1], os.environ.get("ADDRESS") or socket.gethostname())
elif sys.argv[2:] == ["--who"]:
    print_leader(dht.Table(), sys.argv[1])
else:
    sys.exit(__doc__)
