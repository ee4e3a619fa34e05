"""Prints the CPU time of the Python client beside that of redis-py. python.go runs it."""

import importlib
import sys
import time
from collections.abc import Callable
from statistics import median

import dht

KEYS = [f"key-{number:012}" for number in range(100)]


def microseconds_per_key(work: Callable[[], object]) -> float:
    start = time.process_time()
    work()
    return (time.process_time() - start) * 1e6 / len(KEYS)


def main(node: str, redis_address: str, value_bytes: str, seconds_per_row: str) -> None:
    sys.modules["hiredis"] = None  # type: ignore[assignment]  # Both clients are to be pure Python.
    redis = importlib.import_module("redis")
    table = dht.Table(node)
    peer = redis.from_url(f"redis://{redis_address}")
    value = b"v" * int(value_bytes)

    def pipelined(command: str, *arguments: bytes) -> object:
        pipeline = peer.pipeline(transaction=False)
        for key in KEYS:
            getattr(pipeline, command)(key, *arguments)
        return pipeline.execute()

    def compare(name: str, ours: Callable[[], object], theirs: Callable[[], object]) -> None:
        pairs: list[tuple[float, float]] = []
        until = time.monotonic() + float(seconds_per_row)
        while not pairs or time.monotonic() < until:
            pairs.append((microseconds_per_key(ours), microseconds_per_key(theirs)))
        our_cpu, their_cpu = map(median, zip(*pairs))
        print(f"{name:44}{our_cpu:9.1f}{their_cpu:9.1f}  {median(a / b for a, b in pairs):.2f}")

    print(f"\nPython {sys.version.split()[0]}, redis-py {redis.__version__} without hiredis")
    print(f"{'CPU us of the client for a key':44}{'ours':>9}{'redis-py':>9}  ours / redis-py")
    compare("put", lambda: [table.put(key, value) for key in KEYS],
            lambda: [peer.set(key, value) for key in KEYS])
    compare("get", lambda: [table.get(key) for key in KEYS], lambda: [peer.get(key) for key in KEYS])
    compare("put, 100 in a batch", lambda: table.batch([dht.Op("put", key, value) for key in KEYS]),
            lambda: pipelined("set", value))
    compare("get, 100 in a batch", lambda: table.batch([dht.Op("get", key) for key in KEYS]),
            lambda: pipelined("get"))


main(*sys.argv[1:])
