"""Waiting for coroutines, and measuring how long it takes."""

from __future__ import annotations

import asyncio
import inspect
import math
import socket
import time
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar, Union, cast

_T = TypeVar("_T")
_Call = Coroutine[Any, Any, _T]

_LONG_POLL = 50  # seconds; many proxies end a request after 60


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


class _Stopwatch:
    """The monotonic clock stops while a machine sleeps, and the wall clock can be set back. This has both."""

    def __init__(self, elapsed: float = 0) -> None:
        self._monotonic = time.monotonic() - elapsed
        self._wall = time.time() - elapsed

    def elapsed(self) -> float:
        return max(time.monotonic() - self._monotonic, time.time() - self._wall)


def _seconds_until(moment: float) -> int:
    """Returns how long one long poll may wait."""
    return math.ceil(max(0, min(_LONG_POLL, moment - time.monotonic())))
