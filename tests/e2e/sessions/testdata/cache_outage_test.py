"""Tests that each call of dht.django.Cache fails while the cluster of DHT_ADDR has no quorum."""
from concurrent.futures import ThreadPoolExecutor, as_completed
from typing import Any

import dht
import guide
from asgiref.sync import async_to_sync
from django.conf import settings
from django.core.cache import cache

settings.configure(CACHES=guide.CACHES, DHT={"OPTIONS": {"timeout": 2}})

CALLS: dict[str, list[Any]] = {
    "get": ["k"], "has_key": ["k"], "get_many": [["k", "l"]], "get_or_set": ["k", 1],
    "set": ["k", 1], "add": ["k", 1], "set_many": [{"k": 1, "l": 2}], "touch": ["k"], "incr": ["k"],
    "delete": ["k"], "delete_many": [["k", "l"]], "clear": [],
}


def expect_failure(name: str, is_async: bool) -> None:
    method = async_to_sync(getattr(cache, "a" + name)) if is_async else getattr(cache, name)
    try:
        result = method(*CALLS[name])
    except dht.TableError:
        return
    raise AssertionError(f"{name} (async: {is_async}) returned {result!r}, want a TableError")


# A call that ignored the setting, and took a Table's default timeout, would miss this deadline.
with ThreadPoolExecutor(2 * len(CALLS)) as pool:
    calls = [pool.submit(expect_failure, name, is_async) for name in CALLS for is_async in (False, True)]
    for call in as_completed(calls, timeout=30):
        call.result()
