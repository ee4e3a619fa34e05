#!/usr/bin/env python3
"""A job queue with delayed jobs, which also serves as a transactional outbox.

    outbox.py NUMBER    books an order, and runs the job that ships it

In your own program, call work in a loop, in several processes, and pause when it returns False.
docs/guides/modelling.md explains the keys.

Get the client from any node: curl -O localhost:9876/client/dht.py. DHT_ADDR has the nodes.
"""
import logging
import random
import sys
import time
import uuid
from collections.abc import Callable

sys.path.append(".")  # Python looks beside this file, but curl -O saves into the current directory.
import dht  # noqa: E402

table = dht.Table(retry_all_writes=True)


def due_in(seconds: float) -> str:
    return f"schedule/{time.time() + seconds:018.6f}/"


def enqueue(text: str, delay: float = 0) -> list[dht.Op]:
    """Returns the operations that create a job, for the caller to add to a transaction."""
    job = str(uuid.uuid4())
    return [dht.Op("put", f"jobs/{job}", text), dht.Op("put", due_in(delay) + job, job)]


def work(run: Callable[[str, str], None]) -> bool:
    """Runs some jobs, and returns whether any were due."""
    due = list(table.records("schedule/", before=due_in(0), limit=100))
    random.shuffle(due)  # Otherwise all workers would compete for the same job.

    for entry in due:
        job = entry.text
        claim = due_in(60) + job
        try:
            table.atomic([dht.Op("delete", entry.key, version=entry.version), dht.Op("put", claim, job)])
        except dht.CheckFailed:
            break  # Another worker has it, so this listing is stale.

        try:
            if record := table.read(f"jobs/{job}"):  # It is gone if a slow worker has finished it.
                run(job, record.text)
                table.delete(record.key)
            table.delete(claim)
        except Exception:
            logging.exception("job %s has failed, and will be retried", job)

    return bool(due)


def order(number: str, item: str) -> None:
    """Books an order, and creates the job that ships it, or does neither."""
    table.atomic([
        dht.Op("put", f"orders/{number}", item, absent=True),
        dht.Add(f"inventory/{item}", -1, min=0),
        *enqueue(f"ship {number}"),
    ])


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    table.add("inventory/tea", 1)
    order(sys.argv[1], "tea")
    work(lambda job, text: print(text))
