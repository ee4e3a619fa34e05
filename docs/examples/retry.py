#!/usr/bin/env python3
"""Repeats a write through an outage of up to three minutes, and applies it at most once.

Use this wrapper with a fixed number of workers. Keep the table's timeout to a few seconds, or the last
attempt could arrive after the cluster has forgotten the idempotency key.

Get the client from any node: curl -O localhost:9876/client/dht.py. DHT_ADDR has the nodes.
"""
import sys
import time
import uuid
from collections.abc import Callable
from typing import TypeVar

sys.path.append(".")  # Python looks beside this file, but curl -O saves into the current directory.
import dht  # noqa: E402

Result = TypeVar("Result")

# No other cluster knows the idempotency key, so the attempts must not follow the nodes into one.
table = dht.Table(timeout=5).in_one_cluster()


def retry(write: Callable[[str], Result]) -> Result:
    key, deadline = str(uuid.uuid4()), time.time() + 180  # one of each for all attempts
    failure: Exception = TimeoutError("no attempt was made")
    while time.time() < deadline:
        try:
            return write(key)
        except dht.ConditionFailed:
            raise
        except dht.TableError as error:
            if not isinstance(failure, dht.Unknown):  # an unknown outcome stays unknown
                failure = error
            if 400 <= error.status < 500:
                break
            time.sleep(1)
    raise failure


if __name__ == "__main__":
    print(retry(lambda key: table.add("visits", idempotency_key=key)))
