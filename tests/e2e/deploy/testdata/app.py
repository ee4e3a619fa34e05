"""A user's program that has installed the Python client. Its arguments are a node and a prefix for keys."""

import asyncio
import sys
from datetime import timedelta

import dht

address, prefix = sys.argv[1:]
with dht.Table(address) as table:
    table.put(prefix + "name", "Ada", ttl=timedelta(hours=1))
    hits: int = table.add(prefix + "hits", 2)
    with table.lock(prefix + "lock") as lock:
        print("locked", lock.token > 0, "hits", hits, "keys", table.count(prefix))
    for values in table.follow(prefix + "name"):
        name: bytes = values[prefix + "name"]
        print(name.decode())
        if name == b"Grace":
            break
        table.put(prefix + "name", b"Grace", version="*")
    table.renew(prefix + "name", 60, version="*")
    table.atomic([dht.Op("check", prefix + "name", version="*"), dht.Add(prefix + "hits", 0, version="*")])
    table.delete(prefix + "name", version="*")


async def count_again() -> int:
    async with dht.AsyncTable(address) as table:
        return await table.add(prefix + "hits", 1)


print("hits", asyncio.run(count_again()))

if len(sys.argv) == 0:  # never. mypy --strict reports an unused ignore if it sees no types
    table.count(prefix).upper()  # type: ignore[attr-defined]
