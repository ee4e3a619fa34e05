#!/usr/bin/env python3
"""A cache that one client fills while the others wait, so that a slow question is asked once.

    stampede.py KEY COMMAND...    prints what the command prints, or what it has printed in the last minute

Get the client from any node: curl -O localhost:9876/client/dht.py. DHT_ADDR has the nodes, and DHT_TOKEN a
token with the rights to read and write cache/ and filling/.
"""
import subprocess
import sys

sys.path.append(".")  # Python looks beside this file, but curl -O saves into the current directory.
import dht  # noqa: E402


def cached(table, key, make):
    value = table.get("cache/" + key)
    if value is None:
        with table.lock("filling/" + key, ttl=10):
            value = table.get("cache/" + key)  # Another client may have filled it meanwhile.
            if value is None:
                value = make()
                table.put("cache/" + key, value, ttl=60)
    return value


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    key, *command = sys.argv[1:]
    sys.stdout.buffer.write(cached(dht.Table(), key, lambda: subprocess.check_output(command)))
