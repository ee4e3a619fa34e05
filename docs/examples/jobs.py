#!/usr/bin/env python3
"""A queue of jobs for any number of workers.

    jobs.py add TEXT    adds a job
    jobs.py work        does one job after the other: here it only prints them

A worker locks a job before it does it. If the worker dies, the lock ends after 30 seconds, and another worker
does the job. So each job is done at least once.

Get the client from any node: curl -O localhost:9876/client/dht.py. DHT_ADDR has the nodes, and DHT_TOKEN a
token with the rights to read and write queue/.
"""
import sys
import time
import uuid

sys.path.append(".")  # Python looks beside this file, but curl -O saves into the current directory.
import dht  # noqa: E402


def work(table):
    # The queue changes when a job comes, and when a worker has ended. Each time there may be a job to do.
    for queue in table.follow("queue/"):
        free = [key for key in queue if key.startswith("queue/jobs/") and lock_of(key) not in queue]
        if free:
            attempt(table, min(free))


def lock_of(job):
    return job.replace("/jobs/", "/locks/")


def attempt(table, job):
    try:
        with table.lock(lock_of(job), ttl=30, wait=0):
            text = table.get(job)
            if text is not None:  # Otherwise another worker has just done it.
                print(text.decode(), flush=True)
                table.delete(job)
    except dht.LockBusy:
        pass  # Another worker does it.
    except (dht.Unknown, dht.LockLost):
        pass  # If it is still in the queue, a worker does it again.


if sys.argv[1:] == ["work"]:
    work(dht.Table())
elif len(sys.argv) == 3 and sys.argv[1] == "add":
    dht.Table().put(f"queue/jobs/{time.time():.0f}-{uuid.uuid4()}", sys.argv[2].encode())
else:
    sys.exit(__doc__)
