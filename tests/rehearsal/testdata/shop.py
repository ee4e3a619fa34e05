"""The shop in Python. shop_test.go describes what it does and prints."""

import itertools
import os
import random
import signal
import sys
import threading
import time
from collections import deque
from typing import Callable

import dht

PAUSE, PATIENCE = 1, 60
SESSION_TTL, EXPIRY_MARGIN, LOCK_TTL = 20, 5, 15
ACCOUNTS, TOTAL = [f"shop/accounts/{i}" for i in range(10)], 1000
PAGE = 20

table = dht.Table()
stopping = threading.Event()
sessions: deque[tuple[str, float]] = deque()  # with the time by which each must be gone
orders: deque[str] = deque(maxlen=PAGE + 1)
cache: dict[str, bytes] = {}


def report(line: str) -> None:
    os.write(sys.stdout.fileno(), line.replace("\n", " ").encode() + b"\n")


def require(holds: bool, otherwise: str) -> None:
    if not holds:
        raise AssertionError(otherwise)


def eventually(holds: Callable[[], bool], otherwise: str) -> None:
    deadline = time.monotonic() + PATIENCE
    while not holds():
        require(time.monotonic() < deadline, otherwise)
        time.sleep(PAUSE)


def session(n: int) -> None:
    key, begun = f"shop/sessions/python/{n}", time.monotonic()
    table.put(key, key, ttl=SESSION_TTL)
    sessions.append((key, time.monotonic() + SESSION_TTL + EXPIRY_MARGIN))
    is_there = table.get(key) == key.encode()
    require(is_there or time.monotonic() > begun + SESSION_TTL, f"{key} is missing")
    while sessions and sessions[0][1] < time.monotonic():
        expired, _ = sessions.popleft()
        require(expired not in table, f"{expired} has not expired")


def lock(_: int) -> None:
    with table.lock("shop/lock", ttl=LOCK_TTL) as held:
        till = table.read("shop/till")
        assert till is not None
        count, token = map(int, till.text.split())
        require(held.token > token, f"the fencing token {held.token} follows {token}")
        table.put("shop/till", f"{count + 1} {held.token}", version=till.version)


def transfer(n: int) -> None:
    source, target = random.sample(ACCOUNTS, 2)
    amount = random.randint(1, 50)
    key, entry = f"shop/transfers/python/{n}", f"{source} {target} {amount}"
    try:
        table.atomic([dht.Add(source, -amount, min=0), dht.Add(target, amount), dht.Op("put", key, entry)])
        report(f"wrote {key} {entry}")
    except dht.CheckFailed as failed:
        require(failed.key == source, f"the transfer failed at {failed.key}")
    balances = table.atomic([dht.Op("get", account) for account in ACCOUNTS])
    total = sum(int(balance.text) for balance in balances if isinstance(balance, dht.Record))
    require(total == TOTAL, f"the accounts hold {total}")


def order(n: int) -> None:
    key = f"shop/orders/python/{n:06}"
    table.put(key, str(n), absent=True)
    report(f"wrote {key} {n}")
    orders.append(key)
    listed = list(table.keys("shop/orders/python/", after=orders[0]))
    require(listed == list(orders)[1:], f"the listing after {orders[0]} is {listed}")
    eventually(lambda: key in cache, f"the watch lacks {key}")


def watch() -> None:
    global cache
    try:
        for cache in table.follow("shop/"):
            pass
    except Exception as error:
        report(f"failed watch {error!r}")


def repeat(task: Callable[[int], None]) -> None:
    for n in itertools.count():
        try:
            task(n)
            report(f"done {task.__name__}")
        except Exception as error:
            report(f"{'unknown' if isinstance(error, dht.Unknown) else 'failed'} {task.__name__} {error!r}")
        if stopping.wait(PAUSE):
            return


def main() -> None:
    signal.signal(signal.SIGINT, lambda *_: stopping.set())
    threading.Thread(target=watch, daemon=True).start()
    workers = [threading.Thread(target=repeat, args=[task]) for task in (session, lock, transfer, order)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    eventually(lambda: {record.key: record.value for record in table.records("shop/")} == cache,
               "the watch and the listing differ")


main()
