"""Calls and watches through the Python client. The type script in bench_clients.go describes its lines."""

import asyncio
import sys
import traceback

import dht

INSTANCES, DEADLINE, PREFIX, *ADDRESSES = sys.argv[1:]


async def call(table: dht.AsyncTable, number: int, key: str, size: int) -> None:
    try:
        if size:
            await asyncio.wait_for(table.put(key, bytes(size)), float(DEADLINE))
        else:
            await asyncio.wait_for(table.read(key), float(DEADLINE))
    except Exception as error:
        print(f"done {number} {error!r}", flush=True)
    else:
        print(f"done {number}", flush=True)


async def watch(table: dht.AsyncTable, instance: int) -> None:
    seen: set[str] = set()
    try:
        async for state in table.follow(PREFIX):
            for key in state.keys() - seen:
                seen.add(key)
                print(f"saw {instance} {key}", flush=True)
    except Exception:
        traceback.print_exc()  # The watch counts as blind from here on.


async def main() -> None:
    tables = [dht.AsyncTable(*ADDRESSES) for _ in range(int(INSTANCES))]
    # The event loop keeps only weak references to its tasks.
    tasks = {asyncio.create_task(watch(table, instance)) for instance, table in enumerate(tables)}

    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        number, key, size = line.decode().split()
        task = asyncio.create_task(call(tables[int(number) % len(tables)], int(number), key, int(size)))
        tasks.add(task)
        task.add_done_callback(tasks.discard)


asyncio.run(main())
