"""Uses the node in DHT_ADDR under freezegun. A call that waits for the clock hangs. See python_test.go."""

import asyncio
import threading
from datetime import timedelta

import freezegun

import dht

table = dht.Table()


def conflict_once(records: dht.Records) -> dht.Changes:
    if not records["updated"]:
        table["updated"] = "by another client"
    return {"updated": "by the update"}


def use_table() -> None:
    states = table.follow("followed")
    next(states)
    changed = threading.Event()
    with table.cache("followed", on_change=lambda _: changed.set()) as cache, table.lock("lock"):
        count = b"%d" % table.add("followed")
        changed.wait()
        assert next(states) == cache.copy() == {"followed": count}

    table.update(["updated"], conflict_once)
    assert table["updated"] == b"by the update" and table.delete_prefix("updated") == 1


async def use_async_table() -> None:
    async with dht.AsyncTable() as table, table.cache("followed") as cache, table.lock("lock"):
        states = table.follow("followed")
        assert await states.__anext__() == cache.copy()
        await states.aclose()
        await table.update(["updated"], conflict_once)
        assert await table.delete("updated")


# The table needs no setting while the clock stands still.
with freezegun.freeze_time("2012-01-14"):
    use_table()
with freezegun.freeze_time("2012-01-14", real_asyncio=True):
    asyncio.run(use_async_table())

# With the manual's setting, moving the clock affects neither a lock nor a cache.
freezegun.configure(extend_ignore_list=["dht"])
with table.cache("followed") as cache, table.lock("outer") as lock:
    with freezegun.freeze_time("2040-01-14") as clock:
        clock.tick(timedelta(days=1))
        assert lock.held and cache["followed"] == b"1"
        use_table()
