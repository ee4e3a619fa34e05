"""Calls and watches through the Python client. The type script in bench_clients.go describes its lines.

A further argument comes first: "asyncio" for an AsyncTable, or "threads" for a Table.
"""

import asyncio
import os
import sys
import threading
import traceback
from typing import Any, Callable, Optional, Union

import dht

STYLE, INSTANCES, WATCHES, SECONDS, PREFIX, *ADDRESSES = sys.argv[1:]
DEADLINE = float(SECONDS) or None


def begin(table: Union[dht.Table, dht.AsyncTable], kind: str, key: str, value: bytes) -> Any:
    """Returns what the table's method returns, which for an AsyncTable is yet to be awaited."""
    puts = [dht.Op("put", key, value), dht.Op("put", key + "+", value)]
    calls: dict[str, Callable[[], object]] = {
        "get": lambda: table.read(key),
        "wait": lambda: table.wait(key),
        "count": lambda: table.count(key),
        "list": lambda: table.keys(key),
        "put": lambda: table.put(key, value),
        "renew": lambda: table.renew(key, 3600),
        "delete": lambda: table.delete(key),
        "add": lambda: table.add(key),
        "batch": lambda: table.batch(puts),
        "atomic": lambda: table.atomic(puts),
        "update": lambda: table.update([key], lambda _: puts),
        "lock": lambda: table.lock(key),
    }
    return calls[kind]()


def say(line: str) -> None:
    os.write(sys.stdout.fileno(), f"{line[:1000]}\n".encode())  # Short writes of threads do not mix.


def report(number: int, result: object) -> None:
    results = result if isinstance(result, list) else [result]  # A batch returns its errors.
    error = next((one for one in results if isinstance(one, Exception)), None)
    if error is None:
        say(f"done {number}")
    else:
        say(f"{'unknown' if isinstance(error, dht.Unknown) else 'failed'} {number} {error!r}")


def report_new_keys(instance: int, state: dict[str, bytes], seen: set[str]) -> None:
    for key in state.keys() - seen:
        seen.add(key)
        say(f"saw {instance} {key}")


def call(table: dht.Table, number: int, kind: str, key: str, value: bytes) -> None:
    try:
        result = begin(table, kind, key, value)
        if kind == "list":
            result = list(result)
        elif kind == "lock":
            with result:
                pass
    except Exception as error:
        result = error
    report(number, result)


def watch(table: dht.Table, instance: int) -> None:
    seen: set[str] = set()
    for state in table.follow(PREFIX):
        report_new_keys(instance, state, seen)


def run_threads() -> None:
    # Nothing can interrupt a thread, so the table's timeout is the nearest thing to a deadline.
    options: dict[str, Any] = {"timeout": DEADLINE} if DEADLINE else {}
    tables = [dht.Table(*ADDRESSES, **options) for _ in range(int(INSTANCES))]
    for instance, table in enumerate(tables[:int(WATCHES)]):
        threading.Thread(target=watch, args=(table, instance), daemon=True).start()

    for line in sys.stdin:
        number, kind, key, size = line.split()
        arguments = (tables[int(number) % len(tables)], int(number), kind, key, bytes(int(size)))
        threading.Thread(target=call, args=arguments, daemon=True).start()


async def call_async(table: dht.AsyncTable, number: int, kind: str, key: str, value: bytes) -> None:
    async def finish(begun: Any) -> Optional[object]:
        if kind == "list":
            return [one async for one in begun]
        if kind == "lock":
            async with begun:
                return None
        result: object = await begun
        return result

    try:
        result = await asyncio.wait_for(finish(begin(table, kind, key, value)), DEADLINE)
    except Exception as error:
        result = error
    report(number, result)


async def watch_async(table: dht.AsyncTable, instance: int) -> None:
    seen: set[str] = set()
    try:
        async for state in table.follow(PREFIX):
            report_new_keys(instance, state, seen)
    except Exception:
        traceback.print_exc()  # The watch counts as blind from here on.


async def run_asyncio() -> None:
    tables = [dht.AsyncTable(*ADDRESSES) for _ in range(int(INSTANCES))]
    # The event loop keeps only weak references to its tasks.
    tasks = {asyncio.create_task(watch_async(tables[instance], instance)) for instance in range(int(WATCHES))}

    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async for line in lines:
        number, kind, key, size = line.decode().split()
        table = tables[int(number) % len(tables)]
        task = asyncio.create_task(call_async(table, int(number), kind, key, bytes(int(size))))
        tasks.add(task)
        task.add_done_callback(tasks.discard)


if STYLE == "threads":
    run_threads()
else:
    asyncio.run(run_asyncio())
