"""The Python client of PipelineDHT. It is one file, for Python 3.9 and later, and needs no other package.

    import dht

    table = dht.Table("a:9876", "b:9876")       # nodes of one cluster: one is enough, more are safer
    table["users/7"] = "Ada"
    table.add("hits")
    print(table["users/7"], list(table.keys("users/")))
    with table.lock("nightly") as lock: ...
    for flags in table.follow("flags/"): ...    # a dict that stays up to date

AsyncTable has the same methods for asyncio. Both guarantee:

 1. If a node fails, the client fails over to the next one that you named. A node that has left the cluster
    is skipped.
 2. Reads, waits, listings and watches are retried. They fail after a minute without success (timeout).
 3. No write takes effect twice. Transactions, adds and conditional writes have an idempotency key, so they
    are retried for a minute (from feature level 5). Other writes are retried only if they certainly had no
    effect. After Unknown, read the key before you retry. After any other TableError, nothing took effect.
    With an idempotency_key of your own, any process can repeat a write for 5 minutes.
 4. A condition and its write are atomic. If the condition does not hold, you get ConditionFailed.
 5. A listing has each key that exists throughout exactly once. It is complete if it ends without an error.
 6. While a lock is held, nobody else has it. Its token is higher than that of any earlier holder.
 7. The dict of follow() has all keys, each with its latest value, also after a node has failed.

Keys are str. Bytes in a key that are not UTF-8 come as with os.fsdecode. Values are bytes; a str is stored as
UTF-8. Times are seconds or a timedelta.
"""

# Each operation is written once, as a coroutine. AsyncTable runs it on the event loop. Table runs it on
# blocking sockets, where it never suspends (_run). From the top down:
#
#   Table, AsyncTable, Lock, AsyncLock    the API
#   _Lease, _Update, _Batch, ...          operations that take several requests
#   _Nodes                                the path of every request: retries and failover
#   _Response, _Network                   HTTP/1.1, for which the standard library has only a blocking client

from __future__ import annotations

import abc
import asyncio
import base64
import contextlib
import copy
import inspect
import itertools
import json
import math
import os
import random
import re
import socket
import ssl
import threading
import time
from collections.abc import (AsyncGenerator, Awaitable, Callable, Coroutine, Hashable, Iterable, Iterator,
                             Mapping, Sequence)
from datetime import timedelta
from http import HTTPStatus
from typing import Any, Literal, NamedTuple, Optional, TypeVar, Union, cast, overload
from urllib.parse import quote, urlencode, urlsplit

__version__ = "0.9.0"

_T = TypeVar("_T")
_Self = TypeVar("_Self", bound="Union[Table, AsyncTable]")
_Time = Union[float, timedelta]
_Value = Union[bytes, bytearray, memoryview, str]


class TableError(Exception):
    """A request failed. Nothing took effect, unless this is an Unknown."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status  # of HTTP; 0 if there was no response


class Unknown(TableError):
    """A write may have taken effect, or may still do so. Read the key before you try again."""


class ConditionFailed(TableError):
    """The condition of a write did not hold. Nothing took effect."""

    ttl: Optional[int] = None  # after an add: seconds until the counter expires, if the node sends them


class CheckFailed(ConditionFailed):
    """A condition or bound in a transaction did not hold. Nothing took effect."""

    line = 0  # the position of the operation, from 1
    key = ""
    version: Optional[int] = None  # that the key has; None if it has no value


class LockLost(Exception):
    """Another client may have the lock."""


class Record(NamedTuple):
    """A key and what it holds."""

    key: str
    value: bytes
    version: int  # Later values of the key have higher versions.
    ttl: Optional[int] = None  # seconds that the value has left to live; None: no expiry
    media_type: str = "application/octet-stream"

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


class Counter(NamedTuple):
    """The state of a counter after an add."""

    sum: int
    version: int
    ttl: Optional[int]  # seconds until it expires; None: no expiry, or a feature level below 5


class Op(NamedTuple):
    """An operation for Table.batch or Table.atomic. The fields are the arguments of put, delete and read."""

    op: str  # "put", "delete" or "get"; in a transaction also "check", which only tests its condition
    key: str
    value: _Value = b""
    ttl: Union[_Time, Literal["keep"], None] = None
    version: Optional[int] = None
    absent: bool = False
    media_type: str = ""


class Add(NamedTuple):
    """An operation for Table.batch or Table.atomic. The fields are the arguments of add."""

    key: str
    by: int = 1
    min: Optional[int] = None
    max: Optional[int] = None
    ttl: Optional[_Time] = None
    version: Optional[int] = None  # conditions, as for put
    absent: bool = False


Result = Union[Record, int, None, TableError]
Records = dict[str, Optional[Record]]
Changes = Union[Mapping[str, Optional[_Value]], Iterable[Union[Op, Add]]]


class Table:
    """The table of a cluster. It works like a dict, and has methods for what a dict cannot do.

    Any number of threads may use it, and so may a forked process. It can be pickled, with its token.
    """

    def __init__(self, *nodes: str, token: str = "", ca: Union[str, os.PathLike[str]] = "",
                 timeout: _Time = 60, retry_all_writes: bool = False) -> None:
        """Each node is host:port or https://host:port. Without any, it is DHT_ADDR, or else localhost:9876.

        ca is a file with the CA that signs the nodes' certificates. With it, host:port stands for
        https://host:port. DHT_TOKEN and DHT_CA are used if you give no token or ca. For mutual TLS, DHT_CERT
        and DHT_KEY are the client's files.

        retry_all_writes gives an idempotency key to puts and deletes without a condition, too. The cluster
        stores a receipt for each for some minutes, so they cost more.
        """
        self._core: AsyncTable = _BlockingTable(*nodes, token=token, ca=ca, timeout=timeout,
                                                retry_all_writes=retry_all_writes)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._core._nodes})"

    def __enter__(self: _Self) -> _Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections. The table remains usable."""
        _run(self._core.close())

    # One key

    def __getitem__(self, key: str) -> bytes:
        record = self.read(key)
        if record is None:
            raise KeyError(key)
        return record.value

    def __setitem__(self, key: str, value: _Value) -> None:
        self.put(key, value)

    def __delitem__(self, key: str) -> None:
        if not self.delete(key):
            raise KeyError(key)

    def __contains__(self, key: str) -> bool:
        return _run(self._core.contains(key))

    __iter__ = None  # Otherwise Python would ask for the keys 0, 1, 2 and so on. Use keys().

    @overload
    def get(self, key: str) -> Optional[bytes]: ...

    @overload
    def get(self, key: str, default: _T) -> Union[bytes, _T]: ...

    def get(self, key: str, default: object = None) -> object:
        """Returns the value of a key, or default if it has none."""
        record = self.read(key)
        return default if record is None else record.value

    def read(self, key: str) -> Optional[Record]:
        """Returns the value of a key together with its version and more, or None if it has none."""
        return _run(self._core.read(key))

    def put(self, key: str, value: _Value, *, ttl: Union[_Time, Literal["keep"], None] = None,
            version: Optional[int] = None, absent: bool = False, wait: _Time = 0,
            media_type: str = "", idempotency_key: Optional[str] = None) -> int:
        """Sets the value of a key, and returns its version. After ttl the value is deleted.

        With ttl="keep", it is deleted when the value before it would have been.

        Two conditions are possible: the key has this version, or it is absent. The node waits up to `wait`
        until the key is absent.
        """
        return _run(self._core.put(key, value, ttl=ttl, version=version, absent=absent, wait=wait,
                                   media_type=media_type, idempotency_key=idempotency_key))

    def add(self, key: str, by: int = 1, *, min: Optional[int] = None, max: Optional[int] = None,
            ttl: Optional[_Time] = None, idempotency_key: Optional[str] = None) -> int:
        """Adds to the number that a key has, and returns the sum. A key without a value counts as 0.

        If the sum would be beyond a limit, you get ConditionFailed, and nothing changes. ttl counts only if
        the key has no value yet.
        """
        return _run(self._core.add(key, by, min=min, max=max, ttl=ttl, idempotency_key=idempotency_key))

    def increment(self, key: str, by: int = 1, *, min: Optional[int] = None, max: Optional[int] = None,
                  ttl: Optional[_Time] = None, idempotency_key: Optional[str] = None) -> Counter:
        """Does the same as add, and returns the counter's version and time to live, too."""
        return _run(self._core.increment(key, by, min=min, max=max, ttl=ttl, idempotency_key=idempotency_key))

    def delete(self, key: str, *, version: Optional[int] = None,
               idempotency_key: Optional[str] = None) -> bool:
        """Deletes a key, if it has this version, and returns whether it had a value."""
        return _run(self._core.delete(key, version=version, idempotency_key=idempotency_key))

    def renew(self, key: str, ttl: Union[_Time, Literal["none"], None], *, version: Optional[int] = None,
              timeout: _Time = 0) -> None:
        """Gives a value a new time to live, or none. The key must have a value, and this version of it.

        timeout replaces that of the table for this request.
        """
        _run(self._core.renew(key, ttl, version=version, timeout=timeout))

    def wait(self, key: str, seen: Optional[Record] = None, *,
             timeout: Optional[_Time] = None) -> Optional[Record]:
        """Waits until a key is not as you have seen it, and returns what it holds then.

        None stands for a key without a value. If nothing changes before the timeout, you get seen again.
        """
        return _run(self._core.wait(key, seen, timeout=timeout))

    def in_one_cluster(self) -> Table:
        """Returns a table for requests that must all run in the same cluster, as those of a lock."""
        table = copy.copy(self)
        table._core = self._core.in_one_cluster()
        return table

    def lock(self, key: str, *, ttl: _Time = 30, wait: Optional[_Time] = None) -> Lock:
        """Returns a lock for a `with` block, which begins when this client has the lock.

        If that takes longer than `wait`, you get ConditionFailed. None means for ever. If this process dies,
        the lock expires after ttl.
        """
        return Lock(self, key, ttl, wait)

    # Many keys

    def keys(self, prefix: str = "", *, after: str = "", delimiter: str = "",
             limit: Optional[int] = None) -> Iterator[str]:
        """Yields the keys that begin with prefix, in the order of their bytes.

        For pages, give a limit, and the last key of one page as `after` for the next. Keys with the delimiter
        behind the prefix come as one text that ends with it, as directories do.
        """
        listing = _Listing(self._core._nodes, limit, prefix=prefix, after=after, delimiter=delimiter)
        while listing.has_more():
            yield from map(_key_or_prefix, _run(listing.next_page()))

    def records(self, prefix: str = "", *, after: str = "", limit: Optional[int] = None) -> Iterator[Record]:
        """Yields the same keys together with what they hold."""
        listing = _Listing(self._core._nodes, limit, prefix=prefix, after=after, values="true")
        while listing.has_more():
            yield from map(_record, _run(listing.next_page()))

    def count(self, prefix: str = "") -> int:
        """Returns how many keys begin with prefix. The nodes count them, and send no keys."""
        return _run(self._core.count(prefix))

    def batch(self, operations: Iterable[Union[Op, Add]]) -> list[Result]:
        """Runs many operations with few requests, and returns their results in order.

        The result is what put, add, delete or read would return, or the error that it would raise. Some
        operations may fail while others do not. Operations of one key take effect in their order. A ttl is
        rounded up to whole seconds.
        """
        return _run(self._core.batch(operations))

    def atomic(self, operations: Iterable[Union[Op, Add]], *,
               idempotency_key: Optional[str] = None) -> list[Union[Record, int, None]]:
        """Runs up to 128 operations on distinct keys as a transaction: all take effect, or none.

        It returns their results as batch does, and True for a check. If a condition or bound does not hold,
        you get CheckFailed.
        """
        return _run(self._core.atomic(operations, idempotency_key=idempotency_key))

    def update(self, keys: Iterable[str], change: Callable[[Records], Changes]) -> None:
        """Reads keys, calls change, and writes what it returns, provided that none of the keys has changed.

        change gets a Record or None for each key. It returns a dict of new values, in which None deletes a
        key, or operations as for atomic. A put replaces the media type and the ttl. To leave the expiry as
        it is, return Op("put", key, value, ttl="keep").

        After a conflict it all begins again, so change should have no side effects. When the table's timeout
        is over, you get CheckFailed. change may see values of different moments, so its exception is raised
        only if all of them were current together.
        """
        _run(_Update(self._core, keys, change, may_await=False).run())

    def follow(self, prefix: str = "") -> Iterator[dict[str, bytes]]:
        """Yields all keys that begin with prefix, with their values: first at once, then after changes.

        Each turn has all changes that have arrived, so a slow loop skips states and does not fall behind. It
        is the same dict each time: do not change it, and copy it if you want to keep it.
        """
        with contextlib.closing(_Watch(self._core._nodes, prefix)) as watch:
            while True:
                yield _run(watch.next_state())


class AsyncTable:
    """A Table for asyncio, with the same methods and arguments.

        async with dht.AsyncTable("a:9876", "b:9876") as table:
            await table.put("users/7", "Ada")
            async with table.lock("nightly") as lock: ...
            async for flags in table.follow("flags/"): ...

    A cancelled call closes its connection, so a node stops waiting for it. A cancelled write may have taken
    effect.
    """

    def __init__(self, *nodes: str, token: str = "", ca: Union[str, os.PathLike[str]] = "",
                 timeout: _Time = 60, retry_all_writes: bool = False) -> None:
        if not all(isinstance(node, str) for node in nodes):
            raise TypeError('each node is an argument of its own: Table("a:9876", "b:9876")')
        addresses = nodes or (_setting("DHT_ADDR") or "localhost:9876").replace(",", " ").split()
        token = _header("the token", _trimmed(token) if token else _setting("DHT_TOKEN"))
        ca = os.fspath(ca) if ca else _setting("DHT_CA")
        self._nodes = _Nodes(addresses, token, ca, _seconds("timeout", timeout), self._network_type())
        self._retry_all_writes = retry_all_writes

    def _network_type(self) -> type[_Network]:
        return _AsyncNetwork

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._nodes})"

    async def __aenter__(self: _Self) -> _Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the idle connections. The table remains usable."""
        await self._nodes.network.close()

    # One key

    async def contains(self, key: str) -> bool:
        """Returns whether a key has a value, as `key in table` does for a Table."""
        return (await self._nodes.ask(_Request("HEAD", _path(key)))).found()

    @overload
    async def get(self, key: str) -> Optional[bytes]: ...

    @overload
    async def get(self, key: str, default: _T) -> Union[bytes, _T]: ...

    async def get(self, key: str, default: object = None) -> object:
        """See Table.get."""
        record = await self.read(key)
        return default if record is None else record.value

    async def read(self, key: str) -> Optional[Record]:
        """See Table.read."""
        return (await self._nodes.ask(_Request("GET", _path(key)))).record(key)

    async def put(self, key: str, value: _Value, *, ttl: Union[_Time, Literal["keep"], None] = None,
                  version: Optional[int] = None, absent: bool = False, wait: _Time = 0,
                  media_type: str = "", idempotency_key: Optional[str] = None) -> int:
        """See Table.put."""
        headers, own_key = _condition(version, absent), _own_key(idempotency_key)
        if own_key and wait:
            raise ValueError("a write that waits cannot have an idempotency_key")
        ask = self._nodes.ask_once if headers or own_key or self._retry_all_writes else self._nodes.ask
        if ttl is not None:
            headers["DHT-TTL"] = "keep" if ttl == "keep" else f"{_seconds('ttl', ttl):f}"
        if media_type:
            headers["Content-Type"] = _header("media_type", media_type)
        # POST does the same as PUT here, but proxies do not send it a second time.
        request = _Request("POST", _path(key), headers, _bytes(value), idempotency_key=own_key)
        left = _seconds("wait", wait or 0)
        until = time.monotonic() + left
        while absent and version is None and left > _NODE_MAX_WAIT:
            begun = time.monotonic()
            with contextlib.suppress(ConditionFailed):
                return (await ask(request._replace(wait=_NODE_MAX_WAIT))).version()
            await self._nodes.pause_since(begun)
            left = until - time.monotonic()
        return (await ask(request._replace(wait=max(0, min(left, _NODE_MAX_WAIT))))).version()

    async def add(self, key: str, by: int = 1, *, min: Optional[int] = None, max: Optional[int] = None,
                  ttl: Optional[_Time] = None, idempotency_key: Optional[str] = None) -> int:
        """See Table.add."""
        return (await self.increment(key, by, min=min, max=max, ttl=ttl, idempotency_key=idempotency_key)).sum

    async def increment(self, key: str, by: int = 1, *, min: Optional[int] = None, max: Optional[int] = None,
                        ttl: Optional[_Time] = None, idempotency_key: Optional[str] = None) -> Counter:
        """See Table.increment."""
        query: dict[str, object] = {"add": _integer("by", by), **_bounds(min, max)}
        if ttl is not None:
            query["ttl"] = f"{_seconds('ttl', ttl):f}"
        path = f"{_path(key)}?{urlencode(query)}"
        answer = await self._nodes.ask_once(_Request("POST", path, idempotency_key=_own_key(idempotency_key)))
        return Counter(int(answer.body), answer.version(), answer.ttl())

    async def delete(self, key: str, *, version: Optional[int] = None,
                     idempotency_key: Optional[str] = None) -> bool:
        """See Table.delete."""
        # A batch of one line is a POST. Proxies may send a DELETE twice, and undo another client's write.
        line = _line(Op("delete", key, version=version))
        first = _Request("POST", "/db", {"Content-Type": _NDJSON}, line, deletes=_path(key))
        second = _Request("DELETE", _path(key), _condition(version))
        if own_key := _own_key(idempotency_key):
            return (await self._nodes.ask_once(second._replace(idempotency_key=own_key))).found()
        ask = self._nodes.ask
        if (version is not None or self._retry_all_writes) and (await self._nodes.level()).honours_keys():
            ask, first, second = self._nodes.ask_once, second, first  # A batch cannot have a key.
        try:
            return (await ask(first)).found()
        except TableError as error:
            if isinstance(error, Unknown) or error.status // 100 != 3 and error.status not in (403, 404, 405):
                raise
        # The node has no batches, or a proxy passes on only some paths or methods.
        return (await self._nodes.ask(second)).found()

    async def renew(self, key: str, ttl: Union[_Time, Literal["none"], None], *,
                    version: Optional[int] = None, timeout: _Time = 0) -> None:
        """See Table.renew."""
        text = "none" if ttl in (None, "none") else f"{_seconds('ttl', ttl):f}"
        headers = {"If-Match": "*", **_condition(version), "DHT-TTL": text}
        request = _Request("PATCH", _path(key), headers, idempotent=version is not None)
        await self._nodes.ask(request, _seconds("timeout", timeout or 0))

    async def wait(self, key: str, seen: Optional[Record] = None, *,
                   timeout: Optional[_Time] = None) -> Optional[Record]:
        """See Table.wait."""
        until = _deadline("timeout", timeout)
        headers = {} if seen is None else {"If-None-Match": f'"{_integer("version", seen.version)}"'}
        while True:
            begun = time.monotonic()
            now = seen
            try:
                request = _Request("GET", _path(key), headers, wait=_seconds_until(until))
                answer = await self._nodes.ask(request)
                if answer.status != HTTPStatus.NOT_MODIFIED:
                    now = answer.record(key)
            except TableError as error:
                if error.status != HTTPStatus.GATEWAY_TIMEOUT:  # A proxy may have a shorter timeout.
                    raise
            # Values are compared, too, because a proxy may have removed the versions.
            if (now and now[:3]) != (seen and seen[:3]) or _seconds_until(until) == 0:
                return now
            await self._nodes.pause_since(begun)

    def in_one_cluster(self) -> AsyncTable:
        """See Table.in_one_cluster."""
        table = copy.copy(self)
        table._nodes = self._nodes.in_one_cluster()
        return table

    def lock(self, key: str, *, ttl: _Time = 30, wait: Optional[_Time] = None) -> AsyncLock:
        """Returns a lock for an `async with` block. See Table.lock."""
        return AsyncLock(self, key, ttl, wait)

    # Many keys

    async def keys(self, prefix: str = "", *, after: str = "", delimiter: str = "",
                   limit: Optional[int] = None) -> AsyncGenerator[str, None]:
        """See Table.keys."""
        listing = _Listing(self._nodes, limit, prefix=prefix, after=after, delimiter=delimiter)
        while listing.has_more():
            for line in await listing.next_page():
                yield _key_or_prefix(line)

    async def records(self, prefix: str = "", *, after: str = "",
                      limit: Optional[int] = None) -> AsyncGenerator[Record, None]:
        """See Table.records."""
        listing = _Listing(self._nodes, limit, prefix=prefix, after=after, values="true")
        while listing.has_more():
            for line in await listing.next_page():
                yield _record(line)

    async def count(self, prefix: str = "") -> int:
        """See Table.count."""
        path = "/db?" + _query(prefix=prefix, count="true")
        return int((await self._nodes.ask(_Request("GET", path, {"Accept": _NDJSON}))).body)

    async def batch(self, operations: Iterable[Union[Op, Add]]) -> list[Result]:
        """See Table.batch."""
        return await _Batch(self).run(operations)

    async def atomic(self, operations: Iterable[Union[Op, Add]], *,
                     idempotency_key: Optional[str] = None) -> list[Union[Record, int, None]]:
        """See Table.atomic."""
        operations = list(operations)
        if not operations:
            return []
        request = _lines_request(_ATOMIC, operations)._replace(idempotency_key=_own_key(idempotency_key))
        try:
            answer = await self._nodes.ask_once(request)
        except TableError as error:
            if error.status == HTTPStatus.BAD_REQUEST and (await self._nodes.level()).is_too_low():
                error.args = (f"{error}: transactions need feature level {_KEYS_LEVEL}: upgrade all nodes",)
            raise
        return list(map(_result, operations, answer.lines))

    async def update(self, keys: Iterable[str],
                     change: Callable[[Records], Union[Changes, Awaitable[Changes]]]) -> None:
        """See Table.update. change may be a coroutine function."""
        await _Update(self, keys, change, may_await=True).run()

    async def follow(self, prefix: str = "") -> AsyncGenerator[dict[str, bytes], None]:
        """See Table.follow."""
        with contextlib.closing(_Watch(self._nodes, prefix)) as watch:
            while True:
                yield await watch.next_state()


class _BlockingTable(AsyncTable):
    """The core of a Table. Its coroutines block instead of suspending."""

    def _network_type(self) -> type[_Network]:
        return _BlockingNetwork


def _run(coroutine: Coroutine[Any, Any, _T]) -> _T:
    """Runs a coroutine that never suspends, so it needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        return cast(_T, done.value)
    raise AssertionError("a blocking call was suspended")


class Lock:
    """A lock that this client has during a `with` block. A thread renews it meanwhile.

    Threads that share a Lock exclude each other. It is not reentrant. A process that is forked in the block
    neither holds nor releases it.

    If this process is paused for longer than ttl, another client gets the lock. So send the fencing token
    with what you do under the lock, and let the receiver refuse a token lower than one that it has seen.
    """

    def __init__(self, table: Table, key: str, ttl: _Time, wait: Optional[_Time]) -> None:
        self.token = 0
        self._table, self._key, self._ttl, self._wait = table, key, ttl, wait
        self._lease: Optional[_Lease] = None
        self._left = threading.Event()  # the block has ended
        self._mutexes: dict[int, threading.Lock] = {}  # by process, since a fork copies a locked one

    @property
    def held(self) -> bool:
        """Whether it is certain that no other client has the lock."""
        return self._lease is not None and self._lease.held()

    def __enter__(self) -> Lock:
        lease = _Lease(self._table._core, self._key, self._ttl, self._wait)
        mutex = self._mutexes.setdefault(os.getpid(), threading.Lock())
        if not mutex.acquire(timeout=min(lease.wait_left(), threading.TIMEOUT_MAX)):
            raise lease.in_use()
        left = threading.Event()

        async def pause(seconds: float) -> None:
            left.wait(seconds)

        try:
            _run(lease.acquire())
            self._lease, self._left, self.token = lease, left, lease.token
            name = f"lock {self._key}"
            threading.Thread(target=lambda: _run(lease.keep_alive(pause)), name=name, daemon=True).start()
        except BaseException:
            lease.end()
            mutex.release()
            raise
        return self

    def __exit__(self, kind: Optional[type[BaseException]], error: object, trace: object) -> None:
        lease = self._lease
        if lease is None or lease.pid != os.getpid():
            return
        try:
            _run(lease.release(self._left.set, report_loss=kind is None))
        finally:
            self._lease = None
            self._mutexes[lease.pid].release()


class AsyncLock:
    """A Lock for an `async with` block. A task renews it, so do not block the event loop for long."""

    def __init__(self, table: AsyncTable, key: str, ttl: _Time, wait: Optional[_Time]) -> None:
        self.token = 0
        self._table, self._key, self._ttl, self._wait = table, key, ttl, wait
        self._lease: Optional[_Lease] = None
        self._mutex: Optional[asyncio.Lock] = None  # Python 3.9 can create it only in the event loop.

    @property
    def held(self) -> bool:
        """Whether it is certain that no other client has the lock."""
        return self._lease is not None and self._lease.held()

    async def __aenter__(self) -> AsyncLock:
        lease = _Lease(self._table, self._key, self._ttl, self._wait)
        mutex = self._mutex = self._mutex or asyncio.Lock()
        timeout = lease.wait_left() if mutex.locked() and self._wait is not None else None
        try:
            await asyncio.wait_for(mutex.acquire(), timeout)
        except asyncio.TimeoutError:
            raise lease.in_use() from None
        try:
            await lease.acquire()
        except BaseException:
            mutex.release()
            raise
        self._lease, self.token = lease, lease.token
        self._renewals = asyncio.create_task(lease.keep_alive(asyncio.sleep))
        return self

    async def __aexit__(self, kind: Optional[type[BaseException]], error: object, trace: object) -> None:
        lease = self._lease
        if lease is None or self._mutex is None or lease.pid != os.getpid():
            return
        try:
            await lease.release(self._renewals.cancel, report_loss=kind is None)
        finally:
            self._lease = None
            self._mutex.release()


class _Lease:
    """One acquisition of a lock. A late response to its renewal cannot count for the next one."""

    def __init__(self, table: AsyncTable, key: str, ttl: _Time, wait: Optional[_Time]) -> None:
        self.token = 0
        self.pid = os.getpid()
        self._table = table.in_one_cluster()  # Another client may have the lock in another one.
        self._key, self._ttl, self._until = key, _seconds("ttl", ttl), _deadline("wait", wait)
        # No other client writes this value. So if a response is lost, the value shows whose lock it is.
        self._owner = f"{socket.gethostname()} {self.pid} {os.urandom(8).hex()}".encode()
        self._renewed: Optional[_Stopwatch] = None  # since the last successful request was sent
        self._ended = False

    def wait_left(self) -> float:
        return max(0, self._until - time.monotonic())

    def in_use(self) -> ConditionFailed:
        return ConditionFailed(f"{self._key}: this process holds the lock", HTTPStatus.PRECONDITION_FAILED)

    def held(self) -> bool:
        return not self._ended and self.pid == os.getpid() and self._age() < self._ttl

    def _age(self) -> float:
        renewed = self._renewed
        return math.inf if renewed is None else renewed.elapsed()

    async def acquire(self) -> None:
        try:
            while not self.held():
                await self._attempt()
        except (TableError, GeneratorExit):
            raise
        except BaseException:  # Ctrl-C or a cancellation. The node may have granted the lock just then.
            self._table._nodes.timeout = 5
            with contextlib.suppress(Exception):
                if found := await self._find():
                    await self._table.delete(self._key, version=found.version)
            raise

    async def _attempt(self) -> None:
        begun, sent = time.monotonic(), _Stopwatch()
        wait = _seconds_until(self._until)
        try:
            self.token = await self._table.put(self._key, self._owner, ttl=self._ttl, absent=True, wait=wait)
            if not self.token:
                raise Unknown(f"{self._key}: a proxy removes the ETag, which a lock needs as its token")
            if sent.elapsed() < self._ttl / 4:
                self._renewed = sent
            else:  # The node may have waited, or not. So the lock may have nearly expired.
                await self._renew(self._ttl)
            return
        except ConditionFailed:
            if wait == 0:
                raise
        except Unknown as unknown:
            try:
                found = await self._find()
            except TableError as error:
                raise unknown from error
            if found and found.version:
                self.token = found.version
                return await self._renew(self._ttl)
            if found or wait == 0:
                raise
        await self._table._nodes.pause_since(begun)

    async def _find(self) -> Optional[Record]:
        """Returns the key's record if this lease has written it."""
        try:
            found = await self._table.read(self._key)
        except TableError as error:
            if error.status == HTTPStatus.FORBIDDEN:  # The token may only write.
                return None
            raise
        return found if found and found.value == self._owner else None

    async def _renew(self, timeout: float) -> None:
        """Makes the lock last for another ttl, or notes that it is lost."""
        sent = _Stopwatch()
        try:
            await self._table.renew(self._key, self._ttl, version=self.token, timeout=timeout)
            self._renewed = sent
        except ConditionFailed:
            self._renewed = None

    async def keep_alive(self, pause: Callable[[float], Awaitable[None]]) -> None:
        """Renews the lock until it is released or lost. It looks each second, since timers stop in sleep."""
        while self.held():
            await pause(min(1, max(self._ttl / 3 - self._age(), self._ttl / 20)))
            if self.held() and self._age() >= self._ttl / 3:
                with contextlib.suppress(TableError):  # There may be time for another attempt.
                    await self._renew(self._ttl - self._age())

    def end(self) -> None:
        self._ended = True

    async def release(self, stop_renewals: Callable[[], object], report_loss: bool) -> None:
        lost = not self.held()
        self.end()
        stop_renewals()
        try:
            await self._table.delete(self._key, version=self.token)
        except ConditionFailed:
            lost = True
        except TableError:
            pass  # The lock expires.
        if lost and report_loss:
            raise LockLost(f"{self._key}: another client may have held the lock before the block ended")


class _Stopwatch:
    """The monotonic clock stops while a machine sleeps, and the wall clock can be set back. This has both."""

    def __init__(self) -> None:
        self._monotonic, self._wall = time.monotonic(), time.time()

    def elapsed(self) -> float:
        return max(time.monotonic() - self._monotonic, time.time() - self._wall)


class _Update:
    """One call of update: optimistic concurrency control."""

    def __init__(self, table: AsyncTable, keys: Iterable[str], change: Callable[[Records], Any],
                 may_await: bool) -> None:
        if isinstance(keys, str):
            raise TypeError("keys is one str: give a list of keys")
        self._table, self._change, self._may_await = table, change, may_await
        self._gets = [Op("get", key) for key in keys]
        self._read: Records = {}

    async def run(self) -> None:
        nodes = self._table._nodes
        until, backoff = time.monotonic() + nodes.timeout, 0.004
        while conflict := await self._attempt():
            if time.monotonic() > until:
                raise conflict
            await nodes.network.sleep(random.uniform(0, backoff))
            backoff = min(2 * backoff, 0.25)

    async def _attempt(self) -> Optional[CheckFailed]:
        """Returns the conflict, if a key was changed meanwhile."""
        lines = (await self._table._nodes.ask(_lines_request("/db", self._gets))).lines if self._gets else []
        self._read = {get.key: _found(get.key, line) for get, line in zip(self._gets, lines)}
        try:
            changes = self._change(dict(self._read))
            if self._may_await and inspect.isawaitable(changes):
                changes = await changes
            operations = _operations(changes)
        except Exception as error:
            return await self._raise_unless_stale(error)
        try:
            await self._table.atomic(self._guard(operations))
        except CheckFailed as failed:
            if failed.key in self._read and failed.version != self._version(failed.key):
                return failed
            return await self._raise_unless_stale(failed)  # a bound or condition of the caller
        return None

    async def _raise_unless_stale(self, error: Exception) -> CheckFailed:
        try:
            await self._table.atomic(self._guard([]))
        except CheckFailed as conflict:
            return conflict
        raise error

    def _version(self, key: str) -> Optional[int]:
        record = self._read[key]
        return record.version if record else None

    def _guard(self, changes: list[Union[Op, Add]]) -> list[Union[Op, Add]]:
        """Returns changes as a transaction that fails if anything that was read is no longer current."""
        changed = {operation.key for operation in changes}
        operations = changes + [Op("check", key) for key in self._read if key not in changed]
        for i, operation in enumerate(operations):
            if operation.key not in self._read:
                continue
            if operation.version is not None or operation.absent:
                raise ValueError(f"{operation.key!r} has a condition, but update sets that for its keys")
            version = self._version(operation.key)
            operations[i] = operation._replace(version=version, absent=version is None)
        return operations


class _Batch:
    """One call of batch. It sends the operations in parts, whose keys are distinct."""

    def __init__(self, table: AsyncTable) -> None:
        self._table, self._nodes = table, table._nodes
        self._results: list[Result] = []
        self._part: dict[str, tuple[int, Union[Op, Add], bytes]] = {}  # by key: index, operation and line
        self._size = 0  # of these lines
        self._unknown: set[str] = set()  # Writes of these keys may still take effect, so none may follow.
        self._started = False  # Something may have taken effect, so no plain TableError may be raised.
        self._failure: Optional[TableError] = None  # The result of all operations after a failed request.

    async def run(self, operations: Iterable[Union[Op, Add]]) -> list[Result]:
        if isinstance(operations, Sequence):
            for operation in operations:
                _fields(operation)  # raises for a bad argument before anything is sent
        try:
            for operation in operations:
                await self._append(operation)
            await self._flush()
        except TableError as error:  # of the first request, or of the caller's iterator
            if not self._started:
                raise
            raise Unknown(f"the batch broke off, and earlier operations took effect: {error}") from error
        return self._results

    async def _append(self, operation: Union[Op, Add]) -> None:
        try:
            line = _line(operation)
        except (TypeError, ValueError) as error:
            if not self._started:
                raise
            self._results.append(TableError(str(error), HTTPStatus.BAD_REQUEST))
            return
        alone = _keeps_ttl(operation)
        if alone or operation.key in self._part or len(self._part) == 1000 or self._size > 512 << 10:
            await self._flush()
        self._results.append(self._failure or _NOT_TRIED)
        if not self._failure and operation.key not in self._unknown:
            self._part[operation.key] = len(self._results) - 1, operation, line
            self._size += len(line)
        if alone:
            await self._flush()

    async def _flush(self) -> None:
        """Sends the part until each of its operations has a result."""
        until = time.monotonic() + self._nodes.timeout
        self._size = 0
        while self._part:
            index, first, _ = next(iter(self._part.values()))
            try:
                if isinstance(first, Op) and _keeps_ttl(first):
                    self._results[index] = await self._table.put(
                        first.key, first.value, ttl="keep", version=first.version, absent=first.absent,
                        media_type=first.media_type)
                    self._part, self._started = {}, True
                else:
                    await self._send(until)
            except TableError as error:
                is_about_key = _keeps_ttl(first) and error.status // 100 == 4
                if not self._started and not is_about_key:
                    raise
                for index, operation, _ in self._part.values():
                    is_read = _kind(operation) == "get"
                    self._results[index] = TableError(str(error), error.status) if is_read else error
                self._part = {}
                if isinstance(error, Unknown) or not is_about_key:
                    self._failure = TableError(f"not tried, after: {error}", HTTPStatus.FAILED_DEPENDENCY)

    async def _send(self, until: float) -> None:
        """Sends the part once. Operations that may be retried stay in it."""
        body = b"".join(line for _, _, line in self._part.values())
        batch = await self._nodes.ask(_Request("POST", "/db", {"Content-Type": _NDJSON}, body, stream=True))
        assert batch.stream is not None
        self._started = True
        lines: list[dict[str, Any]] = []
        with contextlib.closing(batch.stream):
            while len(lines) < len(self._part) and (more := await batch.stream.lines(_SILENCE)) is not None:
                lines += more
        # After a line with "ended", no operation was tried.
        rest = lines[-1] if lines and "ended" in lines[-1] else {"status": 0, "detail": "no response"}
        for (index, operation, _), line in zip(list(self._part.values()),
                                               itertools.chain(lines, itertools.repeat(rest))):
            answer = batch._replace(status=line.get("status", 0), body=line.get("detail", "").encode(),
                                    lines=[line])
            request = _Request(_kind(operation), _path(operation.key))
            if answer.is_success():
                self._results[index] = _result(operation, line)
            elif answer.allows_another(request) and time.monotonic() < until:
                continue
            else:
                error = self._results[index] = answer.error(request)
                if isinstance(error, Unknown):
                    self._unknown.add(operation.key)
            del self._part[operation.key]
        if self._part:
            await self._nodes.leave(batch.node)


class _Listing:
    """The pages of a listing."""

    def __init__(self, nodes: _Nodes, limit: Optional[int], **query: str) -> None:
        self._nodes = nodes
        self._left = math.inf if limit is None else _integer("limit", limit)
        if self._left < 0:
            raise ValueError(f"limit is {limit}: leave it out for all keys")
        self._path = "/db?" + _query(limit=str(min(self._left, 1000)), **query)

    def has_more(self) -> bool:
        return bool(self._path) and self._left > 0

    async def next_page(self) -> Iterator[dict[str, Any]]:
        page = await self._nodes.ask(_Request("GET", self._path, {"Accept": _NDJSON}))
        _, more, following = page.headers.get("link", "").partition(">")[0].partition("?")
        self._path = more and "/db?" + following
        lines = page.body.splitlines()
        lines = lines[:int(min(self._left, len(lines)))]
        self._left -= len(lines)
        return map(json.loads, lines)


class _Watch:
    """A local copy of all keys with a prefix. docs/guides/watch.md has the rules."""

    def __init__(self, nodes: _Nodes, prefix: str) -> None:
        self._nodes, self._prefix = nodes, prefix
        self._feed: Optional[_Answer] = None
        self._id = ""  # where the next feed resumes
        self._values: dict[str, bytes] = {}
        self._partitions: dict[str, int] = {}  # of the keys
        self._marked: set[str] = set()  # keys that are gone if the feed does not name them before "synced"
        self._is_complete = False  # no key is marked or missing
        self._has_changed = True  # since the caller last got the values

    async def next_state(self) -> dict[str, bytes]:
        while not self._has_news():
            if self._feed is None:
                # With an id, the feed has all changes since then. Without one, it begins with all keys.
                self._marked = set() if self._id else set(self._values)
                path = "/db?" + _query(watch="true", prefix=self._prefix, since=self._id)
                self._feed = await self._nodes.ask(_Request("GET", path, {"Accept": _NDJSON}, stream=True))
            await self._receive(self._feed, _SILENCE)
            until = time.monotonic() + 1  # A feed that never pauses must not starve the caller.
            while self._feed and time.monotonic() < until and await self._receive(self._feed, 0):
                pass
        self._has_changed = False
        return self._values

    def close(self) -> None:
        if self._feed and self._feed.stream:
            self._feed.stream.close()
        self._feed = None

    def _has_news(self) -> bool:
        return self._is_complete and self._has_changed

    async def _receive(self, feed: _Answer, timeout: float) -> bool:
        """Applies the next events, and reports whether anything has arrived."""
        assert feed.stream is not None
        events = await feed.stream.lines(timeout)
        for event in events or []:
            if event is _TOO_LONG:
                raise TableError(f"watch at {feed.node}: {event['detail']}")
            self._apply(event)
        if feed.stream.ended:
            self.close()
            await self._nodes.leave(feed.node)
        return events is not None

    def _apply(self, event: Mapping[str, Any]) -> None:
        kind = event.get("event")
        if kind == "put":
            record = _record(event)
            self._has_changed = self._has_changed or self._values.get(record.key) != record.value
            self._values[record.key] = record.value
            self._partitions[record.key] = event["partition"]
            self._marked.discard(record.key)
        elif kind == "delete":
            self._remove(_text(event, "key"))
        elif kind == "reset":
            of = event.get("partition")
            self._marked.update(key for key in self._values if of in (None, self._partitions[key]))
            self._is_complete = False
        elif kind == "synced":
            for key in self._marked:
                self._remove(key)
            self._marked.clear()
            self._is_complete, self._id = True, event["id"]

    def _remove(self, key: str) -> None:
        self._has_changed = self._values.pop(key, None) is not None or self._has_changed
        self._partitions.pop(key, None)


class _Request(NamedTuple):
    method: str  # of HTTP, or the operation of a batch
    path: str
    headers: Mapping[str, str] = {}
    body: bytes = b""
    wait: float = 0  # how long the node may wait before it responds
    idempotent: bool = False  # Sent twice, this write has the same effect as once.
    stream: bool = False  # The caller reads the response line by line.
    deletes: str = ""  # path of the key, for a batch of one delete
    operations: Sequence[Union[Op, Add]] = ()  # of a body whose lines succeed or fail together
    idempotency_key: str = ""
    cluster: str = ""  # the only one that knows this key
    needs_upgrade: bool = False  # The cluster's feature level is too low, so a 503 will last.

    def is_read(self) -> bool:
        if self.operations:
            return all(_kind(operation) in ("get", "check") for operation in self.operations)
        return self.method in ("GET", "HEAD", "get")

    def may_repeat(self) -> bool:
        """Reports whether it may be sent again although it may have taken effect."""
        return self.is_read() or self.idempotent or bool(self.idempotency_key)


class _Answer(NamedTuple):
    """The outcome of one attempt."""

    node: str
    status: int  # 0: there was no response
    body: bytes = b""  # or the reason why there was none
    headers: Mapping[str, str] = {}  # with names in lower case
    stream: Optional[_Response] = None
    sent: bool = True  # The request may have reached the node.
    repeated: bool = False  # So may an earlier attempt.
    lines: Sequence[Mapping[str, Any]] = ()  # the results of operations; after a failure, only that one

    def is_success(self) -> bool:
        return self.status // 100 == 2 or self.status == HTTPStatus.NOT_MODIFIED

    def is_refusal(self) -> bool:
        return 300 <= self.status < 500 and self.status != _ELSEWHERE

    def had_no_effect(self, request: _Request) -> bool:
        # Proxies repeat a write with an idempotency key, and pass on only the last response.
        not_now = self.status == HTTPStatus.SERVICE_UNAVAILABLE and not request.idempotency_key
        return not self.sent or self.is_refusal() or not_now or self.status == _ELSEWHERE

    def allows_another(self, request: _Request) -> bool:
        """Reports whether the request may be sent again after this answer, which is no success."""
        if request.needs_upgrade and self.status == HTTPStatus.SERVICE_UNAVAILABLE:
            return False
        return not self.is_refusal() and (self.had_no_effect(request) or request.may_repeat())

    def error(self, request: _Request) -> TableError:
        reason = self.body.decode(errors="replace").strip()[:500]  # A proxy may have sent a page.
        if re.fullmatch(r"-?\d+", reason):  # the response to an add
            reason = f"the sum would pass its limit, so the counter stays {reason}"
        name = f"delete {request.deletes}" if request.deletes else f"{request.method} {request.path}"
        text = f"{name[:200]} at {self.node}: {reason}"
        if self.status:
            text += f" (status {self.status})"
        condition_failed = self.status == HTTPStatus.PRECONDITION_FAILED
        if condition_failed and (not self.repeated or request.may_repeat()):
            return self._condition_failed(request, text)
        # The cluster remembers a success, 412 and 409 for a key. Nothing else settles an earlier attempt.
        is_open = request.idempotency_key and self.repeated and self.status != HTTPStatus.CONFLICT
        if condition_failed or is_open or not self.had_no_effect(request) and not request.is_read():
            text += ": it may have taken effect, so read the key before you retry"
            return Unknown(text, self.status)
        return TableError(text, self.status)

    def _condition_failed(self, request: _Request, text: str) -> ConditionFailed:
        error = ConditionFailed(text, self.status)
        line = self.lines[0] if self.lines else {}
        if request.operations and line:
            error = CheckFailed(text, self.status)
            error.line, error.key = line["line"], line["key"]
            error.version = int(line["etag"]) if "etag" in line else None
        error.ttl = line.get("ttl", self.ttl())
        return error

    def cluster(self) -> str:
        """Returns the ID of the cluster, or "*" if the node or a proxy does not send it."""
        return self.headers.get("dht-cluster", "*")

    def found(self) -> bool:
        return self.headers.get("dht-found") != "false"

    def is_of_node(self) -> bool:
        """Reports whether this came from a node, and not from a proxy that wants the user to log in."""
        kind = self.headers.get("content-type", "text/plain")
        is_busy = kind.startswith("text/plain") and "retry-after" in self.headers
        return is_busy or kind.startswith(_NDJSON) or "dht-served-by" in self.headers

    def version(self) -> int:
        # Proxies that compress put something around the number, or remove it. No value has the version 0.
        tag = re.search(r"\d+", self.headers.get("etag", ""))
        return int(tag[0]) if tag else 0

    def ttl(self) -> Optional[int]:
        return int(self.headers["dht-ttl"]) if "dht-ttl" in self.headers else None

    def record(self, key: str) -> Optional[Record]:
        if not self.found():
            return None
        media_type = self.headers.get("content-type", "application/octet-stream")
        return Record(key, self.body, self.version(), self.ttl(), media_type)

    def only_line(self) -> _Answer:
        """Returns the answer to the line of a batch that has only one."""
        try:
            line = json.loads(self.body)
            if line.get("found") is False:
                return self._replace(headers={**self.headers, "dht-found": "false"})
            return self._replace(status=line["status"], body=line.get("detail", "").encode())
        except (ValueError, KeyError, AttributeError):
            return _Answer(self.node, 0, _FROM_PROXY)

    def with_lines(self, operations: Sequence[Union[Op, Add]]) -> _Answer:
        """Returns the answer with the result of each operation, or that of the first one that has failed."""
        try:
            lines = [json.loads(line) for line in self.body.splitlines()]
            for number, (operation, line) in enumerate(zip(operations, lines), 1):
                if line["status"] not in (HTTPStatus.OK, HTTPStatus.NOT_FOUND, HTTPStatus.FAILED_DEPENDENCY):
                    reason = f"line {number}, key {operation.key[:200]!r}: {line.get('detail', '')}"
                    failed = {**line, "line": number, "key": operation.key}
                    return self._replace(status=line["status"], body=reason.encode(), lines=[failed])
            if len(lines) == len(operations):
                return self._replace(lines=lines)
        except (ValueError, KeyError, TypeError):
            pass
        return _Answer(self.node, 0, b"the response does not have a result for each operation")


class _Level(NamedTuple):
    """What a ring says about its cluster. The defaults stand for a ring that no node has shown."""

    cluster: str = ""
    number: int = 0  # the feature level

    def honours_keys(self) -> bool:
        return self.number >= _KEYS_LEVEL

    def is_too_low(self) -> bool:
        return bool(self.cluster) and not self.honours_keys()


class _Nodes:
    """The nodes of a cluster. One is used until it fails, then the next one.

    Each request names the cluster. A node that has left this cluster responds with 421 and does nothing.
    Otherwise it would run the request alone, and the cluster would never know.
    """

    def __init__(self, addresses: Iterable[str], token: str, ca: str, timeout: float,
                 network: type[_Network]) -> None:
        urls = [_url(address, "https" if ca else "http") for address in addresses]
        self.timeout = timeout
        # If one address has https://, no node gets the token without TLS.
        self.network = network(any(url.startswith("https://") for url in urls), ca)
        self._addresses = list(dict.fromkeys(url.partition("://")[2].rstrip("/") for url in urls))
        self._token = token
        self._turn = 0  # index of the node in use
        self._reached = False  # A node has responded.
        # The ID of the cluster. A response to "*" has it. But the first one of several nodes may have left.
        self._cluster = "" if len(self._addresses) > 1 else "*"
        self._may_move = True  # If all nodes are in another cluster, requests go there.
        self._levels: dict[str, tuple[_Level, _Stopwatch]] = {}  # by cluster; copies share them

    def __str__(self) -> str:
        scheme = "https" if self.network.tls else "http"
        return ", ".join(repr(f"{scheme}://{address}") for address in self._addresses)

    def in_one_cluster(self) -> _Nodes:
        """Returns the same nodes for requests that must all run in the same cluster."""
        nodes = copy.copy(self)
        nodes._may_move = False
        return nodes

    async def ask(self, request: _Request, timeout: float = 0) -> _Answer:
        """Sends a request to one node after another until one of them has run or refused it."""
        # A long poll would hold its slot for long, and the renewal of a lock must not queue.
        if request.wait or request.idempotent:
            return await self._retry(request, timeout or self.timeout)
        return await self.network.in_slot(lambda: self._retry(request, timeout or self.timeout))

    async def ask_once(self, request: _Request, timeout: float = 0) -> _Answer:
        """Sends a write with an idempotency key, so that it can be retried, if the cluster honours keys.

        Older releases ignore the key, and would apply the write twice. A write that waits cannot have one.
        A request that already has a key, the caller's, is never sent without it.
        """
        level = _Level() if request.wait else await self.level()
        if not level.honours_keys():
            if request.idempotency_key:
                raise TableError(f"an idempotency key needs feature level {_KEYS_LEVEL}: no node shows it")
            needs_upgrade = request.path == _ATOMIC and level.is_too_low()
            return await self.ask(request._replace(needs_upgrade=needs_upgrade), timeout)
        try:
            key = request.idempotency_key or ("" if request.is_read() else os.urandom(16).hex())
            return await self.ask(request._replace(idempotency_key=key, cluster=level.cluster), timeout)
        except TableError as error:
            if isinstance(error, Unknown) or error.status != _ELSEWHERE or request.idempotency_key:
                raise
        return await self.ask(request, timeout)  # which follows the nodes into their new cluster, if it may

    async def level(self) -> _Level:
        """Returns the feature level of the cluster. It asks each node at most once."""
        if known := self._known_level():
            return known
        return await self.network.in_slot(self._read_level)

    def _known_level(self) -> Optional[_Level]:
        level, age = self._levels.get(self._cluster, (None, None))
        # A level never falls, but it rises with an upgrade.
        return level if level and age and (level.honours_keys() or age.elapsed() < 10) else None

    async def _read_level(self) -> _Level:
        if not self._cluster and await self._find_cluster():
            return _Level()
        for _ in self._addresses:
            if self._known_level():
                break
            request = _Request("GET", _RING, {"Accept": "application/json"})
            answer = await self._attempt(self._addresses[self._turn], request, min(self.timeout, 5))
            if not answer.is_success() and not answer.is_refusal():
                await self.leave(answer.node, pause=False)
                continue
            level = _Level()
            with contextlib.suppress(ValueError, KeyError, TypeError):  # A proxy may refuse this path.
                ring = json.loads(answer.body)
                level = _Level(ring["cluster"], ring.get("level", 0))
            self._reached = True
            if self._cluster == "*" and level.cluster:
                self._cluster = level.cluster
            self._levels[level.cluster or self._cluster] = level, _Stopwatch()
            if not self._known_level():  # The node is in another cluster.
                await self.leave(answer.node, pause=False)
        return self._known_level() or _Level()

    async def _retry(self, request: _Request, timeout: float) -> _Answer:
        until = time.monotonic() + timeout + request.wait
        # If a node hangs, there must be time for the others. But a large value may take long to send.
        is_quick = request.may_repeat() and len(request.body) < 1 << 20
        per_attempt = request.wait + (timeout / 4 if is_quick else timeout)
        repeated, age = False, _Stopwatch()
        elsewhere: dict[str, str] = {}  # nodes that are in other clusters
        for attempts in itertools.count(1):
            answer = None if self._cluster else await self._find_cluster()
            if answer is None or request.is_read():  # Any node may have the value, also if none is ready.
                limit = max(0.1, min(per_attempt, until - time.monotonic(), _MAX_TIMEOUT))
                answer = await self._attempt(self._addresses[self._turn], request, limit)
            answer = answer._replace(repeated=repeated)
            is_open = not answer.had_no_effect(request) if request.idempotency_key else answer.sent
            repeated = repeated or is_open
            self._reached = self._reached or answer.sent or answer.status > 0
            if answer.is_success():
                if self._cluster == "*":
                    self._cluster = answer.cluster()
                return answer
            if answer.status == _ELSEWHERE:
                elsewhere[answer.node] = answer.cluster()
                if not request.cluster:
                    self._follow(elsewhere)
            if answer.is_refusal() or request.cluster and len(elsewhere) == len(self._addresses):
                raise answer.error(request)
            asked_all = attempts % len(self._addresses) == 0
            are_wrong = asked_all and not self._reached  # the addresses
            is_last = are_wrong or time.monotonic() > until or not answer.allows_another(request)
            await self.leave(answer.node, pause=asked_all and not is_last)
            if is_last or request.idempotency_key and repeated and age.elapsed() > _MAX_KEY_AGE:
                raise answer.error(request)
        raise AssertionError("the loop has no end")

    async def leave(self, node: str, pause: bool = True) -> None:
        """Makes the next request go to the next node, unless another request has done so."""
        if self._addresses[self._turn] == node:
            self._turn = (self._turn + 1) % len(self._addresses)
        if pause:  # Clients that lose a node together come back one by one.
            await self.network.sleep(random.uniform(0.1, 0.3))

    async def pause_since(self, begun: float) -> None:
        """Keeps a loop from spinning if a proxy responds at once instead of letting the request wait."""
        await self.network.sleep(max(0, begun + 0.2 - time.monotonic()))

    async def _find_cluster(self) -> Optional[_Answer]:
        """Learns the cluster from a node that is ready. If none is, the answer of one says why.

        A node that has left its cluster is not ready, and a read that goes on regardless must skip it.
        """
        clusters = set()
        members: list[str] = []  # the nodes that do not say that they have left
        for _ in self._addresses:
            answer = await self._attempt(self._addresses[self._turn], _Request("GET", "/readyz"), 1)
            if answer.is_success() or answer.is_refusal():  # A proxy may refuse this path.
                self._cluster = answer.cluster()
                return None
            clusters.add(answer.cluster() if answer.status else "")
            if b"has left its cluster" not in answer.body:
                members.append(answer.node)
            await self.leave(answer.node, pause=False)
        if members:
            self._turn = self._addresses.index(members[0])
        if len(clusters) > 1 or "" in clusters:
            return answer._replace(sent=False)  # The caller's request was not sent.
        self._cluster = clusters.pop()
        return None

    def _follow(self, elsewhere: Mapping[str, str]) -> None:
        """Goes on in another cluster if all nodes are there."""
        if len(elsewhere) < len(self._addresses):
            return
        clusters = set(elsewhere.values())
        if len(clusters) > 1 or not self._may_move:
            reason = "no given node is in the cluster of your earlier requests: give other addresses"
            raise TableError(reason, _ELSEWHERE)
        self._cluster = clusters.pop()

    async def _attempt(self, node: str, request: _Request, timeout: float) -> _Answer:
        """Sends a request to one node."""
        host = node.partition("/")[0]
        try:
            connection = await self.network.take(host, min(timeout, 5))
        except OSError as error:
            return _Answer(node, 0, f"cannot connect: {error}".encode(), sent=False)
        with contextlib.ExitStack() as cleanup:
            # Also after Ctrl-C or a cancellation: a node drops a waiting write when its connection closes.
            cleanup.callback(connection.close)
            try:
                with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                    # If the node refuses a large value before it has all of it, its response is there.
                    connection.send(self._head(node, request), request.body, timeout)
                response = _Response(connection)
                await response.read_head(request.method, timeout)
                answer = _Answer(node, response.status, headers=response.headers)
                # Some proxies send 503 if a node breaks the connection, which may be after a write.
                is_clear = answer.is_success() or answer.status == HTTPStatus.SERVICE_UNAVAILABLE
                if is_clear and not answer.is_of_node() and request.path not in ("/readyz", _RING):
                    return _Answer(node, 0, _FROM_PROXY)
                if request.stream and answer.is_success():
                    cleanup.pop_all()
                    return answer._replace(stream=response)
                answer = answer._replace(body=await response.read_all(timeout))
            except (OSError, ValueError) as error:
                return _Answer(node, 0, f"no response: {error}".encode())
            if response.keeps_connection and answer.status != HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
                cleanup.pop_all()
                self.network.put_back(host, connection)
        if request.operations and (answer.is_success() or answer.status in _ABORTED):
            return answer.with_lines(request.operations)
        return answer.only_line() if request.deletes and answer.is_success() else answer

    def _head(self, node: str, request: _Request) -> bytes:
        host, slash, folder = node.partition("/")  # A proxy may have the nodes in a folder.
        headers = {
            "Host": re.sub(r"%.*]", "]", host if host.isascii() else host.encode("idna").decode()),  # no zone
            "Accept-Encoding": "identity",
            "Prefer": "handling=lenient",  # A missing key is no error.
            **request.headers,
        }
        if request.method in ("POST", "PATCH"):
            headers["Content-Length"] = str(len(request.body))
        if request.wait:
            headers["Prefer"] += f", wait={math.ceil(request.wait)}"
        if request.cluster or self._cluster:
            headers["DHT-Cluster"] = request.cluster or self._cluster
        if request.idempotency_key:  # "required" makes a node refuse a key that it cannot honour.
            headers["Idempotency-Key"], headers["DHT-Idempotency"] = request.idempotency_key, "required"
        if self._token:
            headers["Authorization"] = "Bearer " + self._token
        fields = "".join(f"{name}: {text}\r\n" for name, text in headers.items())
        line = f"{request.method} {slash}{folder}{request.path} HTTP/1.1\r\n"
        return f"{line}{fields}\r\n".encode(errors="surrogateescape")


class _Response:
    """Reads a response of HTTP/1.1 (RFC 9112). A truncated one raises OSError, a malformed one ValueError."""

    def __init__(self, connection: _Connection) -> None:
        self.status = 0
        self.headers: dict[str, str] = {}
        self.keeps_connection = False
        self.ended = False  # lines has nothing more
        self._connection = connection
        self._buffer = bytearray()
        self._left: float = 0  # bytes of the body or the chunk; inf: until the connection closes
        self._is_chunked = False  # and the body has not ended
        self._in_trailer = False
        self._unfinished = bytearray()  # the start of the body's next line

    def close(self) -> None:
        self._connection.close()

    async def read_head(self, method: str, timeout: float) -> None:
        while self.status < 200:  # skips interim responses
            start = re.match(r"HTTP/1\.(\d) (\d{3})", await self._read_line(timeout))
            if not start:
                raise ValueError("the server does not speak HTTP: check the address, and https://")
            self.status, self.headers = int(start[2]), {}
            while line := await self._read_line(timeout):
                name, _, text = line.partition(":")
                self.headers.setdefault(name.lower(), text.strip(" \t"))
                if len(self.headers) > 200:
                    raise ValueError("too many headers")
        if method != "HEAD" and self.status not in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED):
            self._is_chunked = self.headers.get("transfer-encoding", "").lower() == "chunked"
            if not self._is_chunked:
                length = self.headers.get("content-length", "")
                self._left = int(length) if length.isdecimal() else math.inf
        closes = "close" in self.headers.get("connection", "").lower() or self._left == math.inf
        self.keeps_connection = start is not None and start[1] == "1" and not closes

    async def read_all(self, timeout: float) -> bytes:
        pieces, size = [], 0
        while piece := await self._read(timeout):
            pieces.append(piece)
            size += len(piece)
            if size > _MAX_BYTES:
                raise ValueError(_TOO_LONG["detail"])
        return b"".join(pieces)

    async def lines(self, timeout: float) -> Optional[list[dict[str, Any]]]:
        """Reads once, and returns the lines of JSON that this completes.

        It returns None if nothing has arrived. That ends the stream, unless the timeout is 0.
        """
        if self.ended:
            return None
        piece = b""
        try:
            piece = await self._read(timeout)
        except (OSError, ValueError) as error:
            if timeout == 0 and isinstance(error, socket.timeout):
                return None
        if not piece:
            self.ended = True
            return None
        *complete, rest = piece.split(b"\n")
        self._unfinished += complete[0] if complete else rest
        if len(self._unfinished) > _MAX_BYTES:
            self.ended = True
            return [_TOO_LONG]
        lines = []
        if complete:
            complete[0], self._unfinished = bytes(self._unfinished), bytearray(rest)
        try:
            for line in complete:
                lines.append(json.loads(line))
        except ValueError:  # A proxy has put its error page into the stream.
            self.ended = True
        return lines

    async def _read(self, timeout: float) -> bytes:
        """Returns the next piece of the body, or nothing at its end. It may be called after a timeout."""
        while self._is_chunked and self._left == 0:
            line = await self._read_line(timeout)
            if self._in_trailer:
                self._is_chunked = bool(line)
            elif line:  # not the line break after a chunk
                self._left = int(line.partition(";")[0], 16)
                self._in_trailer = self._left == 0
        if self._left < 0:
            raise ValueError("a chunk has a negative size")
        if self._left > 0 and not self._buffer:
            self._buffer += await self._connection.receive(timeout)
            if not self._buffer and self._left != math.inf:
                raise ConnectionError("the connection closed before the end of the response")
        piece = bytes(self._buffer[:int(min(self._left, len(self._buffer)))])
        del self._buffer[:len(piece)]
        self._left -= len(piece)
        return piece

    async def _read_line(self, timeout: float) -> str:
        while (end := self._buffer.find(b"\n")) < 0:
            if len(self._buffer) > 64 << 10:
                raise ValueError("a header is too long")
            data = await self._connection.receive(timeout)
            if not data:
                raise ConnectionError("the connection closed")
            self._buffer += data
        line = self._buffer[:end].rstrip(b"\r").decode(errors="replace")
        del self._buffer[:end + 1]
        return line


class _Connection(abc.ABC):
    @abc.abstractmethod
    def send(self, head: bytes, body: bytes, timeout: float) -> None: ...

    @abc.abstractmethod
    async def receive(self, timeout: float) -> bytes:
        """Returns what has arrived, or nothing if the peer has closed. It may raise socket.timeout."""

    @abc.abstractmethod
    def close(self) -> None: ...


class _Network(abc.ABC):
    """A pool of connections, and all else that differs between blocking calls and asyncio."""

    def __init__(self, tls: bool, ca: str) -> None:
        self._idle: dict[Hashable, dict[str, list[_Connection]]] = {}  # by owner and host:port
        self._ca = ca and os.path.abspath(ca)
        self.tls = ssl.create_default_context(cafile=ca or None) if tls else None
        if self.tls and _setting("DHT_CERT"):
            self.tls.load_cert_chain(_setting("DHT_CERT"), _setting("DHT_KEY") or None)

    def __reduce__(self) -> tuple[type[_Network], tuple[bool, str]]:
        return type(self), (self.tls is not None, self._ca)  # Sockets and TLS contexts cannot be pickled.

    async def take(self, host: str, timeout: float) -> _Connection:
        """Returns an idle connection that the node has not closed, or a new one."""
        idle = self._idle.get(self._owner(), {}).get(host, [])
        with contextlib.suppress(IndexError):  # when none is left
            while True:
                with contextlib.ExitStack() as cleanup, contextlib.suppress(OSError):
                    connection = idle.pop()
                    cleanup.callback(connection.close)
                    try:
                        await connection.receive(0)
                    except socket.timeout:
                        cleanup.pop_all()
                        return connection
        url = urlsplit("//" + host)
        return await self._connect(url.hostname or "", url.port or (443 if self.tls else 80), timeout)

    def put_back(self, host: str, connection: _Connection) -> None:
        self._idle.setdefault(self._owner(), {}).setdefault(host, []).append(connection)

    async def close(self) -> None:
        self._close_idle(self._owner())
        await self.sleep(0)  # An event loop closes sockets in its next turn.

    def _close_idle(self, owner: Hashable) -> None:
        for idle in list(self._idle.pop(owner, {}).values()):
            with contextlib.suppress(IndexError):
                while True:
                    idle.pop().close()

    @abc.abstractmethod
    def _owner(self) -> Hashable:
        """Identifies the callers that can share connections."""

    @abc.abstractmethod
    async def _connect(self, host: str, port: int, timeout: float) -> _Connection: ...

    @abc.abstractmethod
    async def sleep(self, seconds: float) -> None: ...

    async def in_slot(self, send: Callable[[], Awaitable[_T]]) -> _T:
        """Sends requests within the limit on concurrent ones, if there is one."""
        return await send()


class _BlockingNetwork(_Network):
    def __del__(self) -> None:
        for owner in list(self._idle):
            self._close_idle(owner)

    def _owner(self) -> Hashable:
        return os.getpid()

    async def _connect(self, host: str, port: int, timeout: float) -> _Connection:
        plain = socket.create_connection((host, port), timeout)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return _BlockingConnection(self.tls.wrap_socket(plain, server_hostname=host) if self.tls else plain)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)


class _BlockingConnection(_Connection):
    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected

    def send(self, head: bytes, body: bytes, timeout: float) -> None:
        self._socket.settimeout(timeout)
        for data in [head + body] if len(body) < 64 << 10 else [head, body]:  # one packet, or no copy
            self._socket.sendall(data)

    async def receive(self, timeout: float) -> bytes:
        self._socket.settimeout(timeout)
        try:
            return self._socket.recv(64 << 10)
        except (BlockingIOError, ssl.SSLWantReadError):  # with a timeout of 0
            raise socket.timeout("timed out") from None

    def close(self) -> None:
        self._socket.close()


class _AsyncNetwork(_Network):
    def __init__(self, tls: bool, ca: str) -> None:
        super().__init__(tls, ca)
        self._slots: dict[asyncio.AbstractEventLoop, asyncio.Semaphore] = {}

    def _owner(self) -> Hashable:
        return asyncio.get_running_loop()

    async def _connect(self, host: str, port: int, timeout: float) -> _Connection:
        connecting = asyncio.get_running_loop().create_connection(_AsyncConnection, host, port, ssl=self.tls)
        try:
            return (await asyncio.wait_for(connecting, timeout))[1]
        except asyncio.TimeoutError:
            raise socket.timeout("timed out") from None

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def in_slot(self, send: Callable[[], Awaitable[_T]]) -> _T:
        # Without a limit, gather() of ten thousand calls would open as many connections.
        loop = asyncio.get_running_loop()
        if loop not in self._slots:
            for closed in [other for other in list(self._slots) if other.is_closed()]:
                self._slots.pop(closed, None)
                self._idle.pop(closed, None)
            self._slots[loop] = asyncio.Semaphore(64)
        async with self._slots[loop]:
            return await send()


class _AsyncConnection(_Connection, asyncio.Protocol):
    """A protocol and not a stream, whose reads cannot return only what has arrived."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._received: list[bytes] = []
        self._closed = False
        self._error: Optional[Exception] = None
        self._changed = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        if self._received:  # The reader is behind.
            self._transport.pause_reading()
        self._received.append(data)
        self._changed.set()

    def connection_lost(self, exc: Optional[Exception]) -> None:
        self._closed, self._error = True, exc
        self._changed.set()

    def send(self, head: bytes, body: bytes, timeout: float) -> None:
        self._transport.write(head + body)  # The timeout of the response covers the rest of the write.

    async def receive(self, timeout: float) -> bytes:
        if not self._received and not self._closed:
            self._changed.clear()
            self._transport.resume_reading()
            timer = self._loop.call_later(timeout, self._changed.set)
            try:
                await self._changed.wait()
            finally:
                timer.cancel()
        data, self._received = b"".join(self._received), []
        if not data and self._error:
            raise ConnectionError(self._error)
        if not data and not self._closed:
            raise socket.timeout("timed out")
        return data

    def close(self) -> None:
        if not self._closed and not self._loop.is_closed():
            self._transport.abort()


_NDJSON = "application/x-ndjson"
_ELSEWHERE = HTTPStatus.MISDIRECTED_REQUEST  # The node is in another cluster, and has done nothing.
_ATOMIC, _RING = "/db?atomic", "/dht/ring"
_ABORTED = HTTPStatus.PRECONDITION_FAILED, HTTPStatus.CONFLICT  # A line of a transaction has failed.
_KEYS_LEVEL = 5  # the feature level that brings transactions and idempotency keys
_MAX_KEY_AGE = 120  # seconds; no retry may come when the cluster has forgotten the key, after 300
_LONG_POLL = 50  # seconds; many proxies end a request after 60
_NODE_MAX_WAIT = 3600  # seconds; a node lets no request wait longer
_MAX_TIMEOUT = 24 * 3600  # seconds; a socket takes 24 days at most
_SILENCE = 45  # seconds that a stream may be silent; a watch gets a line every 15
_MAX_BYTES = 193 << 20  # of a line or a whole body; no node sends more
_TOO_LONG: dict[str, Any] = {  # takes the place of such a line, and of all after it
    "status": 0, "ended": True, "detail": f"the response is longer than the limit of {_MAX_BYTES >> 20} MiB",
}
_FROM_PROXY = b"the response is from a proxy, not from a node"
_NOT_TRIED = TableError("not tried: an earlier write of this key may still take effect: read the key first",
                        HTTPStatus.FAILED_DEPENDENCY)


# Arguments. What could be taken for something else is refused before a request is sent.

def _seconds(name: str, duration: Any) -> float:
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if isinstance(duration, bool) or not hasattr(duration, "__float__") or math.isnan(duration):
        raise TypeError(f"{name} is {duration!r}: give seconds or a timedelta")
    return float(duration)


def _deadline(name: str, duration: Optional[_Time]) -> float:
    return math.inf if duration is None else time.monotonic() + _seconds(name, duration)


def _seconds_until(moment: float) -> int:
    """Returns how long one long poll may wait."""
    return math.ceil(max(0, min(_LONG_POLL, moment - time.monotonic())))


def _integer(name: str, number: object) -> int:
    if not re.fullmatch(r"\s*[+-]?[0-9]+\s*", f"{number}"):
        raise TypeError(f"{name} is {number!r}: give an integer")
    return int(f"{number}")


def _bounds(low: Optional[int], high: Optional[int]) -> dict[str, int]:
    return {name: _integer(name, bound) for name, bound in (("min", low), ("max", high)) if bound is not None}


def _bytes(value: object) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise TypeError(f"the value is of type {type(value).__name__}: encode it as bytes or str")


def _header(name: str, text: str) -> str:
    if re.search(r"[\x00-\x08\x0a-\x1f\x7f]", text):
        raise ValueError(f"{name} has a line break or another control character")  # It may be a secret.
    return text


def _own_key(key: Optional[str]) -> str:
    """Checks a caller's idempotency key. HTTP would drop space at its ends, so that two keys became one."""
    if key is not None and not (isinstance(key, str) and re.fullmatch(r"[!-~]([ -~]{0,253}[!-~])?", key)):
        raise ValueError("idempotency_key: give a str of 1 to 255 printable ASCII characters, such as a UUID")
    return key or ""


def _condition(version: Optional[int], absent: bool = False) -> dict[str, str]:
    headers = {} if version is None else {"If-Match": f'"{_integer("version", version)}"'}
    return {**headers, "If-None-Match": "*"} if absent else headers


def _trimmed(text: str) -> str:
    """Returns a setting without what a saved file leaves around it: a byte-order mark, CR, white space."""
    return text.strip("\ufeff \t\r\n")


def _setting(name: str) -> str:
    return _trimmed(os.environ.get(name, ""))


def _url(address: str, scheme: str) -> str:
    """Returns the URL of an address, which may lack the scheme, the host or the port."""
    if re.match(r"(\w+://)?[^/]*@", address):
        raise ValueError("an address has a user or a password: pass the token as token= or in DHT_TOKEN")
    if ":" not in address:
        address = f"localhost:{address}" if address.isdecimal() else f"{address}:9876"
    given, _, rest = address.rpartition("://")
    url = f"{given.lower() or scheme}://{rest}"
    with contextlib.suppress(ValueError):  # for a bad port
        if urlsplit(url).port != 0 and urlsplit(url).hostname and not re.search(r"[\x00-\x20]", url):
            return url
    raise ValueError(f"{address!r} is not an address: give host:port or https://host:port")


def _path(key: str) -> str:
    # Some proxies refuse %2F. But without it, a path is shortened if a part is empty, "." or "..".
    safe = "" if re.search(r"(^|/)(\.{0,2}/|\.{1,2}$)", key) else "/"
    return "/db/" + quote(key, safe=safe, errors="surrogateescape")


def _query(**parameters: str) -> str:
    given = {name: text for name, text in parameters.items() if text not in ("", None)}
    return urlencode(given, errors="surrogateescape")


# The lines of listings, watches and batches.

def _text(line: Mapping[str, Any], name: str) -> str:
    """Returns a text from a line of JSON. What is not UTF-8 is in base64 there."""
    if name in line:
        return str(line[name])
    return base64.b64decode(line[name + "64"]).decode(errors="surrogateescape")


def _key_or_prefix(line: Mapping[str, Any]) -> str:
    return _text(line, "prefix" if "prefix" in line or "prefix64" in line else "key")


def _record(line: Mapping[str, Any]) -> Record:
    value = line["value"].encode() if "value" in line else base64.b64decode(line["value64"])
    record = Record(_text(line, "key"), value, int(line["etag"]), line.get("ttl"))
    return record._replace(media_type=line["type"]) if "type" in line else record


def _kind(operation: Union[Op, Add]) -> str:
    if isinstance(operation, Add):
        return "add"
    if not hasattr(operation, "op"):
        raise TypeError(f"an operation is of type {type(operation).__name__}: give a dht.Op or dht.Add")
    return operation.op


def _keeps_ttl(operation: Union[Op, Add]) -> bool:
    """Reports whether this is a put with ttl="keep". A batch sends it alone, for the sake of older nodes."""
    return _kind(operation) == "put" and operation.ttl == "keep"


def _fields(operation: Union[Op, Add]) -> dict[str, Any]:
    """Checks an operation, and returns the fields of its line. Bytes are not yet in base64."""
    kind = _kind(operation)
    if not isinstance(operation.key, str):
        raise TypeError(f"a key is of type {type(operation.key).__name__}: give a str")
    fields: dict[str, Any] = {"op": kind, "key64": operation.key.encode(errors="surrogateescape")}
    if _keeps_ttl(operation):
        fields["ttl"] = "keep"
    elif operation.ttl is not None:
        seconds = _seconds("ttl", operation.ttl)
        fields["ttl"] = math.ceil(seconds) if 0 < seconds < math.inf else -1  # 0 would never expire.
    for name, condition in _condition(operation.version, operation.absent).items():
        fields[name.lower()] = condition
    if isinstance(operation, Add):
        return {**fields, "by": _integer("by", operation.by), **_bounds(operation.min, operation.max)}
    if operation.op == "add":
        raise TypeError("an add in a batch is dht.Add(key, by)")
    if operation.op == "put":
        fields["value64"] = _bytes(operation.value)
    if operation.media_type:
        fields["type"] = _header("media_type", operation.media_type)
    return fields


def _line(operation: Union[Op, Add]) -> bytes:
    fields = _fields(operation)
    fields["key64"] = base64.b64encode(fields["key64"]).decode()
    value = b", " + _value_member(fields.pop("value64")) if "value64" in fields else b""
    return json.dumps(fields).encode()[:-1] + value + b"}\n"


def _value_member(value: bytes) -> bytes:
    """Returns a value as text or in base64, whichever is shorter, since a transaction's body has a limit."""
    forms = [b'"value64": "%b"' % base64.b64encode(value)]
    if len(value) <= 1 << 20:  # No transaction has more, and escapes can make text six times as long.
        with contextlib.suppress(UnicodeDecodeError):
            forms.append(b'"value": ' + json.dumps(value.decode(), ensure_ascii=False).encode())
    return min(forms, key=len)


def _lines_request(path: str, operations: Sequence[Union[Op, Add]]) -> _Request:
    """Returns the request for operations that succeed or fail together."""
    body = b"".join(map(_line, operations))
    return _Request("POST", path, {"Content-Type": _NDJSON}, body, operations=operations)


def _operations(changes: Any) -> list[Union[Op, Add]]:
    """Returns the operations for what the function of an update has returned."""
    if isinstance(changes, Mapping):
        return [Op("delete", key) if new is None else Op("put", key, new) for key, new in changes.items()]
    operations = list(changes) if isinstance(changes, Iterable) else [changes]
    if not all(isinstance(operation, (Op, Add)) for operation in operations):
        raise TypeError("the function of an update returns a dict of new values, or a list of Op and Add")
    return operations


def _found(key: str, line: Mapping[str, Any]) -> Optional[Record]:
    return _record({**line, "key": key}) if line.get("found", True) else None


def _result(operation: Union[Op, Add], line: Mapping[str, Any]) -> Union[Record, int, None]:
    """Returns the result of an operation that has succeeded."""
    if isinstance(operation, Add):
        return int(line["value"])
    if operation.op == "get":
        return _found(operation.key, line)
    return int(line["etag"]) if operation.op == "put" else operation.op == "check" or line.get("found", True)
