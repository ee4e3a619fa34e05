"""The Python client of PipelineDHT. It is one file, for Python 3.9 and later, and needs no other package.

    import dht

    table = dht.Table("a:9876", "b:9876")       # nodes of one cluster: one is enough, more are safer
    table["users/7"] = "Ada"
    table.add("hits")
    print(table["users/7"], list(table.keys("users/")))
    with table.lock("nightly") as lock: ...
    for flags in table.follow("flags/"): ...    # a dict that stays up to date

AsyncTable has the same methods for asyncio. Both guarantee:

 1. If a node fails, falls silent or is sick, the client fails over to another one that you named. A node
    that has left the cluster is skipped.
 2. Reads, waits, listings and watches are retried. They fail after a minute without success (timeout).
    A watch that has begun also outlasts a lost quorum.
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
#   _Balancer, _Endpoint                  the choice of a node, and the probes that show which ones respond
#   _Response, _Network                   HTTP/1.1, for which the standard library has only a blocking client
#   _checked, _ttl, _wait, ...            the rules for arguments

from __future__ import annotations

import abc
import asyncio
import base64
import contextlib
import copy
import errno
import functools
import inspect
import itertools
import json
import logging
import math
import os
import random
import re
import select
import socket
import ssl
import threading
import time
import traceback
import warnings
from collections import deque
from collections.abc import (AsyncGenerator, Awaitable, Callable, Coroutine, Hashable, Iterable, Iterator,
                             Mapping, Sequence)
from datetime import timedelta
from http import HTTPStatus
from typing import Any, Literal, NamedTuple, Optional, TypeVar, Union, cast, overload
from urllib.parse import quote, urlencode, urlsplit

__version__ = "0.22.0"

_T = TypeVar("_T")
_Self = TypeVar("_Self", bound="Union[Table, AsyncTable]")
_Call = Coroutine[Any, Any, _T]
_Time = Union[float, timedelta]
_Bytes = Union[bytes, memoryview]
_Value = Union[bytes, bytearray, memoryview, str]


class TableError(Exception):
    """A request failed. Nothing took effect, unless this is an Unknown."""

    def __init__(self, message: str, status: int = 0, code: str = "") -> None:
        super().__init__(message)
        self.status = status  # of HTTP; 0 if there was no response
        self.code = code  # the node's stable name for the error, such as "no_space"; empty if it sent none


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


class Event(NamedTuple):
    """What Table.watch yields."""

    kind: Literal["put", "delete", "reset", "synced"]
    key: str = ""  # of a put or delete
    record: Optional[Record] = None  # of a put
    partition: Optional[int] = None  # of the key, or of a reset, where None means all
    id: str = ""  # of "synced": where a later watch can resume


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

    def keys(self, prefix: str = "", *, after: str = "", before: str = "", reverse: bool = False,
             delimiter: str = "", limit: Optional[int] = None) -> Iterator[str]:
        """Yields the keys that begin with prefix, in the order of their bytes.

        `after` and `before` are the exclusive lower and upper bounds, also in reverse. For pages, give a
        limit, and the last key of one page as `after` for the next, or in reverse as `before`. Keys with the
        delimiter behind the prefix come as one text that ends with it, as directories do.
        """
        listing = _Listing(self._core._nodes, limit, reverse,
                           prefix=prefix, after=after, before=before, delimiter=delimiter)
        while listing.has_more():
            yield from map(_key_or_prefix, _run(listing.next_page()))

    def records(self, prefix: str = "", *, after: str = "", before: str = "", reverse: bool = False,
                limit: Optional[int] = None) -> Iterator[Record]:
        """Yields the same keys together with what they hold."""
        listing = _Listing(self._core._nodes, limit, reverse,
                           prefix=prefix, after=after, before=before, values="true")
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

        If the cluster loses its quorum, the watch waits for it, and says so once on the logger "dht".
        """
        with contextlib.closing(_Watch(self._core._nodes, prefix)) as watch:
            while True:
                yield _run(watch.next_state())

    def watch(self, prefix: str = "", *, since: str = "") -> Iterator[Event]:
        """Yields a "put" for each key that begins with prefix, then "synced", and then the changes.

        since is the id of a "synced" to resume from, or "now". A key's latest state comes at least once, but
        others may be skipped. After a "reset", the keys of its partition come again: those that have not by
        the next "synced" are gone. It survives failures as follow does.
        """
        with contextlib.closing(_Feed(self._core._nodes, prefix, since)) as feed:
            while True:
                yield from _run(feed.next_events())


class AsyncTable:
    """A Table for asyncio, with the same methods and arguments.

        async with dht.AsyncTable("a:9876", "b:9876") as table:
            await table.put("users/7", "Ada")
            async with table.lock("nightly") as lock: ...
            async for flags in table.follow("flags/"): ...

    A cancelled call closes its connection, so a node stops waiting for it. A cancelled write may have taken
    effect. If the node had not responded, the next call goes to another one.
    """

    def __init__(self, *nodes: str, token: str = "", ca: Union[str, os.PathLike[str]] = "",
                 timeout: _Time = 60, retry_all_writes: bool = False) -> None:
        if not all(isinstance(node, str) for node in nodes):
            raise TypeError('each node is an argument of its own: Table("a:9876", "b:9876")')
        addresses = nodes or (_setting("DHT_ADDR") or "localhost:9876").replace(",", " ").split()
        token = _header("the token", _trimmed(token) if token else _setting("DHT_TOKEN"))
        ca = os.fspath(ca) if ca else _setting("DHT_CA")
        self._nodes = _Nodes(addresses, token, ca, _wait("timeout", timeout), self._network_type())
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
        operation = _checked_put(key, value, ttl, version, absent, media_type)
        return await self._send_put(operation, _wait("wait", wait), _idempotency_key(idempotency_key))

    async def _send_put(self, put: _Operation, wait: float = 0, idempotency_key: str = "") -> int:
        if idempotency_key and wait:
            raise ValueError("a write that waits cannot have an idempotency_key")

        headers = put.condition()
        is_retried = headers or idempotency_key or self._retry_all_writes
        ask = self._nodes.ask_idempotent if is_retried else self._nodes.ask
        if put.ttl is not None:
            headers["DHT-TTL"] = "keep" if put.ttl == "keep" else f"{put.ttl:f}"
        if put.media_type:
            headers["Content-Type"] = put.media_type

        # POST does the same as PUT here, but proxies do not send it a second time.
        request = _Request("POST", _path(put.key), headers, put.value, idempotency_key=idempotency_key)
        if self._nodes.is_of_lock and put.absent and not idempotency_key:
            ask = self._nodes.ask_for_lock
        if not wait:
            return (await ask(request)).version()

        left = wait
        until = time.monotonic() + left
        while put.absent and not put.if_match and left > _NODE_MAX_WAIT:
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
        add = _checked(Add(key, by, min, max, ttl))
        query: dict[str, object] = {"add": add.by, **add.bounds}
        if add.ttl is not None:
            query["ttl"] = f"{add.ttl:f}"
        path = f"{_path(key)}?{urlencode(query)}"
        request = _Request("POST", path, idempotency_key=_idempotency_key(idempotency_key))
        answer = await self._nodes.ask_idempotent(request)
        return Counter(int(answer.body), answer.version(), answer.ttl())

    async def delete(self, key: str, *, version: Optional[int] = None,
                     idempotency_key: Optional[str] = None) -> bool:
        """See Table.delete."""
        delete = _checked(Op("delete", key, version=version))
        # A batch of one line is a POST. Proxies may send a DELETE twice, and undo another client's write.
        first = _Request("POST", "/db", {"Content-Type": _NDJSON}, _line(delete), deletes=_path(key))
        second = _Request("DELETE", _path(key), delete.condition(),
                          idempotency_key=_idempotency_key(idempotency_key))

        if second.idempotency_key:
            return (await self._nodes.ask_idempotent(second)).found()

        ask = self._nodes.ask
        is_retried = delete.if_match or self._retry_all_writes
        if is_retried:
            await self._nodes.await_cluster()
        if is_retried and (await self._nodes.level()).has_idempotency():
            # A batch cannot have an idempotency key.
            ask = self._nodes.ask_idempotent
            first, second = second, first

        try:
            return (await ask(first)).found()
        except TableError as error:
            is_blocked = error.status // 100 == 3 or error.status in (403, 404, 405)
            if isinstance(error, Unknown) or not is_blocked:
                raise

        # The node has no batches, or a proxy passes on only some paths or methods.
        return (await self._nodes.ask(second)).found()

    async def renew(self, key: str, ttl: Union[_Time, Literal["none"], None], *,
                    version: Optional[int] = None, timeout: _Time = 0) -> None:
        """See Table.renew."""
        text = "none" if ttl in (None, "none") else f"{_seconds('ttl', ttl):f}"
        headers = {"If-Match": _if_match(version) or "*", "DHT-TTL": text}
        request = _Request("PATCH", _path(key), headers, timeout=_wait("timeout", timeout),
                           idempotent=version is not None)

        if request.idempotent and not self._nodes.is_of_lock:
            await self._nodes.ask_once(request, _new_idempotency_key())
        else:
            await self._nodes.ask(request)

    async def wait(self, key: str, seen: Optional[Record] = None, *,
                   timeout: Optional[_Time] = None) -> Optional[Record]:
        """See Table.wait."""
        until = _deadline("timeout", timeout)
        headers = {} if seen is None else {"If-None-Match": _if_match(seen.version or 0)}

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

    async def keys(self, prefix: str = "", *, after: str = "", before: str = "", reverse: bool = False,
                   delimiter: str = "", limit: Optional[int] = None) -> AsyncGenerator[str, None]:
        """See Table.keys."""
        listing = _Listing(self._nodes, limit, reverse,
                           prefix=prefix, after=after, before=before, delimiter=delimiter)
        while listing.has_more():
            for line in await listing.next_page():
                yield _key_or_prefix(line)

    async def records(self, prefix: str = "", *, after: str = "", before: str = "", reverse: bool = False,
                      limit: Optional[int] = None) -> AsyncGenerator[Record, None]:
        """See Table.records."""
        listing = _Listing(self._nodes, limit, reverse,
                           prefix=prefix, after=after, before=before, values="true")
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
        checked = list(map(_checked, operations))
        request = _lines_request(_ATOMIC, checked)._replace(idempotency_key=_idempotency_key(idempotency_key))
        if not checked:
            return []

        try:
            answer = await self._nodes.ask_idempotent(request)
        except TableError as error:
            may_be_too_old = error.status == HTTPStatus.BAD_REQUEST and not error.code
            if may_be_too_old and (await self._nodes.level()).is_too_low():
                error.args = (f"{error}: a transaction {_NEEDS_UPGRADE}",)
            raise
        return list(map(_result, checked, answer.lines))

    async def update(self, keys: Iterable[str],
                     change: Callable[[Records], Union[Changes, Awaitable[Changes]]]) -> None:
        """See Table.update. change may be a coroutine function."""
        await _Update(self, keys, change, may_await=True).run()

    async def follow(self, prefix: str = "") -> AsyncGenerator[dict[str, bytes], None]:
        """See Table.follow."""
        with contextlib.closing(_Watch(self._nodes, prefix)) as watch:
            while True:
                yield await watch.next_state()

    async def watch(self, prefix: str = "", *, since: str = "") -> AsyncGenerator[Event, None]:
        """See Table.watch."""
        with contextlib.closing(_Feed(self._nodes, prefix, since)) as feed:
            while True:
                for event in await feed.next_events():
                    yield event


class _BlockingTable(AsyncTable):
    """The core of a Table. Its coroutines block instead of suspending."""

    def _network_type(self) -> type[_Network]:
        return _BlockingNetwork


def _run(coroutine: _Call[_T]) -> _T:
    """Runs a coroutine that never suspends, so it needs no event loop."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        result: _T = done.value
        return result
    raise AssertionError("a blocking call was suspended")


async def _awaited(result: Union[_T, Awaitable[_T]]) -> _T:
    """Returns the result of a method of a Table or of an AsyncTable."""
    return cast(_T, await result if inspect.isawaitable(result) else result)


async def _within(timeout: float, work: Awaitable[_T], undo: Callable[[_T], object]) -> _T:
    """Awaits work, or raises socket.timeout. undo gets a result that a cancelled caller cannot take.

    Before Python 3.12, asyncio.wait_for swallows a cancellation that comes together with the result.
    """
    task = asyncio.ensure_future(work)
    try:
        await asyncio.wait([task], timeout=timeout)
    except asyncio.CancelledError:
        if task.done() and not task.cancelled() and not task.exception():
            undo(task.result())
        task.cancel()
        raise

    if not task.done():
        task.cancel()
        raise socket.timeout("timed out")
    return task.result()


def _raise_if_from_signal(error: Exception) -> None:
    """Passes on what a signal handler has raised, such as an alarm's TimeoutError.

    By its type, that could be the error of a socket. But a handler gets the interrupted frame as an argument.
    """
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    for caller, frame in zip(frames, frames[1:]):
        names, rest, _, variables = inspect.getargvalues(frame)
        arguments = [variables.get(name) for name in names]
        if rest and isinstance(variables.get(rest), tuple):
            arguments += variables[rest]
        if any(argument is caller for argument in arguments):
            raise error


class Lock:
    """A lock that this client has during a `with` block. A thread renews it meanwhile.

    Threads that share a Lock exclude each other. It is not reentrant. A process that is forked in the block
    neither holds nor releases it. It calls its table's put, read, renew and delete, as a subclass has them.

    If this process is paused for longer than ttl, another client gets the lock. So send the fencing token
    with what you do under the lock, and let the receiver refuse a token lower than one that it has seen.
    """

    def __init__(self, table: Table, key: str, ttl: _Time, wait: Optional[_Time]) -> None:
        self.token = 0
        self._table = table
        self._key = key
        self._ttl = ttl
        self._wait = wait
        self._lease: Optional[_Lease] = None
        self._left = threading.Event()  # the block has ended
        self._mutexes: dict[int, threading.Lock] = {}  # by process, since a fork copies a locked one

    @property
    def held(self) -> bool:
        """Whether it is certain that no other client has the lock."""
        return self._lease is not None and self._lease.held()

    def __enter__(self) -> Lock:
        lease = _Lease(self._table, self._key, self._ttl, self._wait)
        mutex = self._mutexes.setdefault(os.getpid(), threading.Lock())
        if not mutex.acquire(timeout=min(lease.wait_left(), threading.TIMEOUT_MAX)):
            raise lease.in_use()
        left = threading.Event()

        async def pause(seconds: float) -> None:
            left.wait(seconds)

        try:
            _run(lease.acquire())
            self._lease = lease
            self._left = left
            self.token = lease.token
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
        self._table = table
        self._key = key
        self._ttl = ttl
        self._wait = wait
        self._lease: Optional[_Lease] = None
        self._mutex: Optional[asyncio.Lock] = None  # Python 3.9 can create it only in the event loop.

    @property
    def held(self) -> bool:
        """Whether it is certain that no other client has the lock."""
        return self._lease is not None and self._lease.held()

    async def __aenter__(self) -> AsyncLock:
        lease = _Lease(self._table, self._key, self._ttl, self._wait)
        mutex = self._mutex = self._mutex or asyncio.Lock()
        try:
            if mutex.locked() and lease.wait_left() < math.inf:
                await _within(lease.wait_left(), mutex.acquire(), undo=lambda _: mutex.release())
            else:
                await mutex.acquire()
        except socket.timeout:
            raise lease.in_use() from None

        try:
            await lease.acquire()
        except BaseException:
            mutex.release()
            raise

        self._lease = lease
        self.token = lease.token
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

    def __init__(self, table: Union[Table, AsyncTable], key: str, ttl: _Time, wait: Optional[_Time]) -> None:
        self.token = 0
        self.pid = os.getpid()
        self._table = table.in_one_cluster()  # Another client may have the lock in another one.
        self._nodes = self._table._nodes if isinstance(self._table, AsyncTable) else self._table._core._nodes
        self._nodes.is_of_lock = True
        self._key = key
        self._ttl = _lock_ttl(ttl)
        self._until = _deadline("wait", wait)

        # No other client writes this value. So if a response is lost, the value shows whose lock it is.
        self._nonce = os.urandom(8).hex()
        self._owner = f"{socket.gethostname()} {self.pid} {self._nonce}"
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
        except GeneratorExit:
            raise
        except TableError:
            if self._nodes.in_doubt:
                await self._nodes.network.shield(self._abandon())
            raise
        except BaseException:  # Ctrl-C or a cancellation. The node may have granted the lock just then.
            await self._nodes.network.shield(self._abandon())
            raise

    async def _abandon(self, token: int = 0) -> None:
        """Releases the lock after an interruption, if this lease has it. If that fails, the lock expires."""
        self._nodes.hurry()
        with contextlib.suppress(Exception):
            await self._nodes.revoke_acquisition()
            if not token:
                found = await self._find()
                token = found.version if found else 0
            if token:
                await _awaited(self._table.delete(self._key, version=token))

    async def _attempt(self) -> None:
        begun = time.monotonic()
        sent = _Stopwatch()
        wait = _seconds_until(self._until)
        is_repeat = self._nodes.in_doubt is not None

        try:
            self.token = await self._put(wait)
            if not self.token:
                raise Unknown(f"{self._key}: a proxy removes the ETag, which a lock needs as its token")
            if sent.elapsed() < self._ttl / 4 and not is_repeat:
                self._renewed = sent
            else:  # The lock was granted at some time since the first request, so it may have expired.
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
                self._nodes.in_doubt = None
                self.token = found.version
                return await self._renew(self._ttl)
            if found or wait == 0:
                raise
        await self._nodes.pause_since(begun)

    async def _put(self, wait: float) -> int:
        """Writes the owner through the table's put, in which a subclass may change the key.

        A subclass that encodes values, as JSON for example, may take only text. One that takes neither bytes
        nor text, or no options, is bypassed for the rest of the lease.
        """
        async def put(owner: _Value) -> int:
            return await _awaited(self._table.put(self._key, owner, ttl=self._ttl, absent=True, wait=wait))

        forms: list[_Value] = [self._owner.encode(), self._owner]
        for owner in forms:
            with contextlib.suppress(TypeError, AttributeError):
                return await put(owner)

        warnings.warn(f"a lock bypasses {type(self._table).__name__}.put, and so any prefix that it adds to "
                      "keys: let it take bytes or str, and pass on **options")
        self._table = object.__new__(AsyncTable)
        self._table._nodes = self._nodes
        self._table._retry_all_writes = False
        return await put(self._owner)

    async def _find(self) -> Optional[Record]:
        """Returns the key's record if this lease has written it."""
        try:
            found: Optional[Record] = await _awaited(self._table.read(self._key))
        except TableError as error:
            if error.status == HTTPStatus.FORBIDDEN:  # The token may only write.
                return None
            raise
        return found if found and self._nonce in repr(found.value) else None  # A subclass may encode it.

    async def _renew(self, timeout: float) -> None:
        """Makes the lock last for another ttl, or notes that it is lost."""
        sent = _Stopwatch()
        try:
            await _awaited(self._table.renew(self._key, self._ttl, version=self.token, timeout=timeout))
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
            await _awaited(self._table.delete(self._key, version=self.token))
        except ConditionFailed:
            lost = True
        except TableError:
            pass  # The lock expires.
        except GeneratorExit:
            raise
        except BaseException:  # Ctrl-C or a cancellation. The delete may not have been sent.
            await self._nodes.network.shield(self._abandon(self.token))
            raise
        finally:
            self._nodes.is_released = True

        if lost and report_loss:
            raise LockLost(f"{self._key}: another client may have held the lock before the block ended")


class _Stopwatch:
    """The monotonic clock stops while a machine sleeps, and the wall clock can be set back. This has both."""

    def __init__(self) -> None:
        self._monotonic = time.monotonic()
        self._wall = time.time()

    def elapsed(self) -> float:
        return max(time.monotonic() - self._monotonic, time.time() - self._wall)


class _Update:
    """One call of update: optimistic concurrency control."""

    def __init__(self, table: AsyncTable, keys: Iterable[str], change: Callable[[Records], Any],
                 may_await: bool) -> None:
        if isinstance(keys, str):
            raise TypeError("keys is one str: give a list of keys")

        self._table = table
        self._change = change
        self._may_await = may_await
        self._gets = [_checked(Op("get", key)) for key in keys]
        self._read: Records = {}

    async def run(self) -> None:
        nodes = self._table._nodes
        until = time.monotonic() + nodes.timeout
        backoff = 0.004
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
            _raise_if_from_signal(error)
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
        self._table = table
        self._nodes = table._nodes
        self._results: list[Result] = []
        self._to_check: Sequence[Union[Op, Add]] = ()  # the caller's list, until the first request
        self._part: dict[str, tuple[int, _Operation, bytes]] = {}  # by key: index, operation and line
        self._size = 0  # of these lines
        self._unknown: set[str] = set()  # Writes of these keys may still take effect, so none may follow.
        self._started = False  # Something may have taken effect, so no plain TableError may be raised.
        self._failure: Optional[TableError] = None  # The result of all operations after a failed request.

    async def run(self, operations: Iterable[Union[Op, Add]]) -> list[Result]:
        if isinstance(operations, Sequence):
            self._to_check = operations
        try:
            for operation in operations:
                await self._append(operation)
            await self._flush()
        except TableError as error:  # of the first request, or of the caller's iterator
            if not self._started:
                raise
            raise Unknown(f"the batch broke off, and earlier operations took effect: {error}") from error
        return self._results

    async def _append(self, given: Union[Op, Add]) -> None:
        try:
            operation = _checked(given)
        except (TypeError, ValueError) as error:
            if not self._started:
                raise
            self._results.append(TableError(str(error), HTTPStatus.BAD_REQUEST, "bad_request"))
            return

        line = _line(operation)
        alone = operation.ttl == "keep"  # Older nodes do not take that in a batch.
        is_full = len(self._part) == _PART_LINES or self._size > _PART_BYTES
        if alone or operation.key in self._part or is_full:
            await self._flush()

        self._results.append(self._failure)
        if operation.key in self._unknown:
            self._results[-1] = _skipped("an earlier write of this key may still take effect: read it first")
        elif not self._failure:
            self._part[operation.key] = len(self._results) - 1, operation, line
            self._size += len(line)
        if alone:
            await self._flush()

    async def _flush(self) -> None:
        """Sends the part until each of its operations has a result."""
        for later in itertools.islice(self._to_check, len(self._results), None):
            _checked(later)  # raises for a bad argument before anything is sent
        self._to_check = ()

        until = time.monotonic() + self._nodes.timeout
        self._size = 0
        while self._part:
            index, first, _ = next(iter(self._part.values()))
            try:
                if first.ttl == "keep":
                    self._results[index] = await self._table._send_put(first)
                    self._part = {}
                    self._started = True
                else:
                    await self._send(until)
            except TableError as error:
                is_about_key = first.ttl == "keep" and error.status // 100 == 4
                if not self._started and not is_about_key:
                    raise

                of_read = TableError(str(error), error.status, error.code)  # never Unknown
                for index, operation, _ in self._part.values():
                    self._results[index] = of_read if operation.kind == "get" else error
                self._part = {}
                if isinstance(error, Unknown) or not is_about_key:
                    self._failure = _skipped(f"an earlier request has failed: {error}")

    async def _send(self, until: float) -> None:
        """Sends the part once. Operations that may be retried stay in it."""
        body = b"".join(line for _, _, line in self._part.values())
        request = _Request("POST", "/db", {"Content-Type": _NDJSON}, body, stream=True)
        if all(operation.kind == "get" for _, operation, _ in self._part.values()):  # It is safe to repeat.
            request = request._replace(operations=[operation for _, operation, _ in self._part.values()])

        batch = await self._nodes.ask(request)
        assert batch.stream is not None
        self._started = True

        lines: list[dict[str, Any]] = []
        with contextlib.closing(batch.stream):
            while len(lines) < len(self._part) and not batch.stream.ended:
                lines += await batch.stream.lines(_SILENCE) or []
            was_cut_short = bool(lines) and "ended" in lines[-1]
            if was_cut_short:
                batch.stream.keeps_connection = False  # The node may not have read the whole request.
            else:
                await batch.stream.lines(1)  # The connection can be used again after the end of the body.

        # After a line with "ended", no operation was tried.
        rest = lines[-1] if was_cut_short else {"status": 0, "detail": "no response"}
        for (index, operation, _), line in zip(list(self._part.values()),
                                               itertools.chain(lines, itertools.repeat(rest))):
            if 200 <= line.get("status", 0) < 300:
                self._results[index] = _result(operation, line)
            else:
                answer = batch.of_line(line)
                request = _Request(operation.kind, _path(operation.key))
                if answer.allows_another(request) and time.monotonic() < until:
                    continue
                error = self._results[index] = answer.error(request)
                if isinstance(error, Unknown):
                    self._unknown.add(operation.key)
            del self._part[operation.key]

        if self._part:
            await self._nodes.leave(batch.node)


def _skipped(reason: str) -> TableError:
    return TableError(f"not tried: {reason}", HTTPStatus.FAILED_DEPENDENCY, "skipped")


class _Listing:
    """The pages of a listing."""

    def __init__(self, nodes: _Nodes, limit: Optional[int], reverse: bool, **query: str) -> None:
        self._nodes = nodes
        self._left = _limit(limit)
        page_size = min(self._left, 1000)
        self._path = "/db?" + _query(limit=page_size, reverse="true" if reverse else "", **query)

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


class _Feed:
    """The events of a watch, across its connections. docs/guides/watch.md has the rules."""

    def __init__(self, nodes: _Nodes, prefix: str, since: str = "") -> None:
        self.since = since  # where the next connection resumes; if empty, it begins with all keys
        self._nodes = nodes
        self._prefix = prefix
        self._answer: Optional[_Answer] = None
        self._has_begun = False  # An event has arrived.
        self._is_waiting = False  # A node has said that the quorum is lost, and no event has arrived since.

    async def next_events(self) -> list[Event]:
        """Opens and receives for a caller who does not learn where a connection ends."""
        if not self.is_open():
            await self.open()
            if self._has_begun and not self.since:
                return [Event("reset")]  # Some of the keys that the caller has seen may be gone.

        events = await self.receive(_SILENCE) or []
        for event in events:
            if event.kind == "synced":
                self.since = event.id
            elif event.kind == "reset":
                self.since = ""  # If the connection breaks now, only starting over brings the other keys.
        return events

    def is_open(self) -> bool:
        return self._answer is not None

    async def open(self) -> None:
        path = "/db?" + _query(watch="true", prefix=self._prefix, since=self.since)
        on_wait = self._report_wait if self._has_begun else None
        request = _Request("GET", path, {"Accept": _NDJSON}, stream=True, on_wait=on_wait)
        self._answer = await self._nodes.ask(request)

    def close(self) -> None:
        if self._answer and self._answer.stream:
            self._answer.stream.close()
        self._answer = None

    async def receive(self, timeout: float) -> Optional[list[Event]]:
        """Returns the next events, or None if nothing has arrived."""
        answer = self._answer
        assert answer is not None and answer.stream is not None
        lines = await answer.stream.lines(timeout)
        events = []
        for line in lines or []:
            if line is _TOO_LONG:
                raise TableError(f"watch at {answer.node}: {line['detail']}")
            if "event" in line:
                self._has_begun = True
                self._is_waiting = False
                events.append(_event(line))
            elif line.get("code") == _NO_QUORUM:
                self._report_wait(answer.of_line(line))

        if answer.stream.ended:
            self.close()
            await self._nodes.leave(answer.node)
        return None if lines is None else events

    def _report_wait(self, answer: _Answer) -> None:
        if not self._is_waiting:
            error = answer.error(_Request("watch", repr(self._prefix)))
            logging.getLogger("dht").warning("waiting for a quorum: %s", error)
        self._is_waiting = True


class _Watch:
    """A local copy of all keys with a prefix."""

    def __init__(self, nodes: _Nodes, prefix: str) -> None:
        self._feed = _Feed(nodes, prefix)
        self._values: dict[str, bytes] = {}
        self._partitions: dict[str, Optional[int]] = {}  # of the keys
        self._marked: set[str] = set()  # keys that are gone if the feed does not name them before "synced"
        self._is_complete = False  # no key is marked or missing
        self._has_changed = True  # since the caller last got the values

    async def next_state(self) -> dict[str, bytes]:
        while not self._has_news():
            if not self._feed.is_open():
                self._marked = set() if self._feed.since else set(self._values)
                await self._feed.open()
            await self._receive(_SILENCE)
            until = time.monotonic() + 1  # A feed that never pauses must not starve the caller.
            while self._feed.is_open() and time.monotonic() < until and await self._receive(0):
                pass
        self._has_changed = False
        return self._values

    def close(self) -> None:
        self._feed.close()

    def _has_news(self) -> bool:
        return self._is_complete and self._has_changed

    async def _receive(self, timeout: float) -> bool:
        """Applies the next events, and reports whether anything has arrived."""
        events = await self._feed.receive(timeout)
        for event in events or []:
            self._apply(event)
        return events is not None

    def _apply(self, event: Event) -> None:
        if event.record:
            self._has_changed = self._has_changed or self._values.get(event.key) != event.record.value
            self._values[event.key] = event.record.value
            self._partitions[event.key] = event.partition
            self._marked.discard(event.key)
        elif event.kind == "delete":
            self._remove(event.key)
        elif event.kind == "reset":
            self._marked.update(key for key, of in self._partitions.items() if event.partition in (None, of))
            self._is_complete = False
        elif event.kind == "synced":
            for key in self._marked:
                self._remove(key)
            self._marked.clear()
            self._feed.since = event.id
            self._is_complete = True

    def _remove(self, key: str) -> None:
        self._has_changed = self._values.pop(key, None) is not None or self._has_changed
        self._partitions.pop(key, None)


class _Request(NamedTuple):
    method: str  # of HTTP, or the operation of a batch
    path: str
    headers: Mapping[str, str] = {}
    body: bytes = b""
    wait: float = 0  # how long the node may wait before it responds
    timeout: float = 0  # for all attempts; 0: that of the table
    idempotent: bool = False  # It is a renewal by version, which may be sent twice.
    stream: bool = False  # The caller reads the response line by line.
    deletes: str = ""  # path of the key, for a batch of one delete
    operations: Sequence[_Operation] = ()  # of a body whose lines succeed or fail together
    idempotency_key: str = ""
    cluster: str = ""  # the only one that knows this idempotency key
    needs_upgrade: bool = False  # The feature level is too low, so an older node's 503 will last.
    on_wait: Optional[Callable[[_Answer], None]] = None  # With it, retries outlast a lost quorum.

    def is_read(self) -> bool:
        if self.operations:
            return all(operation.kind in ("get", "check") for operation in self.operations)
        return self.method in ("GET", "HEAD", "get")

    def may_repeat(self) -> bool:
        """Reports whether it may be sent again although it may have taken effect."""
        return self.is_read() or self.idempotent or bool(self.idempotency_key)

    def limits(self) -> dict[str, int]:
        """Returns the limits on concurrent requests that it counts towards, in an order without deadlocks.

        It queues for its keys first, so that the backlog of a hot key holds up no call on another one.
        """
        if self.path != _ATOMIC:
            return {self.deletes or self.path.partition("?")[0]: _MAX_REQUESTS_PER_KEY, "all": _MAX_REQUESTS}
        paths = sorted(_path(operation.key) for operation in self.operations)
        return {**dict.fromkeys(paths, _MAX_REQUESTS_PER_KEY), "all": _MAX_REQUESTS}


class _Answer(NamedTuple):
    """The outcome of one attempt."""

    node: str
    status: int  # 0: there was no response
    body: bytes = b""  # or the reason why there was none
    headers: Mapping[str, str] = {}  # those of _HEADER, with names in lower case
    stream: Optional[_Response] = None
    sent: bool = True  # The request may have reached the node.
    repeated: bool = False  # So may an earlier attempt.
    lines: Sequence[Mapping[str, Any]] = ()  # the results of operations; after a failure, only that one

    def is_success(self) -> bool:
        return 200 <= self.status < 300 or self.status == HTTPStatus.NOT_MODIFIED

    def is_refusal(self) -> bool:
        return 300 <= self.status < 500 and self.status != _ELSEWHERE

    def is_full(self) -> bool:
        return self.status == HTTPStatus.SERVICE_UNAVAILABLE and self.code() == "no_space"

    def had_no_effect(self, request: _Request) -> bool:
        # A full primary still answers a repeat from its receipt, so it has not applied this write.
        if not self.sent or self.is_refusal() or self.is_full():
            return True
        # Proxies repeat a write with an idempotency key, and pass on only the last response.
        return self.status in (HTTPStatus.SERVICE_UNAVAILABLE, _ELSEWHERE) and not request.idempotency_key

    def allows_another(self, request: _Request) -> bool:
        """Reports whether the request may be sent again after this answer, which is no success."""
        needs_upgrade = self.code() == "unsupported" if self.code() else request.needs_upgrade
        if needs_upgrade and self.status == HTTPStatus.SERVICE_UNAVAILABLE and not request.idempotency_key:
            return False
        if self.is_full() and request.method == "PATCH" and "DHT-Idempotency" in request.headers:
            return False  # There may be space for the renewal without its receipt.
        return not self.is_refusal() and (self.had_no_effect(request) or request.may_repeat())

    def error(self, request: _Request) -> TableError:
        reason = self.body.decode(errors="replace").strip()
        with contextlib.suppress(ValueError, KeyError, TypeError):
            reason = str(json.loads(reason)["detail"])  # A request for JSON gets its error as JSON.
        reason = reason[:500]  # A proxy may have sent a page.
        if re.fullmatch(r"-?\d+", reason):  # the response to an add
            reason = f"the sum would pass its limit, so the counter stays {reason}"

        name = f"delete {request.deletes}" if request.deletes else f"{request.method} {request.path}"
        text = f"{name[:200]} at {self.node}: {reason}"
        if self.status:
            text += f" (status {self.status})"

        condition_failed = self.status == HTTPStatus.PRECONDITION_FAILED
        if condition_failed and (not self.repeated or request.may_repeat()):
            return self._condition_failed(request, text)

        # The cluster remembers a success, 412 and 409. Nothing else decides an earlier attempt.
        is_retried_write = request.idempotency_key or request.idempotent
        is_open = is_retried_write and self.repeated and self.status != HTTPStatus.CONFLICT
        if condition_failed or is_open or not (self.had_no_effect(request) or request.is_read()):
            text += ": it may have taken effect, so read the key before you retry"
            return Unknown(text, self.status, self.code())
        return TableError(text, self.status, self.code())

    def _condition_failed(self, request: _Request, text: str) -> ConditionFailed:
        error = ConditionFailed(text, self.status, self.code())
        line = self.lines[0] if self.lines else {}
        if request.operations and line:
            error = CheckFailed(text, self.status, self.code())
            error.line = line["line"]
            error.key = line["key"]
            error.version = int(line["etag"]) if "etag" in line else None
        error.ttl = line.get("ttl", self.ttl())
        return error

    def code(self) -> str:
        """Returns the code of the error. Older nodes and proxies send none."""
        return str(self.lines[0].get("code", "")) if self.lines else self.headers.get("dht-error", "")

    def has_left(self) -> bool:
        """Reports whether the node is not ready because it has left its cluster."""
        return self.code() == "left_cluster" if self.code() else b"has left its cluster" in self.body

    def cluster(self) -> str:
        """Returns the ID of the cluster, or "*" if the node or a proxy does not send it."""
        return self.headers.get("dht-cluster", "*")

    def found(self) -> bool:
        return self.headers.get("dht-found") != "false"

    def version(self) -> int:
        # Proxies that compress put something around the number, or remove it. No value has the version 0.
        tag = _DIGITS.search(self.headers.get("etag", ""))
        return int(tag[0]) if tag else 0

    def ttl(self) -> Optional[int]:
        return int(self.headers["dht-ttl"]) if "dht-ttl" in self.headers else None

    def record(self, key: str) -> Optional[Record]:
        if not self.found():
            return None
        media_type = self.headers.get("content-type", "application/octet-stream")
        return Record(key, self.body, self.version(), self.ttl(), media_type)

    def level(self) -> _Level:
        """Returns what the answer to a request for the ring says."""
        try:
            ring = json.loads(self.body)
            return _Level(ring["cluster"], ring.get("level", 0))
        except (ValueError, KeyError, TypeError):
            return _Level(failure=self if self.is_refusal() else _Answer(self.node, 0, _FROM_PROXY))

    def of_line(self, line: Mapping[str, Any]) -> _Answer:
        """Returns the answer to one line of a batch."""
        return self._replace(status=line.get("status", 0), body=line.get("detail", "").encode(), lines=[line])

    def only_line(self) -> _Answer:
        """Returns the answer to the line of a batch that has only one."""
        try:
            line = json.loads(self.body)
            if line.get("found") is False:
                return self._replace(headers={**self.headers, "dht-found": "false"})
            return self.of_line(line)
        except (ValueError, AttributeError):
            return _Answer(self.node, 0, _FROM_PROXY)

    def with_lines(self, operations: Sequence[_Operation]) -> _Answer:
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
    """What a ring says about its cluster."""

    cluster: str = ""
    number: int = 0  # the feature level
    failure: Optional[_Answer] = None  # why no node has shown its ring

    def has_idempotency(self) -> bool:
        return self.number >= _IDEMPOTENCY_LEVEL

    def is_too_low(self) -> bool:
        return bool(self.cluster) and not self.has_idempotency()


class _Nodes:
    """The nodes of a cluster. A request goes to the one that the balancer picks, and then to the next ones.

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

        self.balancer = _Balancer(self._addresses, self.network)  # Copies share it.
        self.is_of_lock = False  # After Unknown, the caller finds out whether its write took effect.
        self._is_hurried = False
        # The ID of the cluster. A response to "*" has it. But the first one of several nodes may have left.
        self._cluster = "" if len(self._addresses) > 1 else "*"
        self._may_move = True  # If all nodes are in another cluster, requests go there.
        self._levels: dict[str, tuple[_Level, _Stopwatch]] = {}  # by cluster; copies share them
        self.in_doubt: Optional[_Request] = None  # a lock's acquisition that has no definite answer yet
        self.is_released = False  # The block of that lock has ended.

    def __setstate__(self, state: dict[str, Any]) -> None:
        self.in_doubt = None  # Older pickles lack these two.
        self.is_released = False
        vars(self).update(state)
        if "balancer" not in state:  # It was pickled by 0.15.0 or earlier.
            self.balancer = _Balancer(self._addresses, self.network)
            self.balancer.has_connected = state["_reached"]
            self.is_of_lock = False
            self._is_hurried = False
        self.balancer.network = self.network

    def __str__(self) -> str:
        scheme = "https" if self.network.tls else "http"
        return ", ".join(repr(f"{scheme}://{address}") for address in self._addresses)

    def in_one_cluster(self) -> _Nodes:
        """Returns the same nodes for requests that must all run in the same cluster."""
        nodes = copy.copy(self)
        nodes._may_move = False
        return nodes

    def hurry(self) -> None:
        """Makes requests fail soon, and at once if no node can be reached, for a caller that has given up."""
        self.timeout = 5
        self._is_hurried = True

    def _is_worth_waiting(self) -> bool:
        """Reports whether to go on after all nodes have failed. Addresses that never worked may be wrong."""
        return self.balancer.is_any_up() if self._is_hurried else self.balancer.has_connected

    def _end_needless_renewal(self, request: _Request) -> None:
        """Raises if a renewal has outlived its lock. Unlike a task, its thread cannot be cancelled."""
        if self.is_released and request.idempotent:
            raise Unknown(f"{request.path}: the lock was released during its renewal")

    def ask(self, request: _Request) -> _Call[_Answer]:
        """Sends a request to one node after another until one of them has run or refused it."""
        # A long poll would hold its slot for long, and the renewal of a lock must not queue.
        if request.wait or request.idempotent:
            return self._call(request)
        return self.network.in_slot(request, self._call, request)

    async def ask_for_lock(self, request: _Request) -> _Answer:
        """Sends a lock's acquisition. It keeps its idempotency key until it has a definite answer."""
        earlier = self.in_doubt
        is_single = not earlier and not request.wait
        if is_single:
            await self.await_cluster()
            if not (await self.level()).has_idempotency():
                return await self.ask(request)

        keyed = self.in_doubt = earlier or request._replace(idempotency_key=_new_idempotency_key())
        try:
            if is_single:
                answer = await self.ask_idempotent(keyed)
            else:  # The lock repeats a long poll itself, with what is left of its wait.
                poll = keyed._replace(wait=request.wait, idempotency_key="")
                answer = await self.ask_once(poll, keyed.idempotency_key)
        except TableError as error:
            had_no_effect = not earlier and not isinstance(error, Unknown)
            if had_no_effect or error.status == HTTPStatus.PRECONDITION_FAILED:
                self.in_doubt = None
            raise
        self.in_doubt = None
        return answer

    async def revoke_acquisition(self) -> None:
        """Uses up the idempotency key of an acquisition in doubt, so that no late copy can take the lock."""
        if not self.in_doubt:
            return
        never = {"If-Match": _if_match(0)}
        request = _Request("DELETE", self.in_doubt.path, never, idempotency_key=self.in_doubt.idempotency_key)
        with contextlib.suppress(TableError):  # It gets 412, or 422 if the acquisition came first.
            await self._call(request)

    async def ask_once(self, request: _Request, idempotency_key: str) -> _Answer:
        """Sends a renewal or a waiting write with an idempotency key, unless the cluster refuses that.

        Below feature level 9 it does so at once, so the level need not be read first. But the oldest releases
        ignore the key, so it allows no retry that the request would not get without it.
        """
        refused = self.balancer.key_refused
        if not refused or refused.elapsed() > _LEVEL_TTL:
            # A proxy that saw Idempotency-Key might repeat the write, and a 503 would prove nothing.
            headers = {**request.headers, "DHT-Idempotency": f"key={idempotency_key}"}
            try:
                return await self.ask(request._replace(headers=headers))
            except TableError as error:
                if error.code == "no_space" and request.method == "PATCH" and not isinstance(error, Unknown):
                    return await self.ask(request._replace(idempotent=False))
                if error.status != HTTPStatus.BAD_REQUEST and error.code != "unsupported":
                    raise
            refused = _Stopwatch()

        self.in_doubt = None  # Without a key, there is nothing to keep or to revoke.
        answer = await self.ask(request)
        self.balancer.key_refused = refused  # Nothing else was wrong with the request.
        return answer

    async def ask_idempotent(self, request: _Request) -> _Answer:
        """Sends a write with an idempotency key, so that it can be retried, if the cluster honours those.

        Older releases ignore it, and would apply the write twice. A write that waits cannot have one.
        A request that has the caller's idempotency key is never sent without it.
        """
        if request.wait:
            return await self.ask(request)
        try:
            return await self._ask_at_level(request)
        except TableError as error:
            if isinstance(error, Unknown) or error.status != _ELSEWHERE:
                raise
        # All nodes had moved to another cluster before the write was sent, so it may follow them.
        return await self._ask_at_level(request)

    async def _ask_at_level(self, request: _Request) -> _Answer:
        if not request.is_read():
            await self.await_cluster()
        level = await (self._required_level() if request.idempotency_key else self.level())
        is_plain_read = request.is_read() and not request.idempotency_key
        if is_plain_read or not level.has_idempotency():
            needs_upgrade = request.path == _ATOMIC and level.is_too_low()
            return await self.ask(request._replace(needs_upgrade=needs_upgrade))
        idempotency_key = request.idempotency_key or _new_idempotency_key()
        return await self.ask(request._replace(idempotency_key=idempotency_key, cluster=level.cluster))

    async def _required_level(self) -> _Level:
        """Returns a level that has idempotency keys. It retries and fails as the write itself would."""
        until = time.monotonic() + self.timeout
        level = await self.level()
        while level.failure:
            self._levels.pop(self._cluster, None)
            if level.failure.is_refusal() or not self._is_worth_waiting() or time.monotonic() > until:
                raise level.failure.error(_GET_RING)
            await self._back_off()
            level = await self.level()

        if not level.has_idempotency():
            raise TableError(f"an idempotency key {_NEEDS_UPGRADE}", code="unsupported")
        return level

    async def level(self) -> _Level:
        """Returns the feature level of the cluster. It asks each node at most once."""
        known = self._known_level()
        if known:
            return known
        return await self.network.in_slot(_GET_RING, self._read_level)

    def _known_level(self) -> Optional[_Level]:
        level, age = self._levels.get(self._cluster, (None, None))
        # A level never falls, but it rises with an upgrade.
        return level if level and age and (level.has_idempotency() or age.elapsed() < _LEVEL_TTL) else None

    async def _read_level(self) -> _Level:
        answer = None if self._cluster else await self._find_cluster()
        if answer:
            return _Level(failure=answer)

        elsewhere: dict[str, str] = {}  # nodes that are in other clusters
        for node in self.balancer.in_order():
            if self._known_level():
                break

            answer = await self._attempt(node, _GET_RING, min(self.timeout, 5))
            if answer.is_success() or answer.is_refusal():  # A proxy may refuse this path.
                level = answer.level()
                if self._cluster == "*" and level.cluster:
                    self._cluster = level.cluster
                self._levels[level.cluster or self._cluster] = level, _Stopwatch()
                if self._known_level():
                    break
                elsewhere[answer.node] = level.cluster
                answer = _Answer(answer.node, _ELSEWHERE, b"the node is in another cluster")
            await self.leave(answer.node, pause=False)

        self._follow(elsewhere)
        return self._known_level() or _Level(failure=answer)

    async def _call(self, request: _Request) -> _Answer:
        if not request.idempotent and self.balancer.is_due_to_spread(self._cluster):
            await self.balancer.spread(self._cluster)

        overdue: list[_Response] = []
        try:
            return await self._retry(request, overdue)
        finally:
            while overdue:  # The stream of a watch goes on to look at this list.
                overdue.pop().close()

    async def _retry(self, request: _Request, overdue: list[_Response]) -> _Answer:
        """Makes the attempts of a call. Those that are overdue stay open, and their answers still count.

        An attempt that was given up may arrive at any later time. So only these writes are sent again when
        they may have been sent before:

        - A write with an idempotency key. The cluster answers a late copy from its receipt. From feature
          level 9, that includes renewals by version, and the acquisitions that _Lease repeats.
        - A lock's own renewal. Each asks for the same TTL, and its version ends with the lock.
        - A lock's release, which _Lease repeats after an interruption. Its version never comes back.

        Two gaps remain: a copy that outlives its receipt, and renewals and acquisitions below level 9.
        A late copy then sets an earlier TTL, or takes a free lock for one TTL.
        """
        timeout = request.timeout or self.timeout
        begun = time.monotonic()
        until = begun + timeout + request.wait
        # A node or a connection may hang, so others get a turn. But a large value may take long to send.
        is_quick = request.may_repeat() and len(request.body) < 1 << 20
        per_attempt = request.wait + (timeout / 4 if is_quick else timeout)

        repeated = False
        age = _Stopwatch() if request.idempotency_key else None
        elsewhere: dict[str, str] = {}  # nodes that are in other clusters
        min_attempts = len(self._addresses) if request.on_wait else 1

        for attempts in itertools.count(1):
            self._end_needless_renewal(request)
            answer = None if self._cluster else await self._find_cluster()
            if answer is None or request.is_read():  # Any node may have the value, also if none is ready.
                if attempts > 1 or not request.idempotent:
                    await self.balancer.recheck(time.monotonic() - begun)
                node = self.balancer.current if answer else self.balancer.pick(is_retry=attempts > 1)
                limit = min(max(per_attempt, 2 * self.balancer.quickest_dial), until - time.monotonic())
                limit = max(_RESUME_TIMEOUT if request.on_wait else 0.1, min(limit, _MAX_TIMEOUT))
                answer = await self._attempt(node, request, limit, overdue if is_quick else None)

            while not (answer.is_success() or answer.is_refusal()) and (late := await _with_input(overdue)):
                overdue.remove(late)
                answer = await self._exchange(late, request, min(per_attempt, _MAX_TIMEOUT))
            if answer.is_success():
                if self._cluster == "*":
                    self._cluster = answer.cluster()
                return answer

            answer = answer._replace(repeated=repeated)
            is_open = not answer.had_no_effect(request) if request.may_repeat() else answer.sent
            repeated = repeated or is_open
            if answer.is_refusal():
                raise answer.error(request)

            if answer.status == _ELSEWHERE:
                elsewhere[answer.node] = answer.cluster()
                if not request.cluster:
                    self._follow(elsewhere)
                elif len(elsewhere) == len(self._addresses):
                    # No other cluster knows the idempotency key. The next write looks where the nodes are.
                    self._levels.pop(request.cluster, None)
                    raise answer.error(request)

            if request.on_wait and answer.code() == _NO_QUORUM:
                request.on_wait(answer)
                until = time.monotonic() + timeout
                min_attempts = attempts + len(self._addresses)

            asked_all = attempts % len(self._addresses) == 0
            is_hopeless = asked_all and not self._is_worth_waiting()
            is_late = time.monotonic() > until and attempts >= min_attempts
            is_last = is_hopeless or is_late or not answer.allows_another(request)
            await self.leave(answer.node, pause=asked_all and not is_last)
            if is_last or (age and repeated and age.elapsed() > _MAX_RETRY_AGE):
                raise answer.error(request)
        raise AssertionError("the loop has no end")

    async def leave(self, node: str, pause: bool = True) -> None:
        """Makes the next request go to the next node, unless another request has done so."""
        self.balancer.leave(node)
        if pause:
            await self._back_off()

    async def _back_off(self) -> None:
        """Waits for a random time, so that clients that lose a node together come back one by one."""
        await self.network.sleep(random.uniform(0.1, 0.3))

    async def pause_since(self, begun: float) -> None:
        """Keeps a loop from spinning if a proxy responds at once instead of letting the request wait."""
        await self.network.sleep(max(0, begun + 0.2 - time.monotonic()))

    async def await_cluster(self) -> None:
        """Waits for the cluster as a write would. Without it, the write could get no idempotency key."""
        until = time.monotonic() + self.timeout
        while not self._cluster and (failure := await self._find_cluster()):
            if not self._is_worth_waiting() or time.monotonic() > until:
                raise failure.error(_GET_READY)
            await self._back_off()

    async def _find_cluster(self) -> Optional[_Answer]:
        """Learns the cluster from a node that is ready. If none is, the answer of one says why.

        A node that has left its cluster is not ready, and a read that goes on regardless must skip it.
        """
        clusters = set()
        members: list[str] = []  # the nodes that do not say that they have left
        for node, limit in self._lookups():
            answer = await self._attempt(node, _GET_READY, limit)
            if answer.is_success() or answer.is_refusal():  # A proxy may refuse this path.
                self._cluster = answer.cluster()
                self.balancer.current = node
                return None

            clusters.add(answer.cluster() if answer.status else "")
            if not answer.has_left():
                members.append(answer.node)
            await self.leave(answer.node, pause=False)

        if members:
            self.balancer.current = members[0]
        if len(clusters) > 1 or "" in clusters:
            return answer._replace(sent=False)  # The caller's request was not sent.
        self._cluster = clusters.pop()
        return None

    def _lookups(self) -> Iterator[tuple[str, float]]:
        """Yields each node with a second to respond. If none has, one gets the time of an only address."""
        until = time.monotonic() + self.timeout
        for node in self.balancer.in_order():
            yield node, 1

        best = self.balancer.in_order()[0]
        left = until - time.monotonic()
        if self.balancer.endpoints[best].state == "suspect" and left > 1:
            yield best, min(left, _DIAL_TIMEOUT)

    def _follow(self, elsewhere: Mapping[str, str]) -> None:
        """Goes on in another cluster if all nodes are there."""
        if len(elsewhere) < len(self._addresses):
            return
        clusters = set(elsewhere.values())
        if len(clusters) > 1 or not self._may_move:
            reason = "no given node is in the cluster of your earlier requests: give other addresses"
            raise TableError(reason, _ELSEWHERE, "wrong_cluster")
        self._cluster = clusters.pop()

    async def _attempt(self, node: str, request: _Request, timeout: float,
                       overdue: Optional[list[_Response]] = None) -> _Answer:
        """Sends a request to one node. If no response begins in time, it may stay open in overdue."""
        endpoint = self.balancer.endpoints[node]
        pool = self.network.pool(endpoint.host)
        try:
            connection = await self.network.take(pool)
            may_have_restarted = not connection or endpoint.state != "up"
            if request.cluster and may_have_restarted:
                if connection:
                    pool.append(connection)
                until = time.monotonic() + timeout
                if obstacle := await self._confirm_cluster(endpoint, request.cluster, timeout):
                    return obstacle
                timeout = max(0.1, until - time.monotonic())
                connection = await self.network.take(pool)

            # If the first dial to an only address fails, so does the call. No time is saved for another.
            is_only_chance = not self.balancer.has_connected and len(self._addresses) == 1
            dial_timeout = max(timeout, request.timeout or self.timeout) if is_only_chance else timeout
            try:
                connection = connection or await self._connect(endpoint, dial_timeout)
            except OSError as error:
                _raise_if_from_signal(error)
                endpoint.note_failure(error)
                return _Answer(node, 0, f"cannot connect: {error}".encode(), sent=False)

            on_quiet = functools.partial(self._check_silence, request, overdue)
            response = _Response(connection, pool, endpoint, on_quiet)
            return await self._exchange(response, request, timeout, overdue)
        except BaseException as error:
            if not isinstance(error, GeneratorExit):  # a cancellation, an alarm, or a timeout of gevent
                self.balancer.abandon(endpoint, was_long_poll=request.wait > 0)
            raise

    async def _connect(self, endpoint: _Endpoint, timeout: float) -> _Connection:
        # A probe could do no better than this dial, so the dial gets only the time of both.
        limit = _PROBE_AFTER + _PROBE_TIMEOUT if self.balancer.is_any_up(but=endpoint) else _DIAL_TIMEOUT
        begun = time.monotonic()
        connection = await self.network.connect(endpoint.host, min(timeout, limit))
        self.balancer.note_dial(time.monotonic() - begun)
        return connection

    async def _confirm_cluster(self, endpoint: _Endpoint, cluster: str, timeout: float) -> Optional[_Answer]:
        """Returns why a write with an idempotency key should not be sent to a node, if there is a reason.

        A node in memory restarts as a new cluster. Its 421 to the write itself would leave the outcome open.
        """
        ready = await self._attempt(endpoint.node, _GET_READY, min(timeout, 5))
        if ready.cluster() not in (cluster, "*"):
            endpoint.state = "down"
            headers = {"dht-cluster": ready.cluster(), "dht-error": "wrong_cluster"}
            return _Answer(endpoint.node, _ELSEWHERE, b"the node is in another cluster", headers, sent=False)
        if not ready.sent or self.balancer.should_leave(endpoint):
            return _Answer(endpoint.node, 0, ready.body, sent=False)
        return None

    async def _check_silence(self, request: _Request, overdue: Optional[list[_Response]], response: _Response,
                             left: float) -> None:
        """Runs while a request hears nothing. It raises socket.timeout if the request should go elsewhere."""
        self._end_needless_renewal(request)
        if overdue and await _with_input(overdue):
            raise socket.timeout("an earlier attempt has a response")

        endpoint = response.endpoint
        await self.balancer.probe_for(response, min(left, _PROBE_TIMEOUT))
        if await response.has_input():
            return

        if self.balancer.should_leave(endpoint):
            if request.may_repeat() or (self.is_of_lock and request.wait):
                raise socket.timeout("the node is silent")
            self.network.free_slot()  # This write has to wait, but the calls behind it can use another node.
        if request.stream and request.method == "GET" and self.balancer.should_move_watch(endpoint):
            raise socket.timeout("the node is sick")

    async def _exchange(self, response: _Response, request: _Request, timeout: float,
                        overdue: Optional[list[_Response]] = None) -> _Answer:
        """Sends a request on the connection of a response, unless that is done, and reads the response."""
        node = response.endpoint.node
        stays_open = False
        try:
            if not response.is_requested:
                await response.send_request(self._head(node, request), request.body, timeout)
            await response.read_head(request.method, timeout)
            if response.is_misleading() and request.path not in (_GET_READY.path, _GET_RING.path):
                return _Answer(node, 0, _FROM_PROXY)

            stays_open = request.stream and response.status < 300
            if stays_open:
                return _Answer(node, response.status, headers=response.headers, stream=response)
            answer = _Answer(node, response.status, await response.read_all(timeout), response.headers)
        except (OSError, ValueError) as error:
            _raise_if_from_signal(error)
            response.endpoint.note_failure(error)
            is_overdue = isinstance(error, socket.timeout) and response.is_requested and not response.status
            if is_overdue and overdue is not None and len(overdue) < _MAX_OVERDUE:
                overdue.append(response)
                stays_open = True
            return _Answer(node, 0, f"no response: {error}".encode())
        finally:
            # Also after Ctrl-C or a cancellation: a node drops a waiting write when its connection closes.
            if not stays_open:
                response.close()

        if request.operations and (answer.is_success() or answer.status in _ABORTED):
            return answer.with_lines(request.operations)
        return answer.only_line() if request.deletes and answer.is_success() else answer

    def _head(self, node: str, request: _Request) -> bytes:
        folder, host = _target(node)
        wait = f", wait={math.ceil(request.wait)}" if request.wait else ""
        head = (f"{request.method} {folder}{request.path} HTTP/1.1\r\nHost: {host}\r\n"
                f"Accept-Encoding: identity\r\n"
                f"Prefer: handling=lenient{wait}\r\n")  # A missing key is no error.

        for name, text in request.headers.items():
            head += f"{name}: {text}\r\n"
        if request.method in ("POST", "PATCH"):
            head += f"Content-Length: {len(request.body)}\r\n"
        if request.cluster or self._cluster:
            head += f"DHT-Cluster: {request.cluster or self._cluster}\r\n"
        if request.idempotency_key:  # With "required", a node that cannot honour it refuses the write.
            head += f"Idempotency-Key: {request.idempotency_key}\r\nDHT-Idempotency: required\r\n"
        if self._token:
            head += f"Authorization: Bearer {self._token}\r\n"
        return (head + "\r\n").encode("utf-8", "surrogateescape")


async def _with_input(responses: list[_Response]) -> Optional[_Response]:
    """Returns the first response that has begun, or whose connection has broken."""
    for response in responses:
        if await response.has_input():
            return response
    return None


class _Endpoint:
    """What the client has seen of the node at one address. The times are monotonic."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.host = node.partition("/")[0]
        # A node is suspect if a request has run out of time there, and silent if a probe has. One that is
        # down fails requests at once, so a retry there costs little.
        self.state: Literal["up", "suspect", "silent", "down"] = "up"
        self.heard_at = -math.inf
        # A brief probe cannot find the node silent, so it must not take the turn of a full one.
        self.probed_at = {"brief": -math.inf, "full": -math.inf}
        self._avoided_until = -math.inf
        self._sick_until = -math.inf

    def is_sick(self) -> bool:
        """Reports whether its last response was recent, and has said that the cluster bypasses it."""
        return time.monotonic() < self._sick_until

    def is_well(self) -> bool:
        return self.state == "up" and time.monotonic() > self._avoided_until

    def shows_life(self) -> bool:
        return self.state == "up" and time.monotonic() - self.heard_at < _PROBE_AFTER

    def rank(self) -> tuple[bool, bool, bool]:
        """Is lower for a node that is likelier to serve a request."""
        return not self.is_well(), self.state != "up", self.state != "suspect"

    def avoid(self, seconds: float) -> None:
        self._avoided_until = max(self._avoided_until, time.monotonic() + seconds)

    def suspect(self) -> None:
        if self.state != "silent":
            self.state = "suspect"

    def note_response(self, status: int, headers: Mapping[str, str]) -> None:
        self._sick_until = -math.inf
        if "dht-sick" in headers:
            self._sick_until = time.monotonic() + _AVOID_SICK
            self.avoid(_AVOID_SICK)
        self.state = "down" if status == _ELSEWHERE else "up"

    def note_failure(self, error: Exception) -> None:
        if _is_silence(error):
            self.suspect()
        else:
            self.state = "down"


def _is_silence(error: Exception) -> bool:
    """Reports whether an error means that nothing came from the other machine, not even a refusal."""
    unreachable = errno.ETIMEDOUT, errno.EHOSTUNREACH, errno.EHOSTDOWN, errno.ENETUNREACH
    return isinstance(error, socket.timeout) or getattr(error, "errno", None) in unreachable


class _Balancer:
    """Picks the node for each attempt. It keeps to one for as long as that one is well.

    A request cannot tell a frozen machine from a slow operation, but a probe on another connection can.
    The calls themselves send the probes, so there is no thread or mutex that a fork could catch at work.
    A race costs a probe or an attempt.
    """

    def __init__(self, addresses: list[str], network: _Network) -> None:
        self.endpoints = {node: _Endpoint(node) for node in addresses}
        self.current = addresses[0]
        self.has_connected = False
        self.quickest_dial = 0.0  # in seconds; no response can be expected much sooner
        self.key_refused: Optional[_Stopwatch] = None  # since the nodes were too old for _Nodes.ask_once
        self.network = network
        self._addresses = addresses
        self._pid = 0  # of the process that has made the last call
        self._calls = 0
        self._spread_at = math.inf
        self._has_spread = False

    def __reduce__(self) -> tuple[object, ...]:
        # Another machine has another monotonic clock.
        return _Balancer, (self._addresses, self.network), {"has_connected": self.has_connected}

    def note_dial(self, seconds: float) -> None:
        self.has_connected = True
        self.quickest_dial = min(self.quickest_dial or seconds, seconds)

    def pick(self, is_retry: bool) -> str:
        """Returns the best node for a new call. Retries go round all nodes but those that may hang."""
        endpoint = self.endpoints[self.current]
        if endpoint.is_well() or (is_retry and endpoint.state in ("up", "down")):
            return endpoint.node

        node = self.current = self.in_order()[0]
        return node

    def in_order(self) -> list[str]:
        """Returns all nodes, best first. Equal ones are in the given order, from the current one on."""
        i = self._addresses.index(self.current)
        return sorted(self._addresses[i:] + self._addresses[:i], key=lambda node: self.endpoints[node].rank())

    def leave(self, node: str) -> None:
        """Moves on from a node that has failed a request, unless another request has done so."""
        self.endpoints[node].avoid(_AVOID_FAILED)
        if self.current == node:
            self.current = self._addresses[(self._addresses.index(node) + 1) % len(self._addresses)]
            self._spread_at = min(self._spread_at, time.monotonic() + _AVOID_SICK)  # The next may be far.

    def abandon(self, endpoint: _Endpoint, was_long_poll: bool) -> None:
        """Notes that a caller has stopped waiting for a response."""
        if not was_long_poll:
            endpoint.suspect()
            self.leave(endpoint.node)
        elif len(self._addresses) > 1 and not endpoint.shows_life():
            endpoint.suspect()  # A quiet long poll proves nothing, so the next call rechecks the node.
            endpoint.probed_at["brief"] = -math.inf

    def is_any_up(self, but: Optional[_Endpoint] = None) -> bool:
        return any(other.state == "up" for other in self.endpoints.values() if other is not but)

    def should_leave(self, endpoint: _Endpoint) -> bool:
        """Reports whether a node is silent while another one is up."""
        return endpoint.state == "silent" and self.is_any_up(but=endpoint)

    def should_move_watch(self, endpoint: _Endpoint) -> bool:
        """Reports whether the node of a quiet watch is sick, while another one is up and is not.

        A network that loses only large packets blocks the watch for good, but lets probes pass. Recent
        failures do not count against the others, since a sick primary makes calls fail at every node.
        """
        others = self.endpoints.values()
        return endpoint.is_sick() and any(other.state == "up" and not other.is_sick() for other in others)

    async def probe_for(self, waiting: _Response, timeout: float) -> None:
        """Finds out whether the node of a quiet request responds, or else whether another one does."""
        if waiting.endpoint.state != "silent":
            await self._probe_one([waiting.endpoint], timeout, waiting)
        elif not self.is_any_up():
            await self._probe_one(self._failed(), timeout, waiting)

    async def recheck(self, elapsed: float) -> None:
        """Looks whether a failed node is back, if the current one is unwell.

        That delays the call, so it gets a tenth of the time that the call has taken already.
        """
        if not self.endpoints[self.current].is_well():
            await self._probe_one(self._failed(), min(max(elapsed, 1) / 10, _PROBE_TIMEOUT))

    def _failed(self) -> list[_Endpoint]:
        return [self.endpoints[node] for node in self.in_order() if self.endpoints[node].state != "up"]

    async def _probe_one(self, endpoints: list[_Endpoint], timeout: float,
                         waiting: Optional[_Response] = None) -> None:
        """Probes the node whose turn it is, unless its state is known or being found out."""
        if not endpoints or len(self._addresses) == 1:
            return
        kind = "brief" if timeout < _PROBE_TIMEOUT else "full"
        endpoint = min(endpoints, key=lambda one: one.probed_at[kind])
        begun = time.monotonic()
        if endpoint.shows_life() or begun - endpoint.probed_at[kind] < _PROBE_INTERVAL:
            return

        endpoint.probed_at[kind] = begun
        try:
            await self._send_probe(endpoint, "/healthz", timeout, waiting)
        except (OSError, ValueError) as error:
            _raise_if_from_signal(error)
            if endpoint.heard_at >= begun or (waiting and await waiting.has_input()):
                return
            if not _is_silence(error):
                endpoint.state = "down"
            elif kind == "full":
                endpoint.state = "silent"
                endpoint.avoid(_AVOID_SICK)  # It may flap.

    def is_due_to_spread(self, cluster: str) -> bool:
        """Counts a call. A process spreads once it has made some, so a short program needs one connection."""
        if len(self._addresses) == 1:
            return False

        if self._pid != os.getpid():  # Each forked worker makes its own choice.
            self._pid = os.getpid()
            self._has_spread = False
            self._spread_at = time.monotonic() + _SPREAD_AFTER
            self._calls = 0

        self._calls += 1
        return self._calls > _SPREAD_CALLS and time.monotonic() > self._spread_at and cluster not in ("", "*")

    async def spread(self, cluster: str) -> None:
        """Moves to a random one of the nearest nodes. After the first time, it only leaves a far one."""
        self._spread_at = math.inf
        before = self.current
        round_trips = await self._round_trips(cluster)

        limit = 2 * min(round_trips.values(), default=0) + 0.002
        near = [node for node, seconds in round_trips.items() if seconds < limit]
        stays = self._has_spread and before in near
        if near and not stays and self.current == before:
            self.current = _RANDOM.choice(near)
        self._has_spread = True

        for endpoint in self.endpoints.values():
            if endpoint.node != self.current:
                _close_all(self.network.pool(endpoint.host))

    async def _round_trips(self, cluster: str) -> dict[str, float]:
        """Returns the best of three round trips to each well and ready member, as far as there is time."""
        until = time.monotonic() + _SPREAD_TIMEOUT
        first, *others = self.in_order()
        _RANDOM.shuffle(others)
        best: dict[str, float] = {}
        failed = set()

        for node in 3 * [first, *others]:
            left = until - time.monotonic()
            if node in failed or left <= 2 * best.get(node, 0):
                continue

            # The call does not wait for a node that cannot be near. A dial takes up to three round trips.
            timeout = min(left, 6 * min(best.values(), default=left) + _SPREAD_SLACK)
            seconds = await self._round_trip(self.endpoints[node], cluster, timeout)
            if seconds is None:
                failed.add(node)
            else:
                best[node] = min(seconds, best.get(node, seconds))
        return best

    async def _round_trip(self, endpoint: _Endpoint, cluster: str, timeout: float) -> Optional[float]:
        try:
            ready, seconds = await self._send_probe(endpoint, _GET_READY.path, timeout)
        except (OSError, ValueError) as error:
            _raise_if_from_signal(error)
            endpoint.note_failure(error)
            return None
        return seconds if ready.is_success() and ready.cluster() == cluster and endpoint.is_well() else None

    async def _send_probe(self, endpoint: _Endpoint, path: str, timeout: float,
                          waiting: Optional[_Response] = None) -> tuple[_Answer, float]:
        """Returns the answer and its round trip. It gives up when the waiting request hears something."""
        async def in_steps(wait: Callable[[float], Awaitable[_T]], step: float) -> _T:
            # The steps are counted, so that a pause of this process cannot use up all the time.
            steps = max(1, round(timeout / step))
            for _ in range(steps - 1):
                try:
                    return await wait(timeout / steps)
                except socket.timeout as error:
                    _raise_if_from_signal(error)
                    if waiting and await waiting.has_input():
                        raise
            return await wait(timeout / steps)

        pool = self.network.pool(endpoint.host)
        connection = await self.network.take(pool)
        if not connection:
            connection = await in_steps(functools.partial(self.network.connect, endpoint.host), 1)

        folder, host = _target(endpoint.node)
        # Prefer marks the connection as a client's, so that the node gives notice before it closes it.
        head = f"GET {folder}{path} HTTP/1.1\r\nHost: {host}\r\nPrefer: handling=lenient\r\n\r\n"
        begun = time.monotonic()
        with contextlib.closing(_Response(connection, pool, endpoint)) as response:
            await response.send_request(head.encode(), b"", timeout)
            await in_steps(functools.partial(response.read_head, "GET"), 0.05)
            body = await response.read_all(timeout)
        return _Answer(endpoint.node, response.status, body, response.headers), time.monotonic() - begun


@functools.lru_cache
def _target(node: str) -> tuple[str, str]:
    """Returns the folder in which a proxy has the node, if any, and the header Host."""
    host, slash, folder = node.partition("/")
    if not host.isascii():
        host = host.encode("idna").decode()
    return slash + folder, re.sub(r"%.*]", "]", host)  # The zone of an IPv6 address is not sent.


@functools.lru_cache
def _parse_status(line: str) -> tuple[int, bool]:
    """Returns the status in a response's first line, and whether its version of HTTP keeps connections."""
    start = re.match(r"HTTP/1\.(\d) (\d{3})", line, re.ASCII)
    if not start:
        raise ValueError("the server does not speak HTTP: check the address, and https://")
    return int(start[2]), start[1] == "1"


class _Response:
    """Reads a response of HTTP/1.1 (RFC 9112). A truncated one raises OSError, a malformed one ValueError."""

    def __init__(self, connection: _Connection, pool: list[_Connection], endpoint: _Endpoint,
                 on_quiet: Optional[Callable[[_Response, float], Awaitable[None]]] = None) -> None:
        self.endpoint = endpoint
        self._on_quiet = on_quiet  # gets the time left while nothing moves, and may raise to end the wait
        self.is_requested = False
        self._input: Union[bytes, OSError, None] = None  # what has_input has received
        self.status = 0
        self.headers: dict[str, str] = {}
        self.ended = False  # lines has nothing more
        self._connection = connection
        self._pool = pool
        self.keeps_connection = False
        self._buffer = b""
        self._left: float = 0  # bytes of the body or the chunk; inf: until the connection closes
        self._is_chunked = False  # and the body has not ended
        self._in_trailer = False
        self._unfinished = bytearray()  # the start of the body's next line

    def close(self) -> None:
        """Returns the connection to the pool if exactly the response has been read, and else closes it."""
        if self.keeps_connection and not (self._left or self._is_chunked or self._buffer):
            self._pool.append(self._connection)
        else:
            self._connection.close()

    async def send_request(self, head: bytes, body: bytes, timeout: float) -> None:
        until = time.monotonic() + timeout
        step = timeout if timeout < _PROBE_AFTER else _PROBE_AFTER

        # A small request takes one packet, and a large one is not copied.
        parts: list[_Bytes] = [head + body] if len(body) < 64 << 10 else [head, memoryview(body)]
        for rest in parts:
            while rest:
                try:
                    rest = rest[self._connection.send(rest, step):]
                except socket.timeout as error:
                    step = await self._next_step(error, until)
                except (BrokenPipeError, ConnectionResetError):
                    return  # If the node refuses a large value before it has all of it, it has responded.
                if rest and time.monotonic() > until:
                    raise socket.timeout("timed out")
        self.is_requested = True

    async def has_input(self) -> bool:
        """Reports whether a read would return at once."""
        if self._input is None:
            try:
                self._input = await self._connection.receive(0)
            except OSError as error:
                _raise_if_from_signal(error)
                if error.errno or not isinstance(error, socket.timeout):
                    self._input = error
        return self._input is not None

    async def _receive(self, timeout: float) -> bytes:
        until = time.monotonic() + timeout
        step = timeout if timeout < _PROBE_AFTER else _PROBE_AFTER
        while True:
            data, self._input = self._input, None
            if isinstance(data, OSError):
                raise data
            try:
                data = data or await self._connection.receive(step)
            except socket.timeout as error:
                step = await self._next_step(error, until)
                continue
            if data:
                self.endpoint.heard_at = time.monotonic()
            return data

    async def _next_step(self, error: OSError, until: float) -> float:
        """Returns how long to wait after a step of a wait has timed out, or raises if the wait is over."""
        _raise_if_from_signal(error)
        left = until - time.monotonic()
        if left <= 0 or error.errno:  # With an errno, the kernel has given the connection up.
            raise error
        error.__traceback__ = None  # With TLS, gevent raises one object each time, whose traceback grows.
        if self._on_quiet:
            await self._on_quiet(self, left)
        return min(max(until - time.monotonic(), 0.001), _PROBE_AFTER / 2)

    async def read_head(self, method: str, timeout: float) -> None:
        self._buffer += await self._receive(timeout)
        while self.status < 200:  # skips interim responses
            parts = _END_OF_HEAD.split(self._buffer, 1)
            head = parts[0].decode("utf-8", "replace")
            first_line, line_break, _ = head.partition("\n")
            if len(parts) == 2:
                self.status, is_persistent = _parse_status(first_line)
                self._buffer = parts[1]
                continue
            if line_break:
                _parse_status(first_line)  # Another protocol may send no empty line.
            await self._fill(timeout)

        headers = self.headers
        for name, text in _HEADER.findall(head):
            headers.setdefault(name.lower(), text.strip(" \t\r"))  # The first of a name counts.

        if method != "HEAD" and self.status not in _WITHOUT_BODY:
            self._is_chunked = headers.get("transfer-encoding", "").lower() == "chunked"
            if not self._is_chunked:
                length = headers.get("content-length", "")
                self._left = int(length) if length.isdecimal() else math.inf

        closes = "close" in headers.get("connection", "").lower() or self.status == _TOO_LARGE
        self.keeps_connection = is_persistent and not closes
        if self.status == _DISMISSED and headers.get("dht-error") == "unavailable":
            self.status = HTTPStatus.SERVICE_UNAVAILABLE.value
        self.endpoint.note_response(self.status, headers)

    def is_misleading(self) -> bool:
        """Reports whether a proxy has sent a status that would decide the outcome if a node had sent it.

        That may be a page to log in, or a 503 for a connection that broke after the write.
        """
        if "dht-served-by" in self.headers or "dht-error" in self.headers:
            return False
        kind = self.headers.get("content-type", "text/plain")
        is_busy = kind.startswith("text/plain") and "retry-after" in self.headers  # an older node
        if is_busy or kind.startswith(_NDJSON):
            return False
        return self.status < 300 or self.status in (HTTPStatus.NOT_MODIFIED, HTTPStatus.SERVICE_UNAVAILABLE)

    async def read_all(self, timeout: float) -> bytes:
        if len(self._buffer) == self._left and not self._is_chunked:  # The body came with the head.
            body = self._buffer
            self._buffer = b""
            self._left = 0
            return body

        pieces = []
        size = 0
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
            _raise_if_from_signal(error)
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
        if complete:
            complete[0] = bytes(self._unfinished)
            self._unfinished = bytearray(rest)

        lines = _parse_lines(complete)
        self.ended = len(lines) < len(complete)  # A proxy has put its error page into the stream.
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
            self._buffer += await self._receive(timeout)
            if not self._buffer and self._left != math.inf:
                raise ConnectionError("the connection closed before the end of the response")

        piece = self._buffer[:int(min(self._left, len(self._buffer)))]
        self._buffer = self._buffer[len(piece):]
        self._left -= len(piece)
        return piece

    async def _read_line(self, timeout: float) -> str:
        while b"\n" not in self._buffer:
            await self._fill(timeout)
        line, _, self._buffer = self._buffer.partition(b"\n")
        return line.rstrip(b"\r").decode(errors="replace")

    async def _fill(self, timeout: float) -> None:
        """Receives more of the head, or of a line between chunks."""
        if len(self._buffer) > 256 << 10:
            raise ValueError("the headers are too long")
        data = await self._receive(timeout)
        if not data:
            raise ConnectionError("the connection closed")
        self._buffer += data


class _Connection(abc.ABC):
    @abc.abstractmethod
    def send(self, data: _Bytes, timeout: float) -> int:
        """Returns how many bytes it has taken. It may raise socket.timeout."""

    @abc.abstractmethod
    async def receive(self, timeout: float) -> bytes:
        """Returns what has arrived, or nothing if the peer has closed. It may raise socket.timeout."""

    @abc.abstractmethod
    async def is_quiet(self) -> bool:
        """Reports whether the peer has neither sent anything nor closed."""

    @abc.abstractmethod
    def close(self) -> None: ...


class _Network(abc.ABC):
    """A pool of connections, and all else that differs between blocking calls and asyncio."""

    def __init__(self, tls: bool, ca: str) -> None:
        self._idle: dict[Hashable, dict[str, list[_Connection]]] = {}  # by owner and host:port
        self._ca = ca and os.path.abspath(ca)
        self._client_files = _setting("DHT_CERT"), _setting("DHT_KEY")
        self._contexts: dict[type[ssl.SSLContext], ssl.SSLContext] = {}
        self.tls = tls
        self._tls_context()  # A bad file is reported at once.

    def __reduce__(self) -> tuple[type[_Network], tuple[bool, str]]:
        return type(self), (self.tls, self._ca)  # Sockets and TLS contexts cannot be pickled.

    def _tls_context(self) -> Optional[ssl.SSLContext]:
        # gevent may replace the class after the table was made, and an older context fails on its sockets.
        if self.tls and ssl.SSLContext not in self._contexts:
            context = ssl.create_default_context(cafile=self._ca or None)
            certificate, key = self._client_files
            if certificate:
                context.load_cert_chain(certificate, key or None)
            self._contexts[ssl.SSLContext] = context
        return self._contexts.get(ssl.SSLContext)

    def pool(self, host: str) -> list[_Connection]:
        """Returns the idle connections to a node that the caller may use."""
        return self._idle.setdefault(self._owner(), {}).setdefault(host, [])

    async def take(self, pool: list[_Connection]) -> Optional[_Connection]:
        """Returns an idle connection that the node has not closed, if there is one."""
        while pool:
            try:
                connection = pool.pop()
            except IndexError:  # Another thread has taken the last one.
                break

            try:
                if await connection.is_quiet():
                    return connection
            except BaseException:
                connection.close()
                raise
            connection.close()
        return None

    async def connect(self, host: str, timeout: float) -> _Connection:
        url = urlsplit("//" + host)
        return await self._connect(url.hostname or "", url.port or (443 if self.tls else 80), timeout)

    async def close(self) -> None:
        self.close_idle(self._owner())
        await self.sleep(0)  # An event loop closes sockets in its next turn.

    def close_idle(self, owner: Hashable) -> None:
        for idle in list(self._idle.get(owner, {}).values()):
            _close_all(idle)

    @abc.abstractmethod
    def _owner(self) -> Hashable:
        """Identifies the callers that can share connections."""

    @abc.abstractmethod
    async def _connect(self, host: str, port: int, timeout: float) -> _Connection: ...

    @abc.abstractmethod
    async def sleep(self, seconds: float) -> None: ...

    def in_slot(self, request: _Request, send: Callable[..., _Call[_T]], *arguments: object) -> _Call[_T]:
        """Sends requests within the limits on concurrent ones. Threads have none."""
        return send(*arguments)

    def free_slot(self) -> None:
        """Stops counting the caller's request towards those limits."""

    def shield(self, cleanup: Awaitable[None]) -> Awaitable[None]:
        """Runs a cleanup to its end, even if the caller is cancelled again."""
        return cleanup


def _close_all(pool: list[_Connection]) -> None:
    with contextlib.suppress(IndexError):  # Another thread may take the last one.
        while True:
            pool.pop().close()


def _keep_alive(connected: socket.socket) -> None:
    """Makes a connection end 15 seconds after the other machine has fallen silent.

    Otherwise a request that waits for a lock could not tell a dead machine from a lock that is still held.
    """
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # its name on macOS
    try:
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, idle), 5)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 2)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 5)
    except (AttributeError, OSError) as error:  # Where an option is missing, the timeouts remain.
        _raise_if_from_signal(error)


class _BlockingNetwork(_Network):
    def __del__(self) -> None:
        for owner in list(self._idle):
            self.close_idle(owner)

    def _owner(self) -> Hashable:
        return os.getpid()

    async def _connect(self, host: str, port: int, timeout: float) -> _Connection:
        tls = self._tls_context()
        plain = socket.create_connection((host, port), timeout)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        _keep_alive(plain)
        return _BlockingConnection(tls.wrap_socket(plain, server_hostname=host) if tls else plain)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)


class _BlockingConnection(_Connection):
    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected
        self._timeout = connected.gettimeout()  # Setting it is a system call.
        # poll is much cheaper than a read that fails. But Windows has none, and gevent only imitates it.
        self._poll = select.poll() if inspect.isbuiltin(getattr(select, "poll", None)) else None
        if self._poll:
            self._poll.register(connected, select.POLLIN)

    def _set_timeout(self, timeout: float) -> None:
        self._socket.settimeout(timeout)
        self._timeout = timeout

    def send(self, data: _Bytes, timeout: float) -> int:
        if timeout != self._timeout:
            self._set_timeout(timeout)
        return self._socket.send(data)

    async def receive(self, timeout: float) -> bytes:
        if timeout != self._timeout:
            self._set_timeout(timeout)
        try:
            return self._socket.recv(64 << 10)
        except (BlockingIOError, ssl.SSLWantReadError):  # with a timeout of 0
            raise socket.timeout("timed out") from None

    async def is_quiet(self) -> bool:
        if self._poll and not self._poll.poll(0):
            return True
        try:  # What has arrived may be a message of TLS itself.
            self._set_timeout(0)
            self._socket.recv(1)
        except (BlockingIOError, ssl.SSLWantReadError):
            return True
        except OSError as error:
            _raise_if_from_signal(error)
        return False

    def close(self) -> None:
        self._socket.close()


class _AsyncNetwork(_Network):
    def __init__(self, tls: bool, ca: str) -> None:
        super().__init__(tls, ca)
        self._semaphores = _Semaphores()  # by event loop and name of the limit
        self._held: dict[object, list[Hashable]] = {}  # by task
        self._cleanups: set[asyncio.Future[None]] = set()  # An event loop refers to its tasks only weakly.

    def _owner(self) -> Hashable:
        return asyncio.get_running_loop()

    async def _connect(self, host: str, port: int, timeout: float) -> _Connection:
        for owner in list(self._idle):
            if cast(asyncio.AbstractEventLoop, owner).is_closed():
                self._idle.pop(owner, None)
        loop = asyncio.get_running_loop()
        connecting = loop.create_connection(_AsyncConnection, host, port, ssl=self._tls_context())
        _, connection = await _within(timeout, connecting, undo=lambda connected: connected[1].close())
        return connection

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def in_slot(self, request: _Request, send: Callable[..., _Call[_T]], *arguments: object) -> _T:
        # Without a limit, gather() of ten thousand calls would open as many connections.
        loop = asyncio.get_running_loop()
        task = asyncio.current_task(loop)
        held = self._held[task] = []
        try:
            for name, limit in request.limits().items():
                await self._semaphores.acquire((loop, name), limit)
                held.append((loop, name))
            return await send(*arguments)
        finally:
            self._release(task)

    def free_slot(self) -> None:
        self._release(asyncio.current_task())

    def _release(self, task: object) -> None:
        for name in self._held.pop(task, ()):
            self._semaphores.release(name)

    def shield(self, cleanup: Awaitable[None]) -> Awaitable[None]:
        task = asyncio.ensure_future(cleanup)
        self._cleanups.add(task)
        task.add_done_callback(self._cleanups.discard)
        return asyncio.shield(task)


class _Semaphores:
    """Semaphores by name, which exist only while held. An asyncio.Semaphore for each call costs too much."""

    def __init__(self) -> None:
        self._holders: dict[Hashable, int] = {}
        self._waiters: dict[Hashable, deque[asyncio.Future[None]]] = {}

    async def acquire(self, name: Hashable, limit: int) -> None:
        holders = self._holders.get(name, 0)
        if holders < limit:
            self._holders[name] = holders + 1
            return

        turn = asyncio.get_running_loop().create_future()
        self._waiters.setdefault(name, deque()).append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():  # The turn has come together with the cancellation.
                self.release(name)
            raise

    def release(self, name: Hashable) -> None:
        while waiters := self._waiters.get(name):
            turn = waiters.popleft()
            if not turn.cancelled():
                turn.set_result(None)
                return

        self._holders[name] -= 1
        if not self._holders[name]:
            del self._holders[name]
            self._waiters.pop(name, None)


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
        _keep_alive(transport.get_extra_info("socket"))

    def data_received(self, data: bytes) -> None:
        if self._received:  # The reader is behind.
            self._transport.pause_reading()
        self._received.append(data)
        self._changed.set()

    def connection_lost(self, exc: Optional[Exception]) -> None:
        self._closed = True
        self._error = exc
        self._changed.set()

    def send(self, data: _Bytes, timeout: float) -> int:
        self._transport.write(bytes(data))  # The timeout of the response covers the rest of the write.
        return len(data)

    async def receive(self, timeout: float) -> bytes:
        if not self._received and not self._closed:
            self._changed.clear()
            self._transport.resume_reading()
            timer = self._loop.call_later(timeout, self._changed.set)
            try:
                await self._changed.wait()
            finally:
                timer.cancel()

        data = b"".join(self._received)
        self._received = []
        if not data and self._error:
            raise ConnectionError(self._error)
        if not data and not self._closed:
            raise socket.timeout("timed out")
        return data

    async def is_quiet(self) -> bool:
        try:
            await self.receive(0)  # gives the event loop a turn to look
        except OSError as error:
            _raise_if_from_signal(error)
            return isinstance(error, socket.timeout)
        return False

    def close(self) -> None:
        if not self._closed and not self._loop.is_closed():
            self._transport.abort()


_NDJSON = "application/x-ndjson"
_ELSEWHERE = HTTPStatus.MISDIRECTED_REQUEST  # The node is in another cluster, and has done nothing.
_TOO_LARGE = HTTPStatus.REQUEST_ENTITY_TOO_LARGE  # The node may not have read the whole request.
_WITHOUT_BODY = HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED
_END_OF_HEAD = re.compile(rb"\n\r?\n")
_HEADER = re.compile(  # only those that this client reads, since each one costs time
    r"\n(connection|content-(?:length|type)|dht-[a-z-]+|etag|link|retry-after|transfer-encoding):(.*)",
    re.ASCII | re.IGNORECASE)
_ASCII_JSON = json.JSONEncoder()
_UNICODE_JSON = json.JSONEncoder(ensure_ascii=False)
_DIGITS = re.compile(r"\d+")
_PLAIN_KEY = re.compile(r"[\w-][\w.-]*(?:/[\w-][\w.-]*)*", re.ASCII)  # needs no escapes in a path
_ATOMIC = "/db?atomic"
_GET_RING = _Request("GET", "/dht/ring", {"Accept": "application/json"})
_GET_READY = _Request("GET", "/readyz")
_DISMISSED = 408  # stands for 503 when a node closes a Go client's connection, which a proxy may share
_NO_QUORUM = "nodes_missing"  # the code by which a node says so
_ABORTED = HTTPStatus.PRECONDITION_FAILED, HTTPStatus.CONFLICT  # A line of a transaction has failed.
_IDEMPOTENCY_LEVEL = 5  # the feature level that brings transactions and idempotency keys
_LEVEL_TTL = 10  # seconds for which a level that is too low is believed
_NEEDS_UPGRADE = f"needs feature level {_IDEMPOTENCY_LEVEL}: upgrade all nodes"
_MAX_RETRY_AGE = 120  # seconds; the cluster forgets an idempotency key after 300
_LONG_POLL = 50  # seconds; many proxies end a request after 60
_NODE_MAX_WAIT = 3600  # seconds; a node lets no request wait longer
_MAX_TIMEOUT = 24 * 3600  # seconds; a socket takes 24 days at most
_SILENCE = 45  # seconds that a stream may be silent; a watch gets a line every 15
_RESUME_TIMEOUT = 15  # least seconds for a node to resume a watch, or to find that the quorum is lost
_MAX_REQUESTS = 64  # that an AsyncTable sends at once
_MAX_REQUESTS_PER_KEY = 48  # The rest is left for other keys.
_DIAL_TIMEOUT = 5  # seconds
_MAX_OVERDUE = 4  # attempts that a call keeps open; only a watch waits for more turns than that
_PROBE_AFTER = 1  # seconds that a request hears nothing before its node is probed
_PROBE_TIMEOUT = 2  # seconds after which a node that has not answered a probe is silent
_PROBE_INTERVAL = 2.4  # least seconds from one probe of a node to the next
_AVOID_FAILED = 10  # seconds for which new calls prefer other nodes to one that has failed a request
_AVOID_SICK = 60  # the same for one that was silent, or has said that the cluster bypasses it
_SPREAD_CALLS = 5  # After so many calls, a process picks a node at random.
_SPREAD_AFTER = 1  # least seconds from its first call until then
_SPREAD_TIMEOUT = 0.5  # most seconds that this call spends on measuring round trips
_SPREAD_SLACK = 0.03  # seconds that a near node may need for a handshake, beyond the round trips
_RANDOM = random.SystemRandom()  # All instances of a service may have seeded random alike.
_PART_LINES = 1000  # most operations of a batch in one request
_PART_BYTES = 512 << 10  # a request of a batch that is larger takes no further operation
_MAX_BYTES = 193 << 20  # of a line or a whole body; no node sends more
_TOO_LONG: dict[str, Any] = {  # takes the place of such a line, and of all after it
    "status": 0, "ended": True, "detail": f"the response is longer than the limit of {_MAX_BYTES >> 20} MiB",
}
_FROM_PROXY = b"the response is from a proxy, not from a node"


# Arguments. Each kind has one rule here, which all methods apply before they send anything. A rule takes all
# that has one meaning, such as the digits of a number as bytes, and refuses the rest.

class _Operation(NamedTuple):
    """The checked arguments of a put, add or delete, or of an operation in a batch or transaction."""

    kind: str
    key: str
    ttl: Union[float, Literal["keep"], None]
    if_match: str
    absent: bool
    value: bytes = b""
    media_type: str = ""
    by: int = 0
    bounds: Mapping[str, int] = {}

    def condition(self) -> dict[str, str]:
        """Returns the headers for the condition."""
        headers = {"If-Match": self.if_match} if self.if_match else {}
        if self.absent:
            headers["If-None-Match"] = "*"
        return headers


def _checked(given: Union[Op, Add]) -> _Operation:
    if isinstance(given, Add):
        return _checked_add(given)
    if not hasattr(given, "op"):
        raise TypeError(f"an operation is of type {type(given).__name__}: give a dht.Op or dht.Add")
    if given.op == "put":
        return _checked_put(given.key, given.value, given.ttl, given.version, given.absent, given.media_type)

    key = _key(given.key)
    if_match = _if_match(given.version)
    absent = bool(given.absent)
    if given.op == "add":
        raise TypeError("an add in a batch is dht.Add(key, by)")
    media_type = _header("media_type", given.media_type) if given.media_type else ""
    return _Operation(_str(given.op), key, _ttl(given.ttl or None), if_match, absent, b"", media_type)


def _checked_put(key: str, value: object, ttl: Any, version: object, absent: object,
                 media_type: str) -> _Operation:
    key = _key(key)
    if_match = _if_match(version)
    media_type = _header("media_type", media_type) if media_type else ""
    ttl = ttl if ttl in (None, "keep") else _ttl(ttl)
    return _Operation("put", key, ttl, if_match, bool(absent), _bytes(value), media_type)


def _checked_add(add: Add) -> _Operation:
    key = _key(add.key)
    if_match = _if_match(add.version)
    absent = bool(add.absent)
    limits = {"min": add.min, "max": add.max}
    bounds = {name: _integer(name, bound) for name, bound in limits.items() if bound is not None}
    by = _integer("by", add.by)
    return _Operation("add", key, _ttl(add.ttl), if_match, absent, by=by, bounds=bounds)


def _str(argument: object) -> str:
    """Returns the text in an argument. str() would give "b'7'" for bytes, and an Enum member's name."""
    if isinstance(argument, str):
        return str.__str__(argument)
    if isinstance(argument, (bytes, bytearray)):
        return argument.decode(errors="surrogateescape")
    return f"{argument}"


def _key(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a key is of type {type(key).__name__}: give a str")
    if not key.isascii():
        key.encode(errors="surrogateescape")  # raises for half of a surrogate pair
    return key


def _seconds(name: str, duration: Any) -> float:
    if isinstance(duration, timedelta):
        return duration.total_seconds()
    if isinstance(duration, bool) or not hasattr(duration, "__float__") or math.isnan(duration):
        raise TypeError(f"{name} is {duration!r}: give seconds or a timedelta")
    return float(duration)


def _ttl(ttl: object) -> Optional[float]:
    """Returns seconds, or None for no expiry. The node refuses 0, which may mean never or at once."""
    return None if ttl is None or ttl is False or ttl in ("none", math.inf) else _seconds("ttl", ttl)


def _lock_ttl(ttl: object) -> float:
    seconds = _ttl(ttl)
    if seconds is None:
        raise TypeError(f"ttl is {ttl!r}, but a lock must expire if its holder dies: give seconds")
    return seconds


def _wait(name: str, duration: object) -> float:
    """Returns the seconds of a wait or a timeout. False means not to wait."""
    if duration is True:
        warnings.warn(f"{name}=True means 1 second, not for ever: give seconds, or math.inf")
        return 1
    return _seconds(name, duration) if duration else 0


def _deadline(name: str, duration: Optional[_Time]) -> float:
    return math.inf if duration is None else time.monotonic() + _wait(name, duration)


def _seconds_until(moment: float) -> int:
    """Returns how long one long poll may wait."""
    return math.ceil(max(0, min(_LONG_POLL, moment - time.monotonic())))


def _integer(name: str, number: object) -> int:
    if isinstance(number, int) and not isinstance(number, bool):
        return int(number)
    if not re.fullmatch(r"\s*[+-]?[0-9]+\s*", _str(number)):
        raise TypeError(f"{name} is {number!r}: give an integer")
    return int(_str(number))


def _limit(limit: object) -> float:
    if limit is None:
        return math.inf
    count = 0 if limit is False else _integer("limit", limit)
    if count < 0:
        raise ValueError(f"limit is {count}: leave it out for all keys")
    return count


def _if_match(version: object) -> str:
    """Returns the header If-Match for a version, which may have come back from a form or as an ETag."""
    if version is None:
        return ""
    if isinstance(version, float):
        return f'"{version:.0f}"' if version.is_integer() else '"0"'  # No value has the version 0.
    text = _str(version).strip() if isinstance(version, (str, bytes)) else ""
    if not text:  # An empty one is refused: it may mean no condition, or one that never holds.
        return f'"{_integer("version", version)}"'
    return _header("version", text if text == "*" or text.endswith('"') else f'"{text}"')


def _bytes(value: object) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    with contextlib.suppress(TypeError), memoryview(cast(bytes, value)) as view:  # an array or an mmap
        if view.ndim > 0 and view.format != "O":  # NumPy has buffers for numbers and objects, too.
            return bytes(view)
    raise TypeError(f"the value is of type {type(value).__name__}: encode it as bytes or str")


def _header(name: str, argument: object) -> str:
    if not isinstance(argument, (str, bytes)):
        raise TypeError(f"{name} is of type {type(argument).__name__}: give a str")
    text = _str(argument).strip()
    if re.search(r"[\x00-\x08\x0a-\x1f\x7f]", text):
        raise ValueError(f"{name} has a line break or another control character")  # It may be a secret.
    return text


def _idempotency_key(key: Optional[str]) -> str:
    """Checks a caller's idempotency key. HTTP would drop space at its ends, so that two became one."""
    if key is not None and not (isinstance(key, str) and re.fullmatch(r"[!-~]([ -~]{0,253}[!-~])?", key)):
        raise ValueError("idempotency_key: give a str of 1 to 255 printable ASCII characters, such as a UUID")
    return key or ""


def _new_idempotency_key() -> str:
    return os.urandom(16).hex()


def _trimmed(text: str) -> str:
    """Returns a setting without what a saved file leaves around it: a byte-order mark, CR, white space."""
    return text.strip("\ufeff \t\r\n")


def _setting(name: str) -> str:
    return _trimmed(os.environ.get(name, ""))


def _url(address: str, scheme: str) -> str:
    """Returns the URL of an address, which may lack the scheme, the host or the port."""
    address = _trimmed(address)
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
    if _PLAIN_KEY.fullmatch(_key(key)):
        return "/db/" + key
    # Some proxies refuse %2F. But without it, a path is shortened if a part is empty, "." or "..".
    safe = "" if re.search(r"(^|/)(\.{0,2}/|\.{1,2}$)", key) else "/"
    return "/db/" + quote(key, safe=safe, errors="surrogateescape")


def _query(**parameters: object) -> str:
    texts = {name: _str(one) for name, one in parameters.items() if one is not None and one is not False}
    given = {name: text for name, text in texts.items() if text}
    return urlencode(given, errors="surrogateescape")


# The lines of listings, watches and batches.

def _text(line: Mapping[str, Any], name: str) -> str:
    """Returns a text from a line of JSON. What is not UTF-8 is in base64 there."""
    if name in line:
        return str(line[name])
    return base64.b64decode(line[name + "64"]).decode(errors="surrogateescape")


def _key_or_prefix(line: Mapping[str, Any]) -> str:
    return _text(line, "prefix" if "prefix" in line or "prefix64" in line else "key")


def _record(line: Mapping[str, Any], key: Optional[str] = None) -> Record:
    if key is None:
        key = _text(line, "key")
    value = line["value"].encode() if "value" in line else base64.b64decode(line["value64"])
    media_type = line.get("type", "application/octet-stream")
    return Record(key, value, int(line["etag"]), line.get("ttl"), media_type)


def _event(line: Mapping[str, Any]) -> Event:
    kind = line["event"]
    key = _text(line, "key") if kind in ("put", "delete") else ""
    record = _record(line, key) if kind == "put" else None
    return Event(kind, key, record, line.get("partition"), line.get("id", ""))


def _parse_lines(lines: list[bytes]) -> list[dict[str, Any]]:
    """Parses lines up to the first that is not JSON."""
    with contextlib.suppress(ValueError):  # One call for all takes a third of the time.
        parsed: list[dict[str, Any]] = json.loads((b"[%b]" % b",\n".join(lines)).decode())
        if len(parsed) == len(lines):
            return parsed
    parsed = []
    with contextlib.suppress(ValueError):
        for line in lines:
            parsed.append(json.loads(line.decode()))
    return parsed


def _line(operation: _Operation) -> bytes:
    key = base64.b64encode(operation.key.encode("utf-8", "surrogateescape"))
    line = b'{"op": %b, "key64": "%b"' % (_ASCII_JSON.encode(operation.kind).encode(), key)

    fields: dict[str, object] = {}
    if operation.ttl == "keep":
        fields["ttl"] = "keep"
    elif operation.ttl is not None:
        fields["ttl"] = math.ceil(operation.ttl) if operation.ttl > 0 else -1  # 0 would never expire.
    for name, condition in operation.condition().items():
        fields[name.lower()] = condition
    if operation.kind == "add":
        fields.update(operation.bounds, by=operation.by)
    if operation.media_type:
        fields["type"] = operation.media_type

    if fields:  # Most lines have none, and encoding a dict costs more than all the rest.
        line += b", " + _ASCII_JSON.encode(fields)[1:-1].encode()
    if operation.kind == "put":
        return b"%b, %b}\n" % (line, _value_member(operation.value))
    return line + b"}\n"


def _value_member(value: bytes) -> bytes:
    """Returns a value as text or in base64, whichever is shorter, since a transaction's body has a limit."""
    binary = b'"value64": "%b"' % base64.b64encode(value)
    if len(value) > 1 << 20:  # No transaction has as much, and escapes can make text six times as long.
        return binary
    try:
        text = b'"value": ' + _UNICODE_JSON.encode(value.decode()).encode()
    except UnicodeDecodeError:
        return binary
    return text if len(text) < len(binary) else binary


def _lines_request(path: str, operations: Sequence[_Operation]) -> _Request:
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
    return _record(line, str(key)) if line.get("found", True) else None


def _result(operation: _Operation, line: Mapping[str, Any]) -> Union[Record, int, None]:
    """Returns the result of an operation that has succeeded."""
    if operation.kind == "add":
        return int(line["value"])
    if operation.kind == "get":
        return _found(operation.key, line)
    if operation.kind == "put":
        return int(line["etag"])
    return operation.kind == "check" or bool(line.get("found", True))
