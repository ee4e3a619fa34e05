"""The limits on the concurrent requests of an AsyncTable, each of which takes a connection."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from ._arguments import _path
from ._queue import _Queue, _TaskWaiter
from ._request import _ATOMIC, _Request
from ._waiting import _T, _Call

_MAX_REQUESTS = 64  # that an AsyncTable sends at once
_MAX_REQUESTS_PER_KEY = 48  # The rest is left for other keys.
_MAX_ORPHANS = 64  # With more, a cancelled call's connection is kept only while it holds its slot.
_ORPHAN_TIMEOUT = 2  # seconds for the response to a cancelled call


def _limits(request: _Request) -> dict[str, int]:
    """Returns the limits on concurrent requests that one counts towards, in an order without deadlocks.

    It queues for its keys first, so that the backlog of a hot key holds up no call on another one.
    """
    if request.lane() != "ordinary":
        return {}
    if request.path != _ATOMIC:
        return {request.key_path(): _MAX_REQUESTS_PER_KEY, "all": _MAX_REQUESTS}
    paths = sorted(_path(operation.key) for operation in request.operations)
    return {**dict.fromkeys(paths, _MAX_REQUESTS_PER_KEY), "all": _MAX_REQUESTS}


class _Slots:
    """The calls of one table on one event loop.

    Each limit is a semaphore that exists only while it is held. An asyncio.Semaphore for each call would
    cost too much.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop  # Looking it up is a system call before Python 3.12.
        self.calls = 0  # queued or running
        self.orphans: set[asyncio.Future[Any]] = set()  # dials and responses whose calls were cancelled
        self._holders: dict[str, int] = {}  # by the name of the limit
        self._queues: dict[str, _Queue] = {}
        self._held: dict[object, list[str]] = {}  # by task

    async def run(self, request: _Request, send: Callable[..., _Call[_T]], *arguments: object) -> _T:
        task = asyncio.current_task(self._loop)
        held = self._held[task] = []
        places = {}  # waiters by queue
        self.calls += 1
        try:
            for name, limit in _limits(request).items():
                holders = self._holders.get(name, 0)
                if holders < limit:
                    self._holders[name] = holders + 1
                    held.append(name)
                    continue

                queue = self._queues[name] = self._queues.get(name) or _Queue()
                waiter = _TaskWaiter(self._loop, request.written_paths())
                queue.add(waiter)
                places[queue] = waiter
                try:
                    await waiter.woken
                finally:
                    if waiter.is_served():  # The slot may arrive together with a cancellation.
                        held.append(name)
            return await send(*arguments)
        except asyncio.CancelledError:
            for queue, waiter in places.items():
                queue.give_up(waiter)
            raise
        finally:
            self.release(task)
            self.calls -= 1
            if self.orphans and not self.calls:
                self.cancel_orphans()

    def release(self, task: object) -> None:
        for name in self._held.pop(task, ()):
            queue = self._queues.get(name)
            if queue and queue.waiters:
                queue.pop().serve()
            elif self._holders[name] > 1:
                self._holders[name] -= 1
            else:
                del self._holders[name]
                self._queues.pop(name, None)

    def adopt(self, orphan: asyncio.Future[Any], timeout: float) -> None:
        """Lets a cancelled call's work continue until the timeout, or until no call is left to benefit."""
        timer = self._loop.call_later(timeout, orphan.cancel)
        self.orphans.add(orphan)
        orphan.add_done_callback(self.orphans.discard)
        orphan.add_done_callback(lambda _: timer.cancel())

    def pass_to(self, orphan: asyncio.Future[Any], seconds: float) -> None:
        """Keeps the current task's slots occupied until the orphan ends, but at most for these seconds."""
        self._held[orphan] = self._held.pop(asyncio.current_task(self._loop), [])
        orphan.add_done_callback(self.release)
        self._loop.call_later(seconds, self.release, orphan)

    def cancel_orphans(self) -> None:
        if not self._loop.is_closed():
            for orphan in self.orphans:
                orphan.cancel()
