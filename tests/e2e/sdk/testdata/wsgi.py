"""A web application that makes its table when it is imported. See methods_test.go."""

from collections.abc import Callable

import dht

table = dht.Table()


def application(_: object, start_response: Callable[[str, list[tuple[str, str]]], object]) -> list[bytes]:
    with table.lock("lock"):
        hits = table.add("hits")
    start_response("200 OK", [])
    return [b"%d" % hits]
