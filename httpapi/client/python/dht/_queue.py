"""The queues in which calls wait for a request slot, a connection or a contended key."""

from __future__ import annotations

import _thread
import abc
import asyncio
import contextlib
import math
import threading
import time
from collections import OrderedDict
from collections.abc import Collection, Iterator
from typing import TYPE_CHECKING, Optional

if TYPE_CHECKING:
    from ._network import _Connection

_HUNG_AFTER = 0.25  # seconds after which other calls stop waiting for a dial, a response or an update


class _Waiter(abc.ABC):
    """A call's place in a queue."""

    served_at = math.inf
    connection: Optional[_Connection] = None  # set if a pool has served it with a connection
    keeps_turn = False  # Its work has outlived the call, so the turn lasts until _Turns.end.

    def __init__(self, writes: Collection[str] = ()) -> None:
        self.writes = writes  # paths of the keys on which the call must not overtake an earlier write
        self.arrived_at = time.monotonic()

    def is_served(self) -> bool:
        return self.served_at < math.inf

    def serve(self) -> None:
        self.served_at = time.monotonic()
        self.wake()

    @abc.abstractmethod
    def wake(self) -> None:
        """Ends the current sleep, or else the next one."""

    @abc.abstractmethod
    async def sleep(self, seconds: float) -> None: ...


class _ThreadWaiter(_Waiter):
    def __init__(self) -> None:
        super().__init__()  # Concurrent threads have no call order to preserve.
        self._asleep = threading.Lock()
        self._asleep.acquire()

    def wake(self) -> None:
        if self._asleep.locked():
            self._asleep.release()

    async def sleep(self, seconds: float) -> None:
        self._asleep.acquire(timeout=min(seconds, threading.TIMEOUT_MAX))


class _TaskWaiter(_Waiter):
    def __init__(self, loop: asyncio.AbstractEventLoop, writes: Collection[str]) -> None:
        super().__init__(writes)
        self._loop = loop
        self.woken: asyncio.Future[None] = self._loop.create_future()

    def wake(self) -> None:
        if not self.woken.done() and not self._loop.is_closed():
            self.woken.set_result(None)

    async def sleep(self, seconds: float) -> None:
        timer = self._loop.call_later(seconds, self.wake)
        try:
            await self.woken
        finally:
            timer.cancel()
        self.woken = self._loop.create_future()


class _Queue:
    """A queue that is first in, first out, but serves the newest call first while calls are timing out.

    Otherwise an overloaded client would start every call just before its deadline, and complete none.
    There are two exceptions. A call that has waited twice as long as the calls that time out evidently has
    a longer deadline, and goes first. And a write never overtakes an earlier write of the same key.
    """

    def __init__(self) -> None:
        self.waiters: OrderedDict[_Waiter, None] = OrderedDict()
        self._writers: dict[str, OrderedDict[_Waiter, None]] = {}  # by the path of a key
        self._patient_after = 0.0  # seconds of waiting; twice the longest recent wait that timed out
        self._overloaded_until = -math.inf

    def add(self, waiter: _Waiter) -> None:
        self.waiters[waiter] = None
        for path in waiter.writes:
            self._writers.setdefault(path, OrderedDict())[waiter] = None

    def pop(self) -> _Waiter:
        waiter = next(iter(self.waiters))
        now = time.monotonic()
        if now < self._overloaded_until and now - waiter.arrived_at < self._patient_after:
            waiter = next(reversed(self.waiters))
            while earlier := self._earlier_writer(waiter):
                waiter = earlier

        self._remove(waiter)
        return waiter

    def give_up(self, waiter: _Waiter) -> None:
        """Records that a call has timed out or was cancelled, in the queue or after it was served."""
        if waiter in self.waiters:
            self._remove(waiter)

        now = time.monotonic()
        patient_after = 2 * (min(now, waiter.served_at) - waiter.arrived_at)
        if now + patient_after > self._overloaded_until:
            self._patient_after = patient_after
            self._overloaded_until = now + patient_after

    def _earlier_writer(self, waiter: _Waiter) -> Optional[_Waiter]:
        firsts = (next(iter(self._writers[path])) for path in waiter.writes)
        return next((first for first in firsts if first is not waiter), None)

    def _remove(self, waiter: _Waiter) -> None:
        del self.waiters[waiter]
        for path in waiter.writes:
            del self._writers[path][waiter]
            if not self._writers[path]:
                del self._writers[path]


class _Turns:
    """A semaphore for threads or tasks. A turn expires, so a call that hangs delays others only briefly."""

    def __init__(self, limit: int, max_duration: float = _HUNG_AFTER) -> None:
        self.limit = limit
        self.duration = _HUNG_AFTER  # of a turn, in seconds
        self._max_duration = max_duration  # When turns expire, their duration doubles up to this.
        self.queue = _Queue()
        self._holders: list[_Waiter] = []
        # Nothing runs in the background, so one of the waiters wakes up when a turn expires.
        self._timekeeper: Optional[_Waiter] = None
        # Reentrant, because a signal handler may use the table too. No greenlet yields while it holds the
        # mutex, so gevent's much slower replacement for threading.RLock is not needed.
        self._mutex: threading.RLock = getattr(_thread, "RLock")()

    def is_in_use(self) -> bool:
        return bool(self._holders or self.queue.waiters)

    @contextlib.contextmanager
    def joined(self, waiter: _Waiter) -> Iterator[None]:
        """Queues a waiter. Its place or its turn ends with the block."""
        has_finished = False
        try:
            with self._mutex:
                self.queue.add(waiter)
            yield
            has_finished = waiter.is_served()
        finally:
            with self._mutex:
                if not has_finished:
                    self.queue.give_up(waiter)
                if not waiter.keeps_turn:
                    self.end(waiter)

    def end(self, waiter: _Waiter) -> None:
        with self._mutex:
            self._holders = [holder for holder in self._holders if holder is not waiter]
            self._advance()

    async def wait(self, waiter: _Waiter, until: float) -> None:
        """Waits until the waiter is served, or until a monotonic time."""
        while not waiter.is_served():
            with self._mutex:
                self._advance()
                now = time.monotonic()
                if waiter.is_served() or now >= until:
                    return
                expiry = self._holders[0].served_at + self.duration if waiter is self._timekeeper else until
            await waiter.sleep(max(0.001, min(expiry, until) - now))

    def hand_out(self, idle: list[_Connection]) -> None:
        """Serves waiters with idle connections instead of turns."""
        with self._mutex:
            while self.queue.waiters:
                try:
                    connection = idle.pop()
                except IndexError:
                    return
                waiter = self.queue.pop()
                waiter.connection = connection
                waiter.serve()

    def _advance(self) -> None:
        expired = time.monotonic() - self.duration
        if self._holders and self._holders[0].served_at <= expired:
            self._holders = [holder for holder in self._holders if holder.served_at > expired]
            self.duration = max(self.duration, min(2 * self.duration, self._max_duration))

        waiters = self.queue.waiters
        while waiters and len(self._holders) < self.limit:
            waiter = self.queue.pop()
            waiter.serve()
            self._holders.append(waiter)

        if self._timekeeper not in waiters:
            self._timekeeper = next(reversed(waiters), None)
            if self._timekeeper:
                self._timekeeper.wake()
