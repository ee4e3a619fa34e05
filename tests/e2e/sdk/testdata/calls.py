"""Makes each call with each kind of argument, and prints what came of it. See compat_calls_test.go.

It runs with the client of any release, against the node in DHT_ADDR. Its argument is a prefix for keys.
"""

import array
import collections
import contextlib
import datetime
import decimal
import enum
import fractions
import json
import math
import os
import pathlib
import re
import sys
import uuid
from collections.abc import Iterator
from typing import Any

import dht

TIMES = ["500", "499.5", "'500'", "b'500'", "Decimal(500)", "Fraction(999, 2)", "Number.MANY",
         "timedelta(seconds=500)", "None", "True", "False", "0", "-1", "''", "inf"]
TTLS = [*TIMES, "'keep'", "'none'", "'10m'", "nan"]
NO_WAITS = ["0", "0.0", "False", "-1", "Decimal(0)", "timedelta(0)"]
INTEGERS = ["2", "-2", "0", "2.0", "2.5", "'2'", "'+2'", "' 2\\n'", "b'2'", "b'2\\n'", "bytearray(b'2')",
            "Decimal(2)", "Fraction(2)", "Number.MANY", "Index()", "2**62", "None", "True", "False", "''"]
VERSIONS = ["version", "version + 1", "str(version)", "b'%d' % version", "f'\"{version}\"'", "float(version)",
            "Decimal(version)", "None", "0", "-1", "False", "''", "'*'", "'stale'", "'absent'"]
MISSING = ["'absent'", "'W/\"absent-gzip\"'", "'*'", "0"]
FLAGS = ["True", "False", "1", "0", "None", "''", "'yes'"]
VALUES = ["b'v'", "b''", "b'\\xff'", "'é'", "bytearray(b'v')", "memoryview(b'v')", "array('B', b'v')",
          "Word.TYPE", "None", "7", "[118]"]
MEDIA_TYPES = ["'text/csv'", "b'text/csv'", "Word.TYPE", "'text/csv; a=\"b\"'", "None", "False", "''"]
KEYS = ["key", "key + '/é ?#%'", "key + '//..'", "key + '\\udcff'", "key.encode()", "PurePath(key)",
        "UserString(key)", "Enum('Key', {'A': key}, type=str).A"]
BOUNDARIES = ["None", "''", "b''", "0", "False", "7", "'/'", "b'/'", "key", "key.encode()", "UUID(int=0)"]
OPERATIONS = ["[put]", "(put,)", "{put}", "iter([put])", "{1: put}.values()", "[]", "[Duck(*put)]"]

# In each call, x stands for the argument. Beforehand, key has the value 41 and a TTL, and new has no value.
CALLS = {
    "dht.Table(x).get(key)": ["node", "'http://' + node + '/'", "node.split(':')[1]", "node + ' '",
                              "node + '\\n'", "'HTTP://' + node", "'dht://' + node"],
    "dht.Table(timeout=x).get(key)": ["500", "Decimal(500)", "timedelta(seconds=500)", "inf", "None"],
    "dht.Table(token=x, ca=x).get(key)": ["None", "''", "False"],
    "dht.Table(retry_all_writes=x).put(key, b'v')": FLAGS,
    "table.read(x)": KEYS,
    "table.get(new, x)": ["None", "0", "b'v'"],
    "x in table": KEYS,
    "table.put(x, b'v')": KEYS,
    "table.put(key, x)": VALUES,
    "table.put(key, b'v', ttl=x)": TTLS,
    "table.put(key, b'v', version=x)": VERSIONS,
    "table.put(new, b'v', version=x)": MISSING,
    "table.put(key, b'v', absent=x)": FLAGS,
    "table.put(key, b'v', media_type=x)": MEDIA_TYPES,
    "table.put(key, b'v', idempotency_key=x)": ["None", "key", "Word.TYPE", "''", "UUID(int=0)"],
    "table.put(new, b'v', absent=True, wait=x)": TIMES,
    "table.put(key, b'v', absent=True, wait=x)": [*NO_WAITS, "None"],
    "table.add(key, x)": INTEGERS,
    "table.add(key, min=x)": INTEGERS,
    "table.add(key, table[key], max=x)": [*INTEGERS, "inf"],
    "table.add(new, ttl=x)": TTLS,
    "table.increment(key, x).sum": INTEGERS,
    "table.delete(x)": KEYS,
    "table.delete(key, version=x)": VERSIONS,
    "table.renew(key, x)": TTLS,
    "table.renew(key, 500, version=x)": VERSIONS,
    "table.renew(key, 500, timeout=x)": ["500", "None", "False", "0", "''", "inf"],
    "table.wait(key, timeout=x)": TIMES,
    "table.wait(new, timeout=x)": NO_WAITS,
    "table.wait(key, dht.Record(key, b'41', x), timeout=0).value": VERSIONS,
    "hold(table.lock(new, ttl=x), new)": TTLS,
    "hold(table.lock(new, wait=x), new)": TIMES,
    "hold(table.lock(key, wait=x), key)": NO_WAITS,
    "hold(x.lock(new), new)": ["Shop()", "table.in_one_cluster()"],
    "holder(table.lock(new, value=x), new)": VALUES,
    "table.lock_holder(x)": KEYS,
    "list(table.keys(x))": KEYS,
    "list(table.keys(key, start=x))": BOUNDARIES,
    "list(table.keys(key, after=x))": BOUNDARIES,
    "list(table.keys(key, before=x))": BOUNDARIES,
    "list(table.keys(key, reverse=x))": FLAGS,
    "list(table.keys(key[:-2], delimiter=x))": BOUNDARIES,
    "list(table.keys(key, limit=x))": [*INTEGERS, "inf"],
    "list(table.records(x))": KEYS,
    "list(table.records(key, start=x))": BOUNDARIES,
    "table.count(x)": KEYS,
    "table.count(x) > 0": ["None", "''", "False"],
    "next(table.follow(x))": ["key", "key.encode()", "PurePath(key)"],
    "table.batch(x)": OPERATIONS,
    "table.batch([Op(x, key)])": ["'get'", "'delete'", "'put'", "Word.GET"],
    "table.batch([Op('put', x, b'v')])": KEYS,
    "table.batch([Op('put', key, x)])": VALUES,
    "table.batch([Op('delete', key, x)])": VALUES,
    "table.batch([Op('put', key, b'v', ttl=x)])": TTLS,
    "table.batch([Op('delete', key, ttl=x)])": ["0", "False", "500"],
    "table.batch([Op('put', key, b'v', version=x)])": VERSIONS,
    "table.batch([Op('put', new, b'v', version=x)])": MISSING,
    "table.batch([Op('put', key, b'v', absent=x)])": FLAGS,
    "table.batch([Op('put', key, b'v', media_type=x)])": MEDIA_TYPES,
    "table.batch([dht.Add(key, x)])": INTEGERS,
    "table.atomic(x)": OPERATIONS,
    "table.atomic([Op('put', key, b'v', ttl=x)])": TTLS,
    "table.update(x, lambda read: {key: read[key].text + '0'})": ["[key]", "{key}", "iter([key, new])"],
    "table.update([key], lambda _: x)": [*OPERATIONS, "{}", "{key: None}", "{new: b'v'}"],
}


class Index:
    """An integer as NumPy has them."""

    def __index__(self) -> int:
        return 2

    def __str__(self) -> str:
        return "2"


class Shop(dht.Table):
    """A table that has its keys in a namespace."""

    def put(self, key: str, value: Any, **options: Any) -> int:
        return super().put(key + "@shop", value, **options)

    def delete(self, key: str, **options: Any) -> bool:
        return super().delete(key + "@shop", **options)


table = dht.Table()


def hold(lock: contextlib.AbstractContextManager[object], prefix: str) -> list[str]:
    """Returns the keys that exist while a lock is held."""
    with lock:
        return [f"{record.key} {lifetime(record)}" for record in table.records(prefix)]


def holder(lock: contextlib.AbstractContextManager[object], key: str) -> object:
    """Returns what lock_holder reports while a lock is held."""
    with lock:
        return table.lock_holder(key)


NAMES: dict[str, Any] = {
    "dht": dht, "Op": dht.Op, "table": table, "node": os.environ["DHT_ADDR"], "hold": hold, "Shop": Shop,
    "holder": holder,
    "array": array.array, "Decimal": decimal.Decimal, "Fraction": fractions.Fraction, "Enum": enum.Enum,
    "timedelta": datetime.timedelta, "PurePath": pathlib.PurePosixPath, "UUID": uuid.UUID, "Index": Index,
    "UserString": collections.UserString, "inf": math.inf, "nan": math.nan,
    "Duck": collections.namedtuple("Duck", dht.Op._fields),
    "Number": enum.IntEnum("Number", {"MANY": 500}),
    "Word": enum.Enum("Word", {"TYPE": "text/csv", "GET": "get"}, type=str),
}


def lifetime(record: dht.Record) -> str:
    """Rounds a TTL up so far that it does not depend on how long the calls take."""
    return "for ever" if record.ttl is None else f"for {math.ceil(record.ttl / 250) * 250} s"


def shown(result: object) -> str:
    if isinstance(result, dht.Record):
        return f"{'' + result.key!a} = {result.value!r} as {result.media_type} {lifetime(result)}"
    if isinstance(result, list):
        return ", ".join(map(shown, result))
    if isinstance(result, dht.ConditionFailed):
        return "ConditionFailed"
    return f"refused: {result!a}" if isinstance(result, Exception) else ascii(result)


def outcomes(prefix: str) -> Iterator[tuple[str, str]]:
    cases = [(call, argument) for call, arguments in CALLS.items() for argument in arguments]
    folders = [f"{prefix}/{number}/" for number in range(len(cases))]
    versions = table.batch(dht.Op("put", folder + "a/k", b"41", ttl=1000) for folder in folders)
    results = []
    for (call, argument), folder, version in zip(cases, folders, versions):
        key = folder + "a/k"
        names: dict[str, Any] = {**NAMES, "key": key, "new": folder + "n", "version": version}
        names["put"] = dht.Op("put", key, b"v")
        names["x"] = eval(argument, names)
        try:
            results.append(shown(eval(call, names)))
        except Exception as error:
            results.append(shown(error))
    records = list(table.records(prefix + "/"))
    for (call, argument), folder, result in zip(cases, folders, results):
        stored = shown([record for record in records if record.key.startswith(folder)])
        outcome = f"{result}; stored: {stored}".replace(folder, "")
        yield f"{call} with {argument}", re.sub(r"\b\d{16}\b", "a version", outcome)


print(json.dumps(dict(outcomes(sys.argv[1]))))
