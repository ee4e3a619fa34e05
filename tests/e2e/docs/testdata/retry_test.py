"""Tests the retry wrapper in docs/examples/retry.py.

The arguments are a node's address and its process ID.
"""
import contextlib
import itertools
import os
import signal
import sys
import unittest
import urllib.request
from collections.abc import Callable, Iterator
from unittest import mock

import dht
import retry as wrapper

ADDRESS, PID = sys.argv[1], int(sys.argv[2])
table = wrapper.table


@contextlib.contextmanager
def frozen_node() -> Iterator[None]:
    os.kill(PID, signal.SIGSTOP)
    try:
        # The signal stops the node's threads one by one, and the last could still answer a request.
        with contextlib.suppress(OSError):
            for _ in range(1000):
                urllib.request.urlopen(f"http://{ADDRESS}/healthz", timeout=0.3).close()
        yield
    finally:
        os.kill(PID, signal.SIGCONT)


def add_at_frozen_node(counter: str, key: str) -> None:
    """Sends an add that times out, and that the node receives when it resumes."""
    with dht.Table(ADDRESS, timeout=1) as impatient:
        impatient.add("connect")
        with frozen_node():
            impatient.add(counter, idempotency_key=key)


def bad_request(key: str) -> None:
    table.atomic([dht.Add("twice"), dht.Add("twice")], idempotency_key=key)


class Wrapper(unittest.TestCase):
    def setUp(self) -> None:
        self.keys: list[str] = []
        # Each reading of the clock advances it by 50 s, so the wrapper has time for three attempts.
        clock = mock.Mock(time=itertools.count(0, 50).__next__)
        patch = mock.patch.object(wrapper, "time", clock)
        patch.start()
        self.addCleanup(patch.stop)

    def retry(self, *attempts: Callable[[str], object]) -> object:
        """Runs the wrapper on a write that makes the given attempts, and then repeats the last."""
        def write(key: str) -> object:
            attempt = attempts[min(len(self.keys), len(attempts) - 1)]
            self.keys.append(key)
            return attempt(key)

        return wrapper.retry(write)

    def test_add_applies_once_after_unknown_outcome(self) -> None:
        total = self.retry(lambda key: add_at_frozen_node("once", key),
                           lambda key: table.add("once", idempotency_key=key))
        self.assertEqual((total, table["once"]), (1, b"1"))
        self.assertEqual(self.keys, [self.keys[0]] * 2)

    def test_outcome_is_unknown_when_outage_outlasts_deadline(self) -> None:
        with self.assertRaises(dht.Unknown):
            self.retry(lambda key: add_at_frozen_node("late", key))
        self.assertEqual(len(self.keys), 3)

    def test_bad_request_is_not_retried(self) -> None:
        with self.assertRaises(dht.TableError) as raised:
            self.retry(bad_request)
        self.assertNotIsInstance(raised.exception, dht.Unknown)
        self.assertEqual((raised.exception.status, len(self.keys)), (400, 1))

    def test_outcome_stays_unknown_when_retry_is_rejected(self) -> None:
        with self.assertRaises(dht.Unknown):
            self.retry(lambda key: add_at_frozen_node("rejected", key), bad_request)
        self.assertEqual(len(self.keys), 2)


unittest.main(argv=sys.argv[:1])
