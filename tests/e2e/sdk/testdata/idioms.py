"""A checkpoint store in typed Python, against the node in DHT_ADDR. See idioms_test.go."""

import asyncio
from datetime import datetime, timedelta, timezone

import dht


def delete_up_to(table: dht.Table, time: datetime) -> list[dht.Result]:
    old = (record for record in table.records("py/", values=False) if record.modified <= time)
    return table.batch(dht.Op("delete", record.key, version=record.version) for record in old)


async def work_until_lock_is_lost() -> None:
    async with dht.AsyncTable() as table, table.lock("py-lock", ttl=3) as lock:
        work = asyncio.create_task(asyncio.sleep(3600))
        loss = asyncio.create_task(lock.wait_lost())
        await table.delete("py-lock")

        done, _ = await asyncio.wait([work, loss], return_when=asyncio.FIRST_COMPLETED)
        work.cancel()
        assert done == {loss} and not lock.held


with dht.Table() as table:
    table.put("py/a", "state")
    key, value, version, ttl, media_type = next(table.records("py/"))
    assert (key, value) == ("py/a", b"state")

    now = datetime.now(timezone.utc)
    assert delete_up_to(table, now - timedelta(hours=1)) == []
    assert delete_up_to(table, now + timedelta(hours=1)) == [True]

try:
    asyncio.run(work_until_lock_is_lost())
except dht.LockLost:
    pass
else:
    raise AssertionError("the block has not raised LockLost")
