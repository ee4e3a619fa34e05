"""Uses a new Table, or the pickled one in the argument, and prints its pickle. See compat_calls_test.go."""

import pickle
import sys

import dht

table = pickle.loads(bytes.fromhex(sys.argv[1])) if sys.argv[1:] else dht.Table()
with table.lock("lock"):
    table.add("uses")
print(pickle.dumps(table).hex())
