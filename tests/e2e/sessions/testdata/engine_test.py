"""Tests dht.django without a web server, on the cluster of DHT_ADDR."""
import os
import runpy
import time
import unittest
from unittest import mock

import dht
import django
import guide
from dht.django import SessionStore
from django.conf import settings
from django.contrib.auth.decorators import login_not_required
from django.contrib.sessions.backends import db
from django.contrib.sessions.backends.base import CreateError
from django.core.exceptions import ImproperlyConfigured
from django.core.management import call_command
from django.test import override_settings

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    INSTALLED_APPS=["django.contrib.sessions"],
    SECRET_KEY="a secret",
)
django.setup()
table = dht.Table()

# Users have stored sessions in this format. Never change these lines.
ID = "django-session-id"
KEY = "sessions/ba3e0e6eeee3455f060ad1b7cea3c7f3c1b8d2dd06a791d5403bb6266b4d6bd5"
VALUE = "eyJ1c2VyIjoiYW5uYSJ9:1xjAIP:2fIkatwEBEF5rSpx7gkO9wFCuCox795bG7XeZ2Cz3Mk"


class Engine(unittest.TestCase):
    def setUp(self) -> None:
        table.put(KEY, VALUE)
        self.session = SessionStore(ID)

    def test_stored_format(self) -> None:
        self.session["cart"] = "tea"
        self.session.save()

        record = table.read(KEY)
        assert record and record.ttl
        self.assertEqual(db.SessionStore().decode(record.text), {"user": "anna", "cart": "tea"})
        self.assertAlmostEqual(record.ttl, settings.SESSION_COOKIE_AGE, delta=600)

    def test_expired_session_is_deleted(self) -> None:
        self.session.set_expiry(-1)
        self.session.save()
        self.assertIsNone(table.get(KEY))

    def test_cookie_may_outlast_the_longest_ttl(self) -> None:
        self.session.set_expiry(10**10)
        self.session.save()
        self.assertEqual(SessionStore(ID).get_expiry_age(), 10**10)

    def test_new_id_ends_the_old_one(self) -> None:
        self.session.cycle_key()
        self.assertEqual(SessionStore(self.session.session_key)["user"], "anna")
        self.assertFalse(self.session.exists(ID))

    def test_new_session_expires(self) -> None:
        session = SessionStore()
        session["user"] = "bert"
        with mock.patch.object(session, "_get_new_session_key", return_value=ID):
            table.delete(KEY)
            session.save()

        record = table.read(KEY)
        assert record and record.ttl
        self.assertAlmostEqual(record.ttl, settings.SESSION_COOKIE_AGE, delta=600)
        self.assertEqual(self.session["user"], "bert")

    def test_clearsessions_does_no_harm(self) -> None:
        SessionStore.clear_expired()
        self.assertTrue(self.session.exists(ID))

    def test_new_session_replaces_no_other(self) -> None:
        with self.assertRaises(CreateError):
            self.session.save(must_create=True)

    def test_visitor_cannot_choose_an_id(self) -> None:
        session = SessionStore("../chosen by a visitor")
        session.save()
        self.assertFalse(session.exists("../chosen by a visitor"))
        self.assertTrue(session.exists(session.session_key))

    def test_foreign_value_is_an_empty_session(self) -> None:
        table.put(KEY, b"\xff")
        with self.assertLogs("django.security"):
            self.assertEqual(self.session.load(), {})

    def test_request_waits_for_an_outage_once(self) -> None:
        with mock.patch("time.monotonic", return_value=time.monotonic() - 60):
            with mock.patch.object(dht.Table, "read", side_effect=dht.TableError("no quorum")) as read:
                self.assertRaises(dht.TableError, self.session.get, "user")
                self.assertRaises(dht.TableError, self.session.get, "user")

        read.assert_called_once()
        self.assertEqual(self.session["user"], "anna")  # a minute later

    def test_requests_share_a_table(self) -> None:
        with override_settings(DHT={}), mock.patch("dht.django.Table", wraps=dht.Table) as constructor:
            SessionStore(ID).load()
            SessionStore(ID).load()
        constructor.assert_called_once()

    def test_setting_replaces_the_environment(self) -> None:
        setting = {
            "NODES": os.environ["DHT_ADDR"].split(","),
            "PREFIX": "sessions/blog/",
            "OPTIONS": {"token": os.environ["DHT_TOKEN"], "ca": os.environ["DHT_CA"]},
        }
        with override_settings(DHT=setting), mock.patch.dict(os.environ, clear=True):
            self.session.save(must_create=True)
        self.assertIsNotNone(table.get(KEY.replace("/", "/blog/")))

    def test_errors_name_the_setting(self) -> None:
        nodes = os.environ["DHT_ADDR"]
        for setting, message in (
            ({}, "DHT = .*NODES.* DHT_ADDR"),
            (nodes, "DHT must be a dict"),
            ({"nodes": nodes}, "only NODES, PREFIX and OPTIONS"),
            ({"NODES": nodes, "PREFIX": None}, "PREFIX in the setting DHT"),
            ({"NODES": nodes, "OPTIONS": {"time": 1}}, "OPTIONS in the setting DHT.*'time'"),
        ):
            with override_settings(DHT=setting), mock.patch.dict(os.environ, clear=True):
                self.assertRaisesRegex(ImproperlyConfigured, message, self.session.load)

    def test_refusals_name_their_cause_and_the_setting(self) -> None:
        for setting, message in (
            ({"OPTIONS": {"token": "wrong"}}, r"token.*\(status 401\).*OPTIONS.*DHT_TOKEN"),
            ({"PREFIX": "forbidden/"}, r"read:.*\(status 403\).*PREFIX"),
        ):
            with override_settings(DHT=setting):
                self.assertRaisesRegex(dht.TableError, message, SessionStore().create)

    def test_errors_name_the_file(self) -> None:
        for variable in ("DHT_CA", "DHT_CERT"):
            for file in ("missing.crt", "guide.py"):
                with override_settings(DHT={}), mock.patch.dict(os.environ, {variable: file}):
                    self.assertRaisesRegex(OSError, f"{file}.*{variable}", self.session.load)


class Guide(unittest.TestCase):
    def test_copy_keeps_live_sessions(self) -> None:
        call_command("migrate", verbosity=0)
        live, expired = db.SessionStore(), db.SessionStore()
        for session, seconds in ((live, 3600), (expired, -1)):
            session["user"] = "anna"
            session.set_expiry(seconds)
            session.save()

        runpy.run_path("copy_sessions.py")
        self.assertEqual(SessionStore(live.session_key)["user"], "anna")
        self.assertFalse(SessionStore().exists(expired.session_key))

    def test_limited_login_page_needs_no_login(self) -> None:
        view = guide.limited(login_not_required(lambda request: None))
        self.assertFalse(view.login_required)


unittest.main()
