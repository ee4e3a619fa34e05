"""The limits on the concurrent requests of an AsyncTable, each of which takes a connection."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Hashable

from ._arguments import _path
from ._request import _ATOMIC, _Request

_MAX_REQUESTS = 64  # that an AsyncTable sends at once
_MAX_REQUESTS_PER_KEY = 48  # The rest is left for other keys.


def _limits(request: _Request) -> dict[str, int]:
    """Returns the limits on concurrent requests that one counts towards, in an order without deadlocks.

    It queues for its keys first, so that the backlog of a hot key holds up no call on another one.
    """
    if request.path != _ATOMIC:
        path = request.deletes or request.path.partition("?")[0]
        return {path: _MAX_REQUESTS_PER_KEY, "all": _MAX_REQUESTS}
    paths = sorted(_path(operation.key) for operation in request.operations)
    return {**dict.fromkeys(paths, _MAX_REQUESTS_PER_KEY), "all": _MAX_REQUESTS}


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
