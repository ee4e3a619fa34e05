"""Calls the Python client as a test says, line by line:

    {"id":1,"table":{"nodes":["localhost:9876"],"timeout":60},"call":"put","args":{"key":"k","value":"v"}}

Each result is a line {"id":1,"value":…}, and the last line of a call is {"id":1,"end":"the error, if any"}.
With the argument "asyncio", it calls an AsyncTable.
"""
import asyncio
import concurrent.futures
import inspect
import json
import logging
import sys
import threading
import time
from collections.abc import Iterator

import dht

tables = {}
locks = {}  # id of the call -> the lock, and an event that ends its block
pending = {}  # id of the call -> its task in the event loop
current = threading.local()  # has the id of the call
output = threading.Lock()
loop = asyncio.new_event_loop()


class Awaited:
    """An AsyncTable or AsyncLock that the threads of the calls use as a Table or Lock."""

    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        member = getattr(self.inner, name)
        return (lambda *a, **k: self.adapt(member(*a, **k))) if callable(member) else member

    def __enter__(self):
        return self.adapt(self.inner.__aenter__())

    def __exit__(self, *error):
        return self.adapt(self.inner.__aexit__(*error))

    def adapt(self, result):
        if isinstance(result, dht.AsyncLock):
            return Awaited(result)
        if inspect.isasyncgen(result):
            return self.iterate(result)
        id = current.id

        async def wait():
            pending[id] = asyncio.current_task()
            return await result
        return asyncio.run_coroutine_threadsafe(wait(), loop).result()

    def iterate(self, results):
        try:
            while True:
                yield self.adapt(results.__anext__())
        except StopAsyncIteration:
            pass


def operation(op, **fields):
    return dht.Add(**fields) if op == "add" else dht.Op(op, **renamed(fields))


def renamed(args):
    names = {"mediaType": "media_type", "retryAllWrites": "retry_all_writes",
             "idempotencyKey": "idempotency_key", "maxStale": "max_stale"}
    return {names.get(name, name): value for name, value in args.items()}


class Overdrawn(Exception):
    pass


def transfer(records, key, to, by):
    """Returns the new balances. An account without money has no key."""
    balance = {key: int(record.value) if record else 0 for key, record in records.items()}
    if balance[key] < by:
        raise Overdrawn()
    return {key: None if balance[key] == by else str(balance[key] - by), to: str(balance[to] + by)}


def shown(result):
    if isinstance(result, dht.Record):
        key, value, version, ttl, _ = result
        return {"key": key, "value": value.decode(), "version": version, "ttl": ttl}
    return type(result).__name__ if isinstance(result, Exception) else result


def track(table, id, prefix, events):
    """Yields the states or the events of a prefix. Its callbacks report the watch's status."""
    status = {"on_wait": lambda error: tell(id=id, value={"kind": "wait", "value": str(error)}),
              "on_current": lambda: tell(id=id, value={"kind": "current"})}
    if not events:
        for values in table.follow(prefix, **status):
            yield {"kind": "state", "state": {key: value.decode() for key, value in values.items()}}
        return

    for event in table.watch(prefix, **status):
        value = event.record and event.record.text
        yield {"kind": event.kind, "key": event.key, "value": value, "partition": event.partition}


def poll_cache(table: dht.Table, prefix: str, max_stale: float) -> Iterator[dict[str, object]]:
    """Keeps reading a cache, and yields like track: it waits while it is loading or its reads fail."""
    logging.getLogger("dht").setLevel(logging.CRITICAL)
    yield {"kind": "wait"}
    cache = table.cache(prefix, max_stale=max_stale)
    last = None  # None while reads fail
    while True:
        try:
            state = {key: value.decode() for key, value in cache.copy().items()}
        except dht.Stale as error:
            if last is not None:
                yield {"kind": "wait", "value": str(error)}
            last = None
        else:
            if state != last:
                yield {"kind": "state", "state": state}
            if last is None:
                yield {"kind": "current"}
            last = state
        time.sleep(0.1)


def run(table, id, call, args):
    if call == "get":
        yield table.read(**args)
    elif call == "media-type":
        yield table.read(**args).media_type
    elif call == "retry-after":
        try:
            table.add(**args)
        except dht.ConditionFailed as error:
            yield error.ttl
    elif call == "print":
        yield repr(getattr(table, "inner", table))
    elif call == "cancel":
        loop.call_soon_threadsafe(pending[args["id"]].cancel)
    elif call == "sleep":
        awake = time.time
        time.time = lambda: awake() + args["seconds"]
    elif call == "skip":
        monotonic = time.monotonic
        time.monotonic = lambda: monotonic() + args["seconds"]
    elif call == "wait":
        seen = args.pop("seen")
        yield table.wait(seen=seen and dht.Record(**{**seen, "value": seen["value"].encode()}), **args)
    elif call in ("keys", "records"):
        yield [shown(one) for one in getattr(table, call)(**args)]
    elif call in ("batch", "atomic"):
        operations = [operation(**one) for one in args.pop("operations")]
        yield [shown(one) for one in getattr(table, call)(operations, **args)]
    elif call == "delete-prefix":
        totals = [0]
        yield [table.delete_prefix(progress=totals.append, **args), totals[-1]]
    elif call == "failed-batch":
        try:
            table.batch([operation(**one) for one in args["operations"]])
        except dht.TableError as error:
            yield [shown(one) for one in error.results]
            raise
    elif call == "window":
        yield table.increment(**args).ttl
    elif call == "count-up":
        yield from (table.add(args["key"]) for _ in range(args["by"]))
    elif call == "transfer":
        yield table.update([args["key"], args["to"]], lambda records: transfer(records, **args))
    elif call == "follow":
        for values in table.follow(**args):
            yield {key: value.decode() for key, value in values.items()}
    elif call == "watch":
        for event in table.watch(**args):
            yield f"{event.kind}:{event.key}{event.id}:{event.record.text if event.record else ''}"
    elif call == "track":
        yield from track(table, id, **args)
    elif call == "cache":
        yield from poll_cache(table, **args)
    elif call == "lock":
        with table.lock(**args) as lock:
            locks[id] = lock, threading.Event()
            yield lock.token
            locks[id][1].wait()
    elif call == "holder":
        holder = table.lock_holder(**args)
        yield holder and [holder.text, holder.token]
    elif call == "conflicts":
        try:
            table.atomic([operation(**one) for one in args["operations"]])
        except dht.CheckFailed as error:
            yield [f"{one.line} {one.key} {one.version or 0} {one.code}" for one in (error, *error.conflicts)]
    elif call == "held":
        yield locks[args["id"]][0].held
    elif call == "unlock":
        locks[args["id"]][1].set()
    else:  # add, count, delete, put, renew
        yield getattr(table, call)(**args)


def tell(**line):
    with output:
        sys.stdout.write(json.dumps(line, separators=(",", ":")) + "\n")
        sys.stdout.flush()


def answer(id, table, call, args):
    current.id, end = id, ""
    try:
        name = json.dumps(table)
        if name not in tables:
            nodes, table = table.pop("nodes"), renamed(table)
            is_async = "asyncio" in sys.argv
            new = Awaited(dht.AsyncTable(*nodes, **table)) if is_async else dht.Table(*nodes, **table)
            tables.setdefault(name, new)
        for result in run(tables[name], id, call, renamed(args)):
            tell(id=id, value=shown(result))
    except concurrent.futures.CancelledError:
        end = "Cancelled"
    except Exception as error:
        end = f"{type(error).__name__}: {error}"
        if isinstance(error, dht.CheckFailed):
            end = f"CheckFailed {error.line} {error.key} {error.version or 0}: {error}"
        if getattr(error, "code", ""):
            end += f": code {error.code}"
    tell(id=id, end=end)


if __name__ == "__main__":
    threading.Thread(target=loop.run_forever, daemon=True).start()
    for line in sys.stdin:
        threading.Thread(target=answer, kwargs=json.loads(line), daemon=True).start()
