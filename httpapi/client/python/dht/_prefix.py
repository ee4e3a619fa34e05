"""Deletes by prefix: short requests, each of which returns the cursor for the next."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Optional
from urllib.parse import quote

from ._arguments import _callback, _key, _query
from ._errors import TableError, Unknown
from ._nodes import _Nodes
from ._request import _FROM_PROXY, _MAY_HAVE_TAKEN_EFFECT, _Request

# A node works for a second on each request that deletes, and an attempt gets a quarter of the timeout.
_MIN_STEP_TIMEOUT = 8  # seconds


async def _delete_prefix(nodes: _Nodes, prefix: str, progress: Optional[Callable[[int], object]]) -> int:
    if not _key(prefix):
        raise ValueError("the prefix is empty, and would match every key: "
                         "to delete them all, run dht del --all")
    _callback("progress", progress)
    with nodes.call("delete_prefix", prefix=prefix) as for_call:
        return await _delete_in_steps(for_call, prefix, progress)


async def _delete_in_steps(nodes: _Nodes, prefix: str, progress: Optional[Callable[[int], object]]) -> int:
    try:
        _, cursor = await _delete_step(nodes, prefix, "")
    except TableError as error:
        if error.status == HTTPStatus.METHOD_NOT_ALLOWED:
            raise TableError("a delete by prefix needs release 0.32.0 or later on every node, and any proxy "
                             "must pass on DELETE /db", error.status, "unsupported") from None
        raise TableError(str(error).removesuffix(_MAY_HAVE_TAKEN_EFFECT), error.status, error.code) from None

    nodes = nodes.in_one_cluster()  # In another cluster, the cursor would skip keys.
    total = 0
    timeout = max(nodes.timeout, _MIN_STEP_TIMEOUT)
    until = time.monotonic() + timeout
    while cursor:
        try:
            if time.monotonic() > until:  # Each response has a new cursor, so only a count shows progress.
                text = f"the delete by prefix has made no progress for {timeout:g} s: check dht status"
                raise TableError(text, code="unavailable")
            deleted, cursor = await _delete_step(nodes, prefix, cursor)
        except TableError as error:
            reason = str(error).removesuffix(_MAY_HAVE_TAKEN_EFFECT)
            text = f"{reason}. Some keys may have been deleted. To delete the rest, call delete_prefix again"
            raise Unknown(text, error.status, error.code) from None

        if deleted:
            total += deleted
            if progress:
                progress(total)
            until = time.monotonic() + timeout
    return total


async def _delete_step(nodes: _Nodes, prefix: str, cursor: str) -> tuple[int, str]:
    """Returns the number of deleted keys and the next cursor. Without a cursor, it deletes nothing."""
    path = f"/db?{_query(prefix=prefix)}&cursor={quote(cursor)}"
    timeout = max(nodes.timeout, _MIN_STEP_TIMEOUT) if cursor else nodes.timeout
    answer = await nodes.send(_Request("DELETE", path, timeout=timeout, is_prefix_delete=True))
    with contextlib.suppress(ValueError, KeyError, TypeError):  # Other JSON must not pass for the last step.
        step = json.loads(answer.body)
        return int(step["deleted"]), step.get("cursor", "") if cursor else step["cursor"]
    raise TableError(f"DELETE /db at {answer.node}: {_FROM_PROXY.decode()}")
