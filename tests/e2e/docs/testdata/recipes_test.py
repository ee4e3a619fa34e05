"""Tests the corners of the recipes. The module "guide" has the code of docs/guides/modelling.md."""
import contextlib
import io
import json
import runpy
import sys
import time
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import dht
import guide
import outbox

table = outbox.table


@contextlib.contextmanager
def later(seconds: float) -> Iterator[None]:
    with mock.patch.object(outbox, "time", mock.Mock(time=lambda: time.time() + seconds)):
        yield


class Ledger(unittest.TestCase):
    def test_payment_is_booked_once_on_each_account(self) -> None:
        for _ in range(2):
            guide.pay("buyer", "invoice-8", -30)
            guide.pay("seller", "invoice-8", 30)

        self.assertEqual(json.loads(table["balances/buyer"]), [1, -30])
        self.assertEqual(json.loads(table["balances/seller"]), [1, 30])


class Queue(unittest.TestCase):
    def setUp(self) -> None:
        self.done: list[str] = []
        table.batch(dht.Op("delete", key) for key in self.keys())

    def keys(self) -> list[str]:
        return [*table.keys("jobs/"), *table.keys("schedule/")]

    def finish(self, job: str, text: str) -> None:
        self.done.append(text)

    def claim_and_die(self) -> None:
        with self.assertRaises(SystemExit):
            outbox.work(lambda job, text: sys.exit())

    def test_refused_order_names_its_cause_and_ships_nothing(self) -> None:
        table.put("orders/4711", "tea")
        table.put("inventory/tea", "0")
        for number, cause in ("4711", "orders/4711"), ("new", "inventory/tea"):
            with self.assertRaises(dht.CheckFailed) as refusal:
                outbox.order(number, "tea")
            self.assertEqual(refusal.exception.key, cause)
        self.assertEqual(self.keys(), [])

    def test_job_of_dead_worker_falls_due_when_its_claim_ends(self) -> None:
        table.atomic(outbox.enqueue("orphan"))
        self.claim_and_die()
        self.assertFalse(outbox.work(self.finish))

        with later(61):
            outbox.work(self.finish)
        self.assertEqual(self.done, ["orphan"])

    def test_job_that_outlasts_its_claim_ends(self) -> None:
        def outlast(job: str, text: str) -> None:
            with later(61):
                self.claim_and_die()
            self.finish(job, text)

        table.atomic(outbox.enqueue("slow"))
        outbox.work(outlast)
        with later(122):
            outbox.work(self.finish)

        self.assertEqual(self.done, ["slow"])
        self.assertEqual(self.keys(), [])

    def test_failed_job_holds_up_no_other_and_is_retried(self) -> None:
        table.atomic(outbox.enqueue("a") + outbox.enqueue("b"))
        send = mock.Mock(side_effect=[OSError("refused"), None, None])
        with self.assertLogs(level="ERROR"):
            outbox.work(send)
        self.assertEqual(send.call_count, 2)

        with later(61):
            outbox.work(send)
        self.assertEqual(send.call_args_list[2], send.call_args_list[0])
        self.assertEqual(self.keys(), [])

    def test_one_worker_loses_no_claim(self) -> None:
        self.assertEqual(self.claims_per_job(workers=1, jobs=30), 1)

    def test_sixteen_workers_seldom_compete(self) -> None:
        self.assertLess(self.claims_per_job(workers=16, jobs=400), 3)

    def claims_per_job(self, workers: int, jobs: int) -> float:
        """Drains a queue of jobs that take 50 ms, and checks that each has run once."""
        def run(job: str, text: str) -> None:
            time.sleep(0.05)
            self.finish(job, text)

        def drain(worker: int) -> None:
            while outbox.work(run):
                pass

        texts = [str(number) for number in range(jobs)]
        table.batch(operation for text in texts for operation in outbox.enqueue(text))

        begun = time.monotonic()
        with mock.patch.object(table, "atomic", wraps=table.atomic) as claim:
            with ThreadPoolExecutor(workers) as pool:
                list(pool.map(drain, range(workers)))
        rate = jobs / (time.monotonic() - begun)
        print(f"workers: {workers}, jobs a second: {rate:.0f}, claims a job: {claim.call_count / jobs:.1f}")

        self.assertCountEqual(self.done, texts)
        return claim.call_count / jobs


class RateLimit(unittest.TestCase):
    def responses(self) -> list[str]:
        with contextlib.redirect_stdout(io.StringIO()) as output:
            runpy.run_module("counters")
        return output.getvalue().splitlines()

    def test_whoever_obeys_retry_after_gets_in(self) -> None:
        table.put("limit/bert", "2", ttl=2.45)  # It is rounded down.
        time.sleep(int(self.responses()[-1].removeprefix("429, Retry-After:")))
        self.assertIn("requests left", self.responses()[0])

    def test_first_add_beyond_the_bound_gets_a_whole_window(self) -> None:
        increment = dht.Table.increment
        table.delete("limit/bert")
        with mock.patch.object(dht.Table, "increment", lambda t, key, **more: increment(t, key, 3, **more)):
            self.assertEqual(self.responses(), ["429, Retry-After: 60"] * 3)


unittest.main()
