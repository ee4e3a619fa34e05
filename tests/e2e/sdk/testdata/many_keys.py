"""Stores odd keys and values under a prefix, and prints what batches and listings return for them."""
import json
import sys

import dht

KEYS = ["a", "a/b", 'q"\\', " ", "\0\n\r", "é", "日本/😀", "\x85", "\ufffd", "\ufeff", "\udcff\udc80", "k" * 999]
VALUES = [b"", b"text", b"\n\0\n", "é\ufffd\ufeff".encode(), bytes(range(256)) * 300, "я".encode() * 40_000]


def shown(record: object) -> object:
    if not isinstance(record, dht.Record):
        return record
    return [record.key, record.value.hex(), record.version > 0, record.ttl is None, record.media_type]


def main(prefix: str) -> None:
    table = dht.Table()
    keys = [prefix + key for key in KEYS]
    table.batch([dht.Op("put", key, VALUES[i % len(VALUES)], ttl=3600 if i % 2 else None,
                        media_type="text/é" if i % 3 else "") for i, key in enumerate(keys)])
    table.batch([dht.Op("put", f"{prefix}many/{i}", "v") for i in range(1100)])
    table.delete(prefix + "sum")

    print(json.dumps({
        "add": table.batch([dht.Add(prefix + "sum", -2**62)]),
        "batch": [shown(one) for one in table.batch([dht.Op("get", key) for key in [*keys, "missing"]])],
        "records": [shown(one) for one in table.records(prefix)],
        "keys": list(table.keys(prefix)),
        "some keys": list(table.keys(prefix, reverse=True, limit=1003)),
        "folders": list(table.keys(prefix, delimiter="/")),
        "no keys": list(table.keys("missing")),
    }))


main(sys.argv[1])
