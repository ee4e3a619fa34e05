"""The lines of JSON in listings, watches, batches and transactions."""

from __future__ import annotations

import base64
import contextlib
import json
import math
from collections.abc import Mapping
from typing import Any, Optional, Union

from ._arguments import _Operation
from ._records import Event, Record

_NDJSON = "application/x-ndjson"
_ASCII_JSON = json.JSONEncoder()
_UNICODE_JSON = json.JSONEncoder(ensure_ascii=False)


def _text(line: Mapping[str, Any], name: str) -> str:
    """Returns a text from a line of JSON. What is not UTF-8 is in base64 there."""
    if name in line:
        return str(line[name])
    return base64.b64decode(line[name + "64"]).decode(errors="surrogateescape")


def _key_or_prefix(line: Mapping[str, Any]) -> str:
    return _text(line, "prefix" if "prefix" in line or "prefix64" in line else "key")


def _record(line: Mapping[str, Any], key: Optional[str] = None) -> Record:
    if key is None:
        key = _text(line, "key")
    value = line["value"].encode() if "value" in line else base64.b64decode(line["value64"])
    media_type = line.get("type", "application/octet-stream")
    return Record(key, value, int(line["etag"]), line.get("ttl"), media_type)


def _event(line: Mapping[str, Any]) -> Event:
    kind = line["event"]
    key = _text(line, "key") if kind in ("put", "delete") else ""
    record = _record(line, key) if kind == "put" else None
    return Event(kind, key, record, line.get("partition"), line.get("id", ""))


def _parse_lines(lines: list[bytes]) -> list[dict[str, Any]]:
    """Parses lines up to the first that is not JSON."""
    with contextlib.suppress(ValueError):  # One call for all takes a third of the time.
        parsed: list[dict[str, Any]] = json.loads((b"[%b]" % b",\n".join(lines)).decode())
        if len(parsed) == len(lines):
            return parsed
    parsed = []
    with contextlib.suppress(ValueError):
        for line in lines:
            parsed.append(json.loads(line.decode()))
    return parsed


def _line(operation: _Operation) -> bytes:
    key = base64.b64encode(operation.key.encode("utf-8", "surrogateescape"))
    line = b'{"op": %b, "key64": "%b"' % (_ASCII_JSON.encode(operation.kind).encode(), key)

    fields: dict[str, object] = {}
    if operation.ttl == "keep":
        fields["ttl"] = "keep"
    elif operation.ttl is not None:
        fields["ttl"] = math.ceil(operation.ttl) if operation.ttl > 0 else -1  # 0 would never expire.
    for name, condition in operation.condition().items():
        fields[name.lower()] = condition
    if operation.kind == "add":
        fields.update(operation.bounds, by=operation.by)
    if operation.media_type:
        fields["type"] = operation.media_type

    if fields:  # Most lines have none, and encoding a dict costs more than all the rest.
        line += b", " + _ASCII_JSON.encode(fields)[1:-1].encode()
    if operation.kind == "put":
        return b"%b, %b}\n" % (line, _value_member(operation.value))
    return line + b"}\n"


def _value_member(value: bytes) -> bytes:
    """Returns a value as text or in base64, whichever is shorter, since a transaction's body has a limit."""
    binary = b'"value64": "%b"' % base64.b64encode(value)
    if len(value) > 1 << 20:  # No transaction has as much, and escapes can make text six times as long.
        return binary
    try:
        text = b'"value": ' + _UNICODE_JSON.encode(value.decode()).encode()
    except UnicodeDecodeError:
        return binary
    return text if len(text) < len(binary) else binary


def _found(key: str, line: Mapping[str, Any]) -> Optional[Record]:
    return _record(line, str(key)) if line.get("found", True) else None


def _result(operation: _Operation, line: Mapping[str, Any]) -> Union[Record, int, None]:
    """Returns the result of an operation that has succeeded."""
    if operation.kind == "add":
        return int(line["value"])
    if operation.kind == "get":
        return _found(operation.key, line)
    if operation.kind == "put":
        return int(line["etag"])
    return operation.kind == "check" or bool(line.get("found", True))
