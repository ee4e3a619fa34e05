"""The benchmark's application for Python: Get, Put, HotCounter and SetMany of ../app.go, served by JSON-RPC.

bulk.py has the operations on many keys.
../peers explains how the other stores are used. A driver is imported only when its store takes part.
"""

import asyncio
import base64
import contextlib
import importlib
import json
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Optional, Protocol, cast

import bulk
import dht

REDIS_REPLICAS = 2
SET_MANY_KEYS = 500
THREADS = 64


class Client(Protocol):
    async def get(self, key: str) -> object: ...

    async def put(self, key: str, value: bytes) -> object: ...


class Postgres:
    """asyncpg prepares its statements. Its own pool would spend a round trip on resetting each connection."""

    def __init__(self, connections: list[Any]) -> None:
        self._idle = connections
        self._available = asyncio.Semaphore(len(connections))

    async def _query(self, statement: str, *arguments: object) -> object:
        async with self._available:
            connection = self._idle.pop()
            try:
                return await connection.fetchval(statement, *arguments)
            finally:
                self._idle.append(connection)

    async def get(self, key: str) -> object:
        return await self._query("SELECT value FROM documents WHERE key = $1", key)

    async def put(self, key: str, value: bytes) -> None:
        upsert = "INSERT INTO documents VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = $2"
        await self._query(upsert, key, value)


class Redis:
    def __init__(self, address: str) -> None:
        self._redis = importlib.import_module("redis.asyncio").from_url(f"redis://{address}")

    async def get(self, key: str) -> object:
        return await self._redis.get(key)

    async def put(self, key: str, value: bytes) -> None:
        pipeline = self._redis.pipeline(transaction=False)
        _, replicas = await pipeline.set(key, value).wait(REDIS_REPLICAS, 0).execute()
        if replicas != REDIS_REPLICAS:
            raise RuntimeError(f"{replicas} replicas have the write")


class Threads:
    """Calls a Table from a pool of threads, as a web server does. A running call cannot be cancelled."""

    def __init__(self, addresses: list[str]) -> None:
        self._table = dht.Table(*addresses)
        self._pool = ThreadPoolExecutor(THREADS)

    async def get(self, key: str) -> object:
        return await asyncio.wrap_future(self._pool.submit(self._table.get, key))

    async def put(self, key: str, value: bytes) -> object:
        return await asyncio.wrap_future(self._pool.submit(self._table.put, key, value))


async def open_client(store: str, addresses: list[str], pool: int) -> Client:
    if store == "PostgreSQL":
        asyncpg = importlib.import_module("asyncpg")
        url = f"postgres://bench@{addresses[0]}/postgres?sslmode=disable"
        return Postgres([await asyncpg.connect(url) for _ in range(pool)])
    if store == "Redis":
        return Redis(addresses[0])
    return dht.AsyncTable(*addresses)


def open_django_cache(store: str, addresses: list[str]) -> Any:
    importlib.import_module("django.conf").settings.configure(DHT={"NODES": addresses})
    if store == "Redis":
        backend = importlib.import_module("django.core.cache.backends.redis")
        return backend.RedisCache(f"redis://{addresses[0]}", {})
    return importlib.import_module("dht.django").Cache("", {})


class App:
    _client: Client
    _cache: Any
    _documents: list[tuple[str, bytes]]
    _bulk_call: Optional[bulk.Call] = None

    async def connect(self, setup: dict[str, Any]) -> dict[str, object]:
        self._documents = list(zip(setup["Keys"], map(base64.b64decode, setup["Values"])))
        if setup["Language"] == "Django":
            self._cache = open_django_cache(setup["Store"], setup["Addresses"])
            if setup["IsBulk"]:
                self._bulk_call = bulk.get_many(self._cache, dict(self._documents))
        elif setup["IsBulk"]:
            store = await bulk.open_store(setup["Store"], setup["Addresses"])
            self._bulk_call = bulk.calls_on(store, setup["Prefix"], dict(self._documents))[setup["Op"]]
        elif setup["Language"] == "Python threads":
            self._client = Threads(setup["Addresses"])
        else:
            self._client = await open_client(setup["Store"], setup["Addresses"], setup["Pool"])
        return {}

    async def run(self, load: dict[str, Any]) -> dict[str, object]:
        latencies: list[int] = []
        start = time.monotonic_ns()
        cpu_before = time.process_time_ns()

        async def caller() -> None:
            while (began := time.monotonic_ns()) < start + load["Duration"]:
                await asyncio.wait_for(self._call(load["Op"]), load["Deadline"] / 1e9 or None)
                latencies.append(time.monotonic_ns() - began)

        await asyncio.gather(*(caller() for _ in range(load["Callers"])))

        cpu = time.process_time_ns() - cpu_before
        return {"Latencies": latencies, "Elapsed": time.monotonic_ns() - start, "CPU": cpu}

    async def offer(self, schedule: dict[str, Any]) -> list[int]:
        """Runs an open loop and returns each second's goodput, like Offer in ../offer.go."""
        load = schedule["Load"]
        goodput = [0] * len(schedule["Rates"])
        calls: set[asyncio.Task[None]] = set()

        async def attempt(second: int, end: float) -> None:
            if await self._succeeds(load, schedule["Attempts"], end):
                goodput[second] += 1

        start = time.monotonic()
        now = start  # updated only after a sleep, so that the loop yields even when it is behind
        for second, rate in enumerate(schedule["Rates"]):
            for n in range(rate):
                due = start + second + n / rate
                if now < due:
                    await asyncio.sleep(due - time.monotonic())
                    now = time.monotonic()

                end = due + schedule["Attempts"] * load["Deadline"] / 1e9
                if now < end:
                    call = asyncio.create_task(attempt(second, end))
                    calls.add(call)
                    call.add_done_callback(calls.discard)

        await asyncio.gather(*calls)
        return goodput

    async def work(self, load: dict[str, Any]) -> dict[str, list[int]]:
        """Runs a fixed pool of workers and counts each second's calls, like Work in ../offer.go."""
        begun = [0] * (load["Duration"] // 10**9)
        succeeded = begun.copy()
        start = time.monotonic()

        async def worker() -> None:
            while (second := int(time.monotonic() - start)) < len(begun):
                begun[second] += 1
                if await self._succeeds(load, 1, time.monotonic() + load["Deadline"] / 1e9):
                    succeeded[second] += 1

        await asyncio.gather(*(worker() for _ in range(load["Callers"])))
        return {"Begun": begun, "Succeeded": succeeded}

    async def _succeeds(self, load: dict[str, Any], attempts: int, end: float) -> bool:
        """Reports whether one of the attempts succeeds before `end`, like Schedule.try in ../offer.go."""
        for _ in range(attempts):
            with contextlib.suppress(asyncio.TimeoutError, dht.TableError):
                timeout = min(end - time.monotonic(), load["Deadline"] / 1e9)
                await asyncio.wait_for(self._call(load["Op"]), timeout)
                return time.monotonic() <= end
        return False

    async def _call(self, op: str) -> None:
        if self._bulk_call:
            await self._bulk_call()
            return

        if op == f"Set {SET_MANY_KEYS} keys":
            documents = random.choices(self._documents, k=SET_MANY_KEYS)
            self._cache.set_many({i: value for i, (_, value) in enumerate(documents)})
            return

        key, value = random.choice(self._documents)
        if op == "Put":
            await self._client.put(key, value)
        elif op == "Hot counter":
            await cast(dht.AsyncTable, self._client).add(self._documents[0][0])
        elif await self._client.get(key) != value:
            raise RuntimeError(f"{key} differs from what was written")


async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    app = App()
    methods = {"App.Connect": app.connect, "App.Run": app.run, "App.Offer": app.offer, "App.Work": app.work}
    async for line in reader:
        request = json.loads(line)
        response = {"id": request["id"]}
        try:
            response["result"] = await methods[request["method"]](*request["params"])
        except Exception as error:
            response["error"] = repr(error)
        writer.write(json.dumps(response).encode())
    writer.close()


async def main() -> None:
    # One line brings all documents.
    server = await asyncio.start_server(serve, "127.0.0.1", int(sys.argv[1]), limit=sys.maxsize)
    await server.serve_forever()


asyncio.run(main())
