"""A session engine for Django, under WSGI and ASGI. See docs/guides/sessions.md.

    SESSION_ENGINE = "dht.django"
    DHT = {"NODES": ["a:9876", "b:9876"], "PREFIX": "sessions/", "OPTIONS": {"timeout": 10}}    # optional

A session's key is the prefix and the SHA-256 of its ID in hex, because keys show in logs and errors. Its
value is the signed text that Django's database engine would store. Both are a stored format: a change would
log every user out.
"""

# Django has no type annotations.
# mypy: allow-subclassing-any

from __future__ import annotations

import functools
import hashlib
import os
import time
from collections.abc import Mapping
from typing import Any, NamedTuple, Optional

from django.conf import settings
from django.contrib.sessions.backends.base import CreateError, SessionBase, UpdateError
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed

from . import ConditionFailed, Record, Table, TableError

__all__ = ["SessionStore"]

# Ten seconds outlast a failover, and end well before gunicorn kills a worker, after 30.
_DEFAULT_OPTIONS = {"timeout": 10, "retry_all_writes": True}

_MAX_TTL = 100 * 365 * 24 * 3600  # Nodes refuse more.
_FAILURE_TTL = 5  # seconds: enough for the rest of a request, while a WebSocket's session must recover


class SessionStore(SessionBase):
    """One request's session. Django derives the asynchronous methods, and runs them in a thread.

    A TableError passes through, and fails the page. If it counted as a missing session, Django would delete
    the user's cookie.
    """

    _session_key: Optional[str]
    _failure: Optional[TableError] = None  # of the last read
    _failed_at = 0.0

    def load(self) -> dict[str, Any]:
        record = self._read() if self.session_key else None
        if record is None:
            self._session_key = None  # A visitor must not choose the ID of a new session.
            return {}

        data: dict[str, Any] = self.decode(record.value.decode(errors="replace"))
        return data

    def _read(self) -> Optional[Record]:
        # After a view has failed, the error report and the middleware each load the session again.
        # They must not each add a timeout to the page.
        if self._failure and time.monotonic() < self._failed_at + _FAILURE_TTL:
            raise self._failure

        try:
            return _config().table.read(_key(self.session_key))
        except TableError as error:
            self._failure = error
            self._failed_at = time.monotonic()
            raise

    def exists(self, session_key: Optional[str]) -> bool:
        return session_key is not None and _key(session_key) in _config().table

    def create(self) -> None:
        self._session_key = self._get_new_session_key()
        self.save(must_create=True)
        self.modified = True

    def save(self, must_create: bool = False) -> None:
        data = self._get_session(no_load=must_create)
        if self.session_key is None:
            self.create()
            return

        ttl = min(self.get_expiry_age(), _MAX_TTL)
        if ttl <= 0:
            self.delete()
            return

        table = _config().table
        key = _key(self.session_key)
        try:
            if must_create:
                table.put(key, self.encode(data), ttl=ttl, absent=True)
            else:
                # The key must still exist, or a slow request would undo a logout.
                table.put(key, self.encode(data), ttl=ttl, version="*")
        except ConditionFailed as error:
            raise (CreateError if must_create else UpdateError) from error

    def delete(self, session_key: Optional[str] = None) -> None:
        if session_key is None:
            session_key = self.session_key
        if session_key is not None:
            _config().table.delete(_key(session_key))

    @classmethod
    def clear_expired(cls) -> None:
        """Does nothing, because the nodes delete expired keys."""


def _key(session_key: str) -> str:
    return _config().prefix + hashlib.sha256(session_key.encode()).hexdigest()


class _Config(NamedTuple):
    table: Table
    prefix: str


@functools.cache
def _config() -> _Config:
    """Reads the setting DHT. All requests share the result, and so the table's connections."""
    setting = getattr(settings, "DHT", {})
    if not isinstance(setting, Mapping) or set(setting) - {"NODES", "PREFIX", "OPTIONS"}:
        raise ImproperlyConfigured("the setting DHT must be a dict, with only NODES, PREFIX and OPTIONS")

    nodes = setting.get("NODES") or os.environ.get("DHT_ADDR", "")
    if isinstance(nodes, str):
        nodes = nodes.replace(",", " ").split()
    if not nodes:
        raise ImproperlyConfigured('sessions need the addresses of nodes: add DHT = {"NODES": ["host:9876"]} '
                                   "to the settings, or set the environment variable DHT_ADDR")

    prefix = setting.get("PREFIX", "sessions/")
    if not isinstance(prefix, str):
        raise ImproperlyConfigured('PREFIX in the setting DHT must be a str, such as "sessions/"')

    try:
        options: dict[str, Any] = {**_DEFAULT_OPTIONS, **setting.get("OPTIONS", {})}
        return _Config(Table(*nodes, **options), prefix)
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"check NODES and OPTIONS in the setting DHT: {error}") from error


def _forget_config(setting: str, **_: object) -> None:
    """Lets override_settings take effect in an application's tests."""
    if setting == "DHT":
        _config.cache_clear()


setting_changed.connect(_forget_config)
