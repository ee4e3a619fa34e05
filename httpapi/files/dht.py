"""The Python client of PipelineDHT. It is one file, for Python 3.9 and later, and needs no other package.

    import dht

    table = dht.Table("a:9876", "b:9876")       # nodes of one cluster: one is enough, more are safer
    table["users/7"] = b"Ada"
    table.add("hits")
    print(table["users/7"], list(table.keys("users/")))
    with table.lock("nightly") as lock: ...
    for flags in table.follow("flags/"): ...    # a dict that stays true

What it promises:

 1. If a node fails, the next one goes on. Only the nodes that you name are asked. A node that has left the
    cluster is left out.
 2. Reads, waits, lists and feeds go on by themselves. They fail if no node has helped for a minute (timeout).
 3. A write is sent again only if it surely had no effect. If that is not sure, you get Unknown: read the key
    before you try again. After any other TableError, nothing took effect.
 4. A condition and its write are one step. If the condition does not hold, you get ConditionFailed.
 5. A list has each key that exists all the while exactly once. It is complete if it ends without an error.
 6. While a lock is held, no other client has it. Its token is higher than the token of any earlier owner.
 7. The dict of follow() has all keys, each with its latest value, also after a node has failed.

Keys are str. Bytes in a key that are not UTF-8 come as with os.fsdecode. Values are bytes, times are seconds.
Any number of threads may use a Table. So may a process that was forked.
"""

from __future__ import annotations

import base64
import contextlib
import copy
import email.message
import http.client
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
import types
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from typing import Any, Literal, NamedTuple, Optional, Union
from urllib.parse import quote, urlencode


class TableError(Exception):
    """A request failed. Nothing took effect, unless this is an Unknown."""

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status  # of HTTP; 0 if no answer came


class Unknown(TableError):
    """A write may have taken effect, or may still do so. Read the key before you try again."""


class ConditionFailed(TableError):
    """The condition of a write did not hold. Nothing took effect."""


class LockLost(Exception):
    """Another client may have the lock."""


class Record(NamedTuple):
    """A key and what it holds."""

    key: str
    value: bytes
    version: int  # Later values of the key have higher versions.
    ttl: Optional[int] = None  # seconds that the value has left to live; None: it stays
    media_type: str = "application/octet-stream"


class Op(NamedTuple):
    """An operation for Table.batch. The fields are the arguments of put, delete and read."""

    op: str  # "put", "delete" or "get"
    key: str
    value: bytes = b""
    ttl: Optional[float] = None
    version: Optional[int] = None
    absent: bool = False
    media_type: str = ""


Result = Union[Record, int, None, TableError]

_NOT_TRIED = TableError("not tried: an earlier write of this key may still take effect: read the key first",
                        http.client.FAILED_DEPENDENCY)


class Table:
    """The table of a cluster. It works like a dict, and has methods for what a dict cannot do."""

    def __init__(self, *nodes: str, token: str = "", ca: str = "", timeout: float = 60) -> None:
        """Each node is host:port or https://host:port. Without any, it is DHT_ADDR, or else localhost:9876.

        ca is a file with the authority that signs the nodes' certificates. With it, host:port stands for
        https://host:port. DHT_TOKEN and DHT_CA are used if you give no token or ca. If nodes want a
        certificate from their clients, DHT_CERT and DHT_KEY are its files.
        """
        if not all(isinstance(node, str) for node in nodes):
            raise TypeError('each node is an argument of its own: Table("a:9876", "b:9876")')
        addresses = nodes or (_setting("DHT_ADDR") or "localhost:9876").replace(",", " ").split()
        token = _trimmed(token) if token else _setting("DHT_TOKEN")
        self._nodes = _Nodes(addresses, token, ca or _setting("DHT_CA"), timeout)

    # One key

    def __getitem__(self, key: str) -> bytes:
        record = self.read(key)
        if record is None:
            raise KeyError(key)
        return record.value

    def __setitem__(self, key: str, value: bytes) -> None:
        self.put(key, value)

    def __delitem__(self, key: str) -> None:
        if not self.delete(key):
            raise KeyError(key)

    def __contains__(self, key: str) -> bool:
        return self._nodes.ask(_Request("HEAD", _path(key))).found()

    __iter__ = None  # Otherwise Python would ask for the keys 0, 1, 2 and so on. Use keys().

    def get(self, key: str, default: Optional[bytes] = None) -> Optional[bytes]:
        """Returns the value of a key, or default if it has none."""
        record = self.read(key)
        return default if record is None else record.value

    def read(self, key: str) -> Optional[Record]:
        """Returns the value of a key together with its version and more, or None if it has none."""
        return self._nodes.ask(_Request("GET", _path(key))).record(key)

    def put(self, key: str, value: bytes, *, ttl: Union[float, Literal["keep"], None] = None,
            version: Optional[int] = None, absent: bool = False, wait: float = 0,
            media_type: str = "") -> int:
        """Sets the value of a key, and returns its version. After ttl the value is deleted.

        With ttl="keep", it is deleted when the value before it would have been.

        Two conditions are possible: the key has this version, or it is absent. The node waits up to `wait`
        seconds until the key is absent.
        """
        if not isinstance(value, (bytes, bytearray, memoryview)):
            raise TypeError(f"the value is of type {type(value).__name__}: encode it as bytes")
        headers = _condition(version, absent)
        if ttl is not None:
            headers["DHT-TTL"] = ttl if ttl == "keep" else f"{ttl:f}"
        if media_type:
            headers["Content-Type"] = media_type
        # POST does the same as PUT here, but proxies do not send it a second time.
        return self._nodes.ask(_Request("POST", _path(key), headers, bytes(value), wait=wait)).version()

    def add(self, key: str, by: int = 1, *, min: Optional[int] = None, max: Optional[int] = None,
            ttl: Optional[float] = None) -> int:
        """Adds to the number that a key has, and returns the sum. A key without a value counts as 0.

        If the sum would be beyond a limit, you get ConditionFailed, and nothing changes. ttl counts only if
        the key has no value yet.
        """
        numbers = {"add": by, "min": min, "max": max, "ttl": None if ttl is None else f"{ttl:f}"}
        query = urlencode({name: number for name, number in numbers.items() if number is not None})
        return int(self._nodes.ask(_Request("POST", f"{_path(key)}?{query}")).body)

    def delete(self, key: str, *, version: Optional[int] = None) -> bool:
        """Deletes a key, if it has this version, and returns whether it had a value."""
        # A batch of one line is a POST. Proxies may send a DELETE twice, and undo another client's write.
        line = _line(Op("delete", key, version=version))
        try:
            headers = {"Content-Type": "application/x-ndjson"}
            return self._nodes.ask(_Request("POST", "/db", headers, line, deletes=_path(key))).found()
        except TableError as error:
            if error.status // 100 != 3 and error.status not in (403, 404, 405):
                raise
        # The node has no batches, or a proxy passes on only the paths of keys.
        return self._nodes.ask(_Request("DELETE", _path(key), _condition(version))).found()

    def renew(self, key: str, ttl: float, *, version: Optional[int] = None, timeout: float = 0) -> None:
        """Gives the value of a key a new time to live. The key must have a value, and this version of it.

        With timeout, this request is tried for another time than the others of the Table.
        """
        headers = {"If-Match": "*", **_condition(version), "DHT-TTL": f"{ttl:f}"}
        self._nodes.ask(_Request("PATCH", _path(key), headers, idempotent=version is not None), timeout)

    def wait(self, key: str, seen: Optional[Record] = None, *,
             timeout: Optional[float] = None) -> Optional[Record]:
        """Waits until a key is not as you have seen it, and returns what it holds then.

        None stands for a key without a value. If nothing changes before the timeout, you get seen again.
        """
        until = None if timeout is None else time.monotonic() + timeout
        headers = {} if seen is None else {"If-None-Match": f'"{seen.version}"'}
        while True:
            begun = time.monotonic()
            now = seen
            try:
                answer = self._nodes.ask(_Request("GET", _path(key), headers, wait=_seconds_until(until)))
                if answer.status != http.client.NOT_MODIFIED:
                    now = answer.record(key)
            except TableError as error:
                if error.status != http.client.GATEWAY_TIMEOUT:  # A proxy may have less patience.
                    raise
            # The value tells, too, because a proxy may have removed the versions.
            if (now and now[:3]) != (seen and seen[:3]) or _seconds_until(until) == 0:
                return now
            _pause_since(begun)

    def in_one_cluster(self) -> Table:
        """Returns a Table for requests that must all be carried out in the same cluster, as for a lock."""
        table = copy.copy(self)
        table._nodes = self._nodes.in_one_cluster()
        return table

    def lock(self, key: str, *, ttl: float = 30, wait: Optional[float] = None) -> Lock:
        """Returns a lock for a `with` block, which begins when this client has the lock.

        If that takes longer than `wait`, you get ConditionFailed. None means for ever. If this process dies,
        the lock ends after ttl.
        """
        return Lock(self, key, ttl, wait)

    # Many keys

    def keys(self, prefix: str = "", *, after: str = "", delimiter: str = "",
             limit: Optional[int] = None) -> Iterator[str]:
        """Yields the keys that begin with prefix, in the order of their bytes.

        For pages, give a limit, and the last key of one page as `after` for the next. Keys with the delimiter
        behind the prefix come as one text that ends with it, as directories do.
        """
        for line in self._list(limit, prefix=prefix, after=after, delimiter=delimiter):
            yield _text(line, "prefix" if "prefix" in line or "prefix64" in line else "key")

    def records(self, prefix: str = "", *, after: str = "", limit: Optional[int] = None) -> Iterator[Record]:
        """Yields the same keys together with what they hold."""
        return map(_record, self._list(limit, prefix=prefix, after=after, values="true"))

    def count(self, prefix: str = "") -> int:
        """Returns how many keys begin with prefix. The nodes count them, and send no keys."""
        path = "/db?" + _query(prefix=prefix, count="true")
        return int(self._nodes.ask(_Request("GET", path, {"Accept": "application/x-ndjson"})).body)

    def _list(self, limit: Optional[int], **query: str) -> Iterator[dict[str, Any]]:
        def lines() -> Iterator[dict[str, Any]]:
            path = "/db?" + _query(limit=str(min(limit or 1000, 1000)), **query)
            while path:
                page = self._nodes.ask(_Request("GET", path, {"Accept": "application/x-ndjson"}))
                yield from map(json.loads, page.body.splitlines())
                _, more, following = page.headers.get("Link", "").partition(">")[0].partition("?")
                path = more and "/db?" + following
        return itertools.islice(lines(), limit)

    def batch(self, operations: Iterable[Op]) -> list[Result]:
        """Carries out many operations with few requests, and returns their results in order.

        The result is what put, delete or read would return, or the error that it would raise. Some operations
        may fail while others do not. Operations of one key take effect in their order.
        """
        results: list[Result] = []
        part: dict[str, Op] = {}
        size = 0
        unclear: set[str] = set()
        for operation in operations:
            if operation.key in part or len(part) == 1000 or size > 512 << 10:
                results += self._batch(part, unclear)
                part, size = {}, 0
            part[operation.key] = operation
            size += len(operation.value)
        return results + self._batch(part, unclear)

    def _batch(self, operations: Mapping[str, Op], unclear: set[str]) -> list[Result]:
        """Carries out operations of different keys. Those that surely had no effect are sent again.

        unclear has the keys with an Unknown write, which may still take effect. So no other may follow it.
        """
        results: dict[str, Result] = dict.fromkeys(operations, _NOT_TRIED)  # in their order
        rest = [operation for operation in operations.values() if operation.key not in unclear]
        until = time.monotonic() + self._nodes.timeout
        while rest:
            body = b"".join(map(_line, rest))
            headers = {"Content-Type": "application/x-ndjson"}
            batch = self._nodes.ask(_Request("POST", "/db", headers, body, stream=True))
            again = []
            no_answer: dict[str, Any] = {"status": 0, "detail": "no response"}
            with contextlib.closing(batch.lines()) as lines:
                for operation in rest:
                    line = next(lines, no_answer)
                    if "ended" in line:
                        no_answer = line  # Neither this operation nor those behind it were tried.
                    answer = batch._replace(status=line["status"], body=line.get("detail", "").encode())
                    request = _Request(operation.op, _path(operation.key))
                    if answer.is_success():
                        results[operation.key] = _result(operation, line)
                    elif answer.allows_another(request) and time.monotonic() < until:
                        again.append(operation)
                    else:
                        error = results[operation.key] = answer.error(request)
                        if isinstance(error, Unknown):
                            unclear.add(operation.key)
            rest = again
            if rest:
                self._nodes.leave(batch.node)
        return list(results.values())

    def follow(self, prefix: str = "") -> Iterator[dict[str, bytes]]:
        """Yields all keys that begin with prefix, with their values: first at once, then after each change.

        It is the same dict each time, so do not change it, and copy it if you want to keep it.
        """
        view = _View()
        while True:
            path = "/db?" + _query(watch="true", prefix=prefix, since=view.resume())
            feed = self._nodes.ask(_Request("GET", path, {"Accept": "application/x-ndjson"}, stream=True))
            with contextlib.closing(feed.lines()) as events:
                for event in events:
                    if event is _TOO_LONG:
                        raise TableError(f"watch at {feed.node}: {event['detail']}")
                    if view.take(event):
                        yield view.values
            self._nodes.leave(feed.node)


class Lock:
    """A lock that this client has during a `with` block. It is renewed all the while.

    If this process stands still for longer than ttl, another client gets the lock. So send the token along
    with what you do under the lock, and let the receiver refuse a token lower than one that it has seen.
    """

    def __init__(self, table: Table, key: str, ttl: float, wait: Optional[float]) -> None:
        self.token = 0
        self._all, self._key, self._ttl, self._wait = table, key, ttl, wait
        self._until = 0.0  # Before this moment, no other client gets the lock.
        self._left = threading.Event()  # the block has ended
        self._keeper: Optional[threading.Thread] = None  # renews the lock

    @property
    def held(self) -> bool:
        """Whether it is sure that no other client has the lock."""
        return not self._left.is_set() and time.monotonic() < self._until

    def __enter__(self) -> Lock:
        if self._keeper is not None:
            self._keeper.join()  # Otherwise the last renewal for an earlier block could count for this one.
        self._left, self._until = threading.Event(), 0.0
        self._table = self._all.in_one_cluster()  # Another client may have the lock in another one.
        # No other client writes this value. So if an answer gets lost, the value shows whose lock it is.
        owner = f"{socket.gethostname()} {os.getpid()} {os.urandom(8).hex()}".encode()
        until = None if self._wait is None else time.monotonic() + self._wait
        while not self.held:
            begun = time.monotonic()
            wait = _seconds_until(until)
            try:
                self.token = self._table.put(self._key, owner, ttl=self._ttl, absent=True, wait=wait)
                if not self.token:
                    raise Unknown(f"{self._key}: a proxy removes the ETag, which a lock needs as its token")
                if time.monotonic() < begun + self._ttl / 4:
                    self._until = begun + self._ttl
                else:  # The node may have waited, or not. So the lock may be nearly over.
                    self._renew(self._ttl)
            except ConditionFailed:
                if wait == 0:
                    raise
                _pause_since(begun)
            except Unknown:
                found = self._table.read(self._key)
                if found is not None and found.value == owner:
                    if not found.version:
                        raise
                    self.token = found.version
                    self._renew(self._ttl)
        self._keeper = threading.Thread(target=self._keep, name=f"lock {self._key}", daemon=True)
        self._keeper.start()
        return self

    def __exit__(self, kind: Optional[type[BaseException]], error: Optional[BaseException],
                 trace: Optional[types.TracebackType]) -> None:
        lost = not self.held
        self._left.set()
        try:
            self._table.delete(self._key, version=self.token)
        except ConditionFailed:
            lost = True
        except TableError:
            pass  # The lock ends by itself.
        if lost and kind is None:
            raise LockLost(f"{self._key}: another client may have held the lock before the block ended")

    def _renew(self, timeout: float) -> None:
        """Makes the lock last for another ttl, or notes that it is lost."""
        begun = time.monotonic()
        try:
            self._table.renew(self._key, self._ttl, version=self.token, timeout=timeout)
            self._until = begun + self._ttl
        except ConditionFailed:
            self._until = 0

    def _keep(self) -> None:
        """Renews the lock until the block ends or the lock is lost."""
        pause = self._ttl / 3
        while self.held and not self._left.wait(pause):
            pause = self._ttl / 20
            with contextlib.suppress(TableError):  # There may be time for another attempt.
                self._renew(self._until - time.monotonic())
                pause = self._ttl / 3


class _View:
    """All keys with a prefix, as the events of feeds tell them. docs/guides/watch.md has the rules."""

    def __init__(self) -> None:
        self.values: dict[str, bytes] = {}
        self._partitions: dict[str, int] = {}  # of the keys
        self._doubtful: set[str] = set()  # keys that are gone if the feed does not name them before "synced"
        self._is_true = False  # no key is doubtful or missing
        self._is_new = True  # something has changed since the last time that it was shown
        self._id = ""  # where the next feed goes on

    def resume(self) -> str:
        """Returns where the next feed goes on. Without a place, it begins with all keys.

        With a place, it tells all changes since then. So keys that the last feed had not sent again are no
        longer doubtful.
        """
        self._doubtful = set() if self._id else set(self.values)
        return self._id

    def take(self, event: Mapping[str, Any]) -> bool:
        """Takes an event, and reports whether there is something new to show."""
        kind = event.get("event")
        if kind == "put":
            record = _record(event)
            self._is_new = self._is_new or self.values.get(record.key) != record.value
            self.values[record.key] = record.value
            self._partitions[record.key] = event["partition"]
            self._doubtful.discard(record.key)
        elif kind == "delete":
            self._remove(_text(event, "key"))
        elif kind == "reset":
            of = event.get("partition")
            self._doubtful.update(key for key in self.values if of in (None, self._partitions[key]))
            self._is_true = False
        elif kind == "synced":
            for key in self._doubtful:
                self._remove(key)
            self._doubtful.clear()
            self._is_true, self._id = True, event["id"]
        show = self._is_true and self._is_new
        self._is_new = self._is_new and not show
        return show

    def _remove(self, key: str) -> None:
        self._is_new = self.values.pop(key, None) is not None or self._is_new
        self._partitions.pop(key, None)


class _Request(NamedTuple):
    method: str  # of HTTP, or the operation of a batch
    path: str
    headers: Mapping[str, str] = {}
    body: Optional[bytes] = None
    wait: float = 0  # how long the node may wait before it answers
    idempotent: bool = False  # Sent twice, this write has the same effect as once.
    stream: bool = False  # The caller reads the answer line by line.
    deletes: str = ""  # path of the key, for a batch of one delete

    def is_read(self) -> bool:
        return self.method in ("GET", "HEAD", "get")

    def may_repeat(self) -> bool:
        """Reports whether it may be sent again although it may have taken effect."""
        return self.is_read() or self.idempotent


class _Answer(NamedTuple):
    node: str
    status: int  # 0: none came
    body: bytes = b""  # or the reason why none came
    headers: email.message.Message = email.message.Message()
    stream: Optional[http.client.HTTPResponse] = None
    sent: bool = True  # The request may have got to the node.
    repeated: bool = False  # So may an earlier attempt.

    def is_success(self) -> bool:
        return self.status // 100 == 2 or self.status == http.client.NOT_MODIFIED

    def is_refusal(self) -> bool:
        return 300 <= self.status < 500 and self.status != _ELSEWHERE

    def had_no_effect(self) -> bool:
        not_now = self.status in (_ELSEWHERE, http.client.SERVICE_UNAVAILABLE)
        return not self.sent or self.is_refusal() or not_now

    def allows_another(self, request: _Request) -> bool:
        """Reports whether the request may be sent again after this answer, which is no success."""
        return not self.is_refusal() and (self.had_no_effect() or request.may_repeat())

    def error(self, request: _Request) -> TableError:
        reason = self.body.decode(errors="replace").strip()[:500]  # A proxy may have sent a page.
        if re.fullmatch(r"-?\d+", reason):  # the answer to an add
            reason = f"the sum would pass its limit, so the counter stays {reason}"
        name = f"delete {request.deletes}" if request.deletes else f"{request.method} {request.path}"
        text = f"{name[:200]} at {self.node}: {reason}"
        if self.status:
            text += f" (status {self.status})"
        condition_failed = self.status == http.client.PRECONDITION_FAILED
        if condition_failed and (not self.repeated or request.may_repeat()):
            return ConditionFailed(text, self.status)
        if condition_failed or not self.had_no_effect() and not request.is_read():
            text += ": it may have taken effect, so read the key before you retry"
            return Unknown(text, self.status)
        return TableError(text, self.status)

    def cluster(self) -> str:
        """Returns the ID of the cluster, or "*" if the node or a proxy does not tell it."""
        return str(self.headers.get("DHT-Cluster", "*"))

    def found(self) -> bool:
        return bool(self.headers.get("DHT-Found") != "false")

    def is_of_node(self) -> bool:
        """Reports whether this came from a node, and not from a proxy that wants the user to log in."""
        kind = self.headers.get_content_type()
        is_busy = kind == "text/plain" and "Retry-After" in self.headers
        return is_busy or kind == "application/x-ndjson" or "DHT-Served-By" in self.headers

    def version(self) -> int:
        # Proxies that compress put something around the number, or remove it. No value has the version 0.
        tag = re.search(r"\d+", self.headers.get("ETag", ""))
        return int(tag[0]) if tag else 0

    def record(self, key: str) -> Optional[Record]:
        if not self.found():
            return None
        ttl = self.headers.get("DHT-TTL")
        return Record(key, self.body, self.version(), int(ttl) if ttl else None, self.headers["Content-Type"])

    def only_line(self) -> _Answer:
        """Returns the answer to the line of a batch that has only one."""
        try:
            line = json.loads(self.body)
            if line.get("found") is False:
                self.headers["DHT-Found"] = "false"
                return self
            return self._replace(status=line["status"], body=line.get("detail", "").encode())
        except (ValueError, KeyError, AttributeError):
            return _Answer(self.node, 0, b"the response is from a proxy, not from a node")

    def lines(self) -> Generator[dict[str, Any], None, None]:
        """Yields the lines of a stream until it ends or breaks."""
        assert self.stream is not None
        with self.stream, contextlib.suppress(OSError, http.client.HTTPException):
            while (line := _read(self.stream.readline, b"\n")) is not None:
                if not line.endswith(b"\n"):  # It is incomplete.
                    return
                yield json.loads(line)
            yield _TOO_LONG


class _Nodes:
    """The nodes of a cluster. One is asked until it fails, then the next one.

    Each request names the cluster. A node that has left this cluster answers 421 and does nothing. Otherwise
    it would carry the request out alone, and the cluster would never know.
    """

    def __init__(self, addresses: Iterable[str], token: str, ca: str, timeout: float) -> None:
        usual = "https://" if ca else "http://"
        urls = [address if "://" in address else usual + _complete(address) for address in addresses]
        tls: Optional[ssl.SSLContext] = None
        if any(url.startswith("https://") for url in urls):  # Then no node gets the token without TLS.
            tls = ssl.create_default_context(cafile=ca or None)
            if _setting("DHT_CERT"):
                tls.load_cert_chain(_setting("DHT_CERT"), _setting("DHT_KEY") or None)
        self.timeout = timeout
        self._addresses = list(dict.fromkeys(url.partition("://")[2].rstrip("/") for url in urls))
        self._token = token
        self._connections = _Connections(tls)
        self._turn = 0  # index of the node that is asked
        self._reached = False  # A node has answered.
        # The ID of the cluster. An answer to "*" tells it. But the first one of several nodes may have left.
        self._cluster = "" if len(self._addresses) > 1 else "*"
        self._may_move = True  # If all nodes are in another cluster, requests go there.

    def in_one_cluster(self) -> _Nodes:
        """Returns the same nodes for requests that must all be carried out in the same cluster."""
        nodes = copy.copy(self)
        nodes._may_move = False
        return nodes

    def ask(self, request: _Request, timeout: float = 0) -> _Answer:
        """Sends a request to one node after another until one of them has carried it out or refused it."""
        timeout = timeout or self.timeout
        until = time.monotonic() + timeout + request.wait
        # If a node hangs, there must be time for the others.
        patience = request.wait + (timeout / 4 if request.may_repeat() else timeout)
        repeated = False
        elsewhere: dict[str, str] = {}  # nodes that are in other clusters
        for attempts in itertools.count(1):
            answer = None if self._cluster else self._find_cluster()
            if answer is None or request.is_read():  # Any node may have the value, also if none is ready.
                node = self._addresses[self._turn]
                answer = self._attempt(node, request, max(0.1, min(patience, until - time.monotonic())))
            answer = answer._replace(repeated=repeated)
            repeated = repeated or answer.sent
            self._reached = self._reached or answer.sent or answer.status > 0
            if answer.is_success():
                if self._cluster == "*":
                    self._cluster = answer.cluster()
                return answer
            if answer.status == _ELSEWHERE:
                elsewhere[answer.node] = answer.cluster()
                self._follow(elsewhere)
            if answer.is_refusal():
                raise answer.error(request)
            asked_all = attempts % len(self._addresses) == 0
            are_wrong = asked_all and not self._reached  # the addresses
            is_last = are_wrong or time.monotonic() > until or not answer.allows_another(request)
            self.leave(answer.node, pause=asked_all and not is_last)
            if is_last:
                raise answer.error(request)
        raise AssertionError("the loop has no end")

    def leave(self, node: str, pause: bool = True) -> None:
        """Makes the next request go to the next node, unless another thread has done so."""
        if self._addresses[self._turn] == node:
            self._turn = (self._turn + 1) % len(self._addresses)
        if pause:
            time.sleep(random.uniform(0.1, 0.3))  # Clients that lose a node together come back one by one.

    def _find_cluster(self) -> Optional[_Answer]:
        """Learns the cluster from a node that is ready. If none is, the answer of one says why.

        A node that has left its cluster is not ready.
        """
        clusters = set()
        for _ in self._addresses:
            answer = self._attempt(self._addresses[self._turn], _Request("GET", "/readyz"), 1)
            if answer.is_success() or answer.is_refusal():  # A proxy may refuse this path.
                self._cluster = answer.cluster()
                return None
            clusters.add(answer.cluster() if answer.status else "")
            self.leave(answer.node, pause=False)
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

    def _attempt(self, node: str, request: _Request, patience: float) -> _Answer:
        """Sends a request to one node."""
        headers = {**request.headers, "Prefer": "handling=lenient"}  # A missing key is no error.
        if request.wait:
            headers["Prefer"] += f", wait={math.ceil(min(request.wait, 3600))}"
        if self._cluster:
            headers["DHT-Cluster"] = self._cluster
        if self._token:
            headers["Authorization"] = "Bearer " + self._token
        if request.stream:
            headers["Connection"] = "close"  # so the connection ends together with the answer
        host, slash, folder = node.partition("/")  # A proxy may have the nodes in a folder.
        try:
            connection = self._connections.take(host, min(patience, 5))
        except OSError as error:
            return _Answer(node, 0, f"cannot connect: {error}".encode(), sent=False)
        plug = connection.sock
        plug.settimeout(min(patience, 24 * 3600))  # A socket takes 24 days at most.
        try:
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                # If the node refuses a large value before it has all of it, its answer is there.
                connection.request(request.method, slash + folder + request.path, request.body, headers)
            response = connection.getresponse()
            answer = _Answer(node, response.status, headers=response.headers)
            # Some proxies answer 503 if a node breaks the connection, which may be after a write.
            is_clear = answer.is_success() or answer.status == http.client.SERVICE_UNAVAILABLE
            if is_clear and not answer.is_of_node() and request.path != "/readyz":
                connection.close()
                return _Answer(node, 0, b"the response is from a proxy, not from a node")
            if request.stream and answer.is_success():
                plug.settimeout(_SILENCE)
                return answer._replace(stream=response)
            body = _read(response.read)
            if body is None:
                connection.close()
                return _Answer(node, 0, _TOO_LONG["detail"].encode())
            if response.length:  # read(size) does not report this itself.
                raise http.client.IncompleteRead(b"", response.length)
            answer = answer._replace(body=body)
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return _Answer(node, 0, f"no response: {error!r}".encode())
        if connection.sock is not None:  # The node keeps it open.
            self._connections.idle[os.getpid(), host].append(connection)
        return answer.only_line() if request.deletes and answer.is_success() else answer


class _Connections:
    """Connections to nodes that can be used again."""

    def __init__(self, tls: Optional[ssl.SSLContext]) -> None:
        self._tls = tls
        self.idle: dict[tuple[int, str], list[http.client.HTTPConnection]] = {}  # by process and host:port

    def __del__(self) -> None:
        for connection in itertools.chain.from_iterable(self.idle.values()):
            connection.close()

    def take(self, host: str, patience: float) -> http.client.HTTPConnection:
        """Returns an idle connection, or a new one."""
        idle = self.idle.setdefault((os.getpid(), host), [])
        with contextlib.suppress(IndexError):  # when none is left
            while True:
                connection = idle.pop()
                if _is_open(connection.sock):
                    return connection
                connection.close()
        if self._tls is None:
            connection = http.client.HTTPConnection(host, timeout=patience)
        else:
            connection = http.client.HTTPSConnection(host, timeout=patience, context=self._tls)
        connection.connect()
        return connection


_ELSEWHERE = http.HTTPStatus.MISDIRECTED_REQUEST  # The node is in another cluster, and has done nothing.
_LONGEST_WAIT = 50  # seconds; many proxies end a request after 60
_SILENCE = 45  # seconds that a feed may be silent; a node sends a line every 15
_MAX_BYTES = 193 << 20  # of a line or a whole body; no node sends more
_TOO_LONG: dict[str, Any] = {  # takes the place of such a line, and of all after it
    "status": 0, "ended": True, "detail": f"the response is longer than the limit of {_MAX_BYTES >> 20} MiB",
}


def _read(read: Callable[[int], bytes], end: Optional[bytes] = None) -> Optional[bytes]:
    """Reads chunks until there are no more, or one has this end. Returns None beyond _MAX_BYTES."""
    chunks, size = [], 0
    while chunk := read(1 << 20):
        chunks.append(chunk)
        size += len(chunk)
        if size > _MAX_BYTES:
            return None
        if end and chunk.endswith(end):
            break
    return b"".join(chunks)


def _trimmed(text: str) -> str:
    """Returns a setting without what a saved file leaves around it: a byte-order mark, CR, white space."""
    return text.strip("\ufeff \t\r\n")


def _setting(name: str) -> str:
    return _trimmed(os.environ.get(name, ""))


def _complete(address: str) -> str:
    """Returns host:port for an address that may have only one of them."""
    if ":" in address:
        return address
    return f"localhost:{address}" if address.isdecimal() else f"{address}:9876"


def _is_open(plug: socket.socket) -> bool:
    """Reports whether the node has not closed an idle connection."""
    plug.settimeout(0)
    try:
        plug.recv(1)
    except (BlockingIOError, ssl.SSLWantReadError):
        return True
    except OSError:
        pass
    return False


def _seconds_until(moment: Optional[float]) -> int:
    """Returns how long one request may wait. None is a moment that never comes."""
    left = _LONGEST_WAIT if moment is None else min(_LONGEST_WAIT, moment - time.monotonic())
    return max(0, math.ceil(left))


def _pause_since(begun: float) -> None:
    """Keeps a loop from spinning if a proxy answers at once instead of letting the request wait."""
    time.sleep(max(0, begun + 0.2 - time.monotonic()))


def _path(key: str) -> str:
    # Some proxies refuse %2F. But without it, a path is shortened if a part is empty, "." or "..".
    safe = "" if re.search(r"(^|/)(\.{0,2}/|\.{1,2}$)", key) else "/"
    return "/db/" + quote(key, safe=safe, errors="surrogateescape")


def _query(**parameters: str) -> str:
    return urlencode({name: text for name, text in parameters.items() if text}, errors="surrogateescape")


def _condition(version: Optional[int], absent: bool = False) -> dict[str, str]:
    headers = {} if version is None else {"If-Match": f'"{version}"'}
    return {**headers, "If-None-Match": "*"} if absent else headers


def _text(line: Mapping[str, Any], name: str) -> str:
    """Returns a text from a line of JSON. What is not UTF-8 is in base64 there."""
    if name in line:
        return str(line[name])
    return base64.b64decode(line[name + "64"]).decode(errors="surrogateescape")


def _record(line: Mapping[str, Any]) -> Record:
    value = line["value"].encode() if "value" in line else base64.b64decode(line["value64"])
    record = Record(_text(line, "key"), value, int(line["etag"]), line.get("ttl"))
    return record._replace(media_type=line["type"]) if "type" in line else record


def _line(operation: Op) -> bytes:
    """Returns the line of a batch for an operation."""
    key = operation.key.encode(errors="surrogateescape")
    line: dict[str, Any] = {"op": operation.op, "key64": base64.b64encode(key).decode()}
    if operation.op == "put":
        line["value64"] = base64.b64encode(operation.value).decode()
    if operation.ttl is not None:
        line["ttl"] = math.ceil(operation.ttl) or -1  # 0 would never expire. -1 is refused.
    if operation.media_type:
        line["type"] = operation.media_type
    for name, condition in _condition(operation.version, operation.absent).items():
        line[name.lower()] = condition
    return json.dumps(line).encode() + b"\n"


def _result(operation: Op, line: Mapping[str, Any]) -> Result:
    """Returns the result of an operation that a batch has carried out."""
    found = line.get("found", True)
    if operation.op == "get":
        return _record({**line, "key": operation.key}) if found else None
    return int(line["etag"]) if operation.op == "put" else bool(found)
