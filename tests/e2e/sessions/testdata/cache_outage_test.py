"""Tests that each call of dht.django.Cache fails while the cluster of DHT_ADDR has no quorum."""
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import dht
import guide
from django.conf import settings
from django.core.cache import cache

settings.configure(CACHES=guide.CACHES, DHT={"OPTIONS": {"timeout": 2}})

CALLS: dict[str, list[Any]] = {
    "get": ["k"], "has_key": ["k"], "get_many": [["k", "l"]], "get_or_set": ["k", 1],
    "set": ["k", 1], "add": ["k", 1], "set_many": [{"k": 1, "l": 2}], "touch": ["k"], "incr": ["k"],
    "delete": ["k"], "delete_many": [["k", "l"]], "clear": [],
}


def expect_failure(method: str) -> None:
    try:
        result = getattr(cache, method)(*CALLS[method])
    except dht.TableError:
        return
    raise AssertionError(f"{method} returned {result!r}, want a TableError")


# A call that ignored the setting, and took a Table's default timeout, would miss this deadline.
with ThreadPoolExecutor(len(CALLS)) as pool:
    list(pool.map(expect_failure, CALLS, timeout=30))
