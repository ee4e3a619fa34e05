"""The operations of ../app.go that handle all documents in one call. load.py runs them."""

import importlib
from collections.abc import Awaitable, Callable
from typing import Any, Protocol, cast

import dht

REDIS_REPLICAS = 2
REDIS_INDEX = "index"  # a sorted set of all keys

Call = Callable[[], Awaitable[None]]


class Store(Protocol):
    async def get(self, keys: list[str]) -> list[bytes]: ...

    async def put(self, documents: dict[str, bytes]) -> None: ...

    async def keys(self, prefix: str) -> list[str]: ...

    async def records(self, prefix: str) -> dict[str, bytes]: ...


class Ours:
    def __init__(self, addresses: list[str]) -> None:
        self._table = dht.AsyncTable(*addresses)

    async def get(self, keys: list[str]) -> list[bytes]:
        results = await self._table.batch([dht.Op("get", key) for key in keys])
        return [result.value for result in results if isinstance(result, dht.Record)]

    async def put(self, documents: dict[str, bytes]) -> None:
        for result in await self._table.batch([dht.Op("put", *item) for item in documents.items()]):
            if isinstance(result, Exception):
                raise result

    async def keys(self, prefix: str) -> list[str]:
        return [key async for key in self._table.keys(prefix)]

    async def records(self, prefix: str) -> dict[str, bytes]:
        return {record.key: record.value async for record in self._table.records(prefix)}

    async def first_state(self, prefix: str) -> dict[str, bytes]:
        states = self._table.follow(prefix)
        try:
            return await states.__anext__()
        finally:
            await states.aclose()


class Postgres:
    _IN_PREFIX = "FROM documents WHERE key >= $1 AND key < $1 || '~' ORDER BY key"  # digits follow the prefix

    def __init__(self, connection: Any) -> None:
        self._connection = connection

    async def get(self, keys: list[str]) -> list[bytes]:
        select = "SELECT key, value FROM documents WHERE key = ANY($1) ORDER BY key"
        return [row[1] for row in await self._connection.fetch(select, keys)]

    async def put(self, documents: dict[str, bytes]) -> None:
        upsert = ("INSERT INTO documents SELECT * FROM unnest($1::text[], $2::bytea[]) "
                  "ON CONFLICT (key) DO UPDATE SET value = excluded.value")
        await self._connection.execute(upsert, list(documents), list(documents.values()))

    async def keys(self, prefix: str) -> list[str]:
        return [row[0] for row in await self._connection.fetch("SELECT key " + self._IN_PREFIX, prefix)]

    async def records(self, prefix: str) -> dict[str, bytes]:
        return dict(await self._connection.fetch("SELECT key, value " + self._IN_PREFIX, prefix))


class Redis:
    def __init__(self, address: str) -> None:
        self._redis = importlib.import_module("redis.asyncio").from_url(f"redis://{address}")

    async def get(self, keys: list[str]) -> list[bytes]:
        return cast(list[bytes], await self._redis.mget(keys))

    async def put(self, documents: dict[str, bytes]) -> None:
        pipeline = self._redis.pipeline(transaction=False)
        _, replicas = await pipeline.mset(documents).wait(REDIS_REPLICAS, 0).execute()
        if replicas != REDIS_REPLICAS:
            raise RuntimeError(f"{replicas} replicas have the write")

    async def keys(self, prefix: str) -> list[str]:
        keys = await self._redis.zrangebylex(REDIS_INDEX, f"[{prefix}", f"({prefix}~")
        return [key.decode() for key in keys]

    async def records(self, prefix: str) -> dict[str, bytes]:
        keys = await self.keys(prefix)
        return dict(zip(keys, await self.get(keys)))


async def open_store(name: str, addresses: list[str]) -> Store:
    if name == "PostgreSQL":
        url = f"postgres://bench@{addresses[0]}/postgres?sslmode=disable"
        return Postgres(await importlib.import_module("asyncpg").connect(url))
    if name == "Redis":
        return Redis(addresses[0])
    return Ours(addresses)


def checked(call: Callable[[], Awaitable[object]], want: object) -> Call:
    async def run() -> None:
        if await call() != want:
            raise RuntimeError("the result differs from what was written")

    return run


def calls_on(store: Store, prefix: str, documents: dict[str, bytes]) -> dict[str, Call]:
    """Returns the calls by the names of their operations. A store without watches lists its records."""
    keys = list(documents)
    first_state = store.first_state if isinstance(store, Ours) else store.records
    return {
        "Batch of gets": checked(lambda: store.get(keys), list(documents.values())),
        "Batch of puts": lambda: store.put(documents),
        "keys": checked(lambda: store.keys(prefix), keys),
        "records": checked(lambda: store.records(prefix), documents),
        "follow": checked(lambda: first_state(prefix), documents),
    }


def get_many(cache: Any, documents: dict[str, bytes]) -> Call:
    """Fills one of Django's caches, and returns a call that reads it."""
    cache.set_many(documents, timeout=None)

    async def read() -> object:
        return cache.get_many(documents)

    return checked(read, documents)
