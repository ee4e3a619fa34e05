"""Uses two test nodes, and stops only one. With the argument "kill", it leaves a child and kills itself."""

import gc
import os
import signal
import socket
import sys
import time

import dht.testing

kept = dht.testing.start_node().table
gc.collect()
kept["k"] = "kept"

with dht.testing.start_node() as node:
    if os.fork() == 0:
        node.table.put("k", "v", absent=True)
        sys.exit()  # This leaves the block, but must not stop the parent's node.
    os.wait()
    print(str(node.table["k"] == b"v").lower())
with socket.socket() as probe:
    print("stopped" if probe.connect_ex(("localhost", int(node.address.rpartition(":")[2]))) else "running")
node.stop()
print(kept["k"].decode(), flush=True)

if sys.argv[1:] == ["kill"]:
    if os.fork() == 0:
        os.closerange(1, 3)  # The test waits for the end of the output.
        while os.path.exists("node_user.py"):  # until the test removes its directory
            time.sleep(0.1)
        sys.exit()
    os.kill(os.getpid(), signal.SIGKILL)
