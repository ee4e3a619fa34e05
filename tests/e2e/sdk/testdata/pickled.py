"""Uses new tables, or the pickled ones in the argument, and prints their pickle. See compat_calls_test.go."""

import asyncio
import pickle
import sys

import dht

table, async_table = dht.Table(), dht.AsyncTable()
if sys.argv[1:]:
    table, async_table, *_ = pickle.loads(bytes.fromhex(sys.argv[1]))

with table.lock("lock"):
    counter = table.increment("uses")
record = asyncio.run(async_table.read("uses"))

classes = [dht.Add, dht.AsyncLock, dht.CheckFailed, dht.ConditionFailed, dht.Event, dht.Lock, dht.LockLost,
           dht.Op, dht.TableError, dht.Unknown]
print(pickle.dumps([table, async_table, counter, record, classes]).hex())
