"""A user's program that has installed the Python client. Its arguments are a node and a prefix for keys."""

import sys

import dht

table, prefix = dht.Table(sys.argv[1]), sys.argv[2]
table.put(prefix + "name", b"Ada")
hits: int = table.add(prefix + "hits", 2)
with table.lock(prefix + "lock") as lock:
    print("locked", lock.token > 0, "hits", hits, "keys", table.count(prefix))
for values in table.follow(prefix + "name"):
    name: bytes = values[prefix + "name"]
    print(name.decode())
    if name == b"Grace":
        break
    table.put(prefix + "name", b"Grace")

if len(sys.argv) == 0:  # never. mypy --strict reports an unused ignore if it sees no types
    table.count(prefix).upper()  # type: ignore[attr-defined]
