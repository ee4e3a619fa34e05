"""Runs the recipes of docs/guides/modelling.md side by side until stdin ends, and checks what they promise.

The module "guide" has the page's code. A dot is printed for each round of a customer.
"""
import contextlib
import json
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import dht
import guide
import outbox

STOCK = 1_000_000
stopped = threading.Event()
numbers: list[str] = []
tailed: list[dht.Record] = []
done: set[str] = set()


def shop(customer: str) -> None:
    """All customers use the same numbers, so each payment, order and name is tried several times."""
    count = 0
    while not stopped.wait(0.02):
        count += 1
        number = f"n{count}"
        guide.pay("shop", number, 1)
        with contextlib.suppress(dht.CheckFailed):
            guide.sign_up(f"{number}-{customer}", number)
        with contextlib.suppress(dht.CheckFailed):
            outbox.order(number, "coffee")
            numbers.append(number)
        print(".", flush=True)


def tail() -> None:
    tailed.extend(guide.tail("ledger/shop/", tailed[-1].key if tailed else ""))


def work() -> None:
    outbox.work(lambda _, text: done.add(text.removeprefix("ship ")))


def repeat(step: Callable[[], None]) -> None:
    while not stopped.wait(0.02):
        step()


guide.table.add("inventory/coffee", STOCK)
with ThreadPoolExecutor(6) as pool:
    tasks = [pool.submit(shop, customer) for customer in "ab"]
    tasks += [pool.submit(repeat, step) for step in (tail, work, work, work)]
    sys.stdin.read()
    stopped.set()
for task in tasks:
    task.result()

for _ in range(len(numbers) // 20 + 1):
    tail()
    work()

numbers.sort()
assert sorted(entry.text.split()[0] for entry in tailed) == numbers, tailed
assert json.loads(guide.table["balances/shop"]) == [len(numbers), len(numbers)]
assert sorted(user.text for user in guide.table.records("users/n")) == numbers
assert int(guide.table["inventory/coffee"]) == STOCK - len(numbers)
assert sorted(done) == numbers, done
