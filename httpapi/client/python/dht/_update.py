"""The optimistic read-modify-write of several keys."""

from __future__ import annotations

import inspect
import random
import time
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any, Optional, Union

from ._arguments import _checked
from ._errors import CheckFailed, _raise_if_from_signal
from ._lines import _found
from ._records import Add, Op, Records
from ._request import _lines_request

if TYPE_CHECKING:
    from ._table import AsyncTable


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
        lines = (await self._table._nodes.send(_lines_request("/db", self._gets))).lines if self._gets else []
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


def _operations(changes: Any) -> list[Union[Op, Add]]:
    """Returns the operations for what the function of an update has returned."""
    if isinstance(changes, Mapping):
        return [Op("delete", key) if new is None else Op("put", key, new) for key, new in changes.items()]
    operations = list(changes) if isinstance(changes, Iterable) else [changes]
    if not all(isinstance(operation, (Op, Add)) for operation in operations):
        raise TypeError("the function of an update returns a dict of new values, or a list of Op and Add")
    return operations
