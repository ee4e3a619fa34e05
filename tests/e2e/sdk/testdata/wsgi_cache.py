"""A web application that opens a cache when it is imported. See python_test.go."""

import os
from collections.abc import Callable

import dht

importer = os.getpid()
table = dht.Table()


def report(keys: set[str]) -> None:
    if os.getpid() == importer:
        table["seen-by-master"] = flags["flags/color"]


flags = table.cache("flags/", on_change=report)


def application(_: object, start_response: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    start_response("200 OK", [])
    return [flags["flags/color"]]
