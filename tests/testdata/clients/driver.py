"""Calls the Python client as a test says, line by line:

    {"id":1,"table":{"nodes":["localhost:9876"],"timeout":60},"call":"put","args":{"key":"k","value":"v"}}

Each result is a line {"id":1,"value":…}, and the last line of a call is {"id":1,"end":"the error, if any"}.
"""
import json
import sys
import threading

import dht

tables = {}
locks = {}  # id of the call -> the lock, and an event that ends its block


def shown(result):
    if isinstance(result, dht.Record):
        key, value, version, ttl, _ = result
        return {"key": key, "value": value.decode(), "version": version, "ttl": ttl}
    return type(result).__name__ if isinstance(result, Exception) else result


def run(table, id, call, args):
    if call == "put":
        yield table.put(args.pop("key"), args.pop("value").encode(), **args)
    elif call == "get":
        yield table.read(**args)
    elif call == "wait":
        seen = args.pop("seen")
        yield table.wait(seen=seen and dht.Record(**{**seen, "value": seen["value"].encode()}), **args)
    elif call in ("keys", "records"):
        yield [shown(one) for one in getattr(table, call)(**args)]
    elif call == "batch":
        operations = [dht.Op(**{**one, "value": one.get("value", "").encode()}) for one in args["operations"]]
        yield [shown(result) for result in table.batch(operations)]
    elif call == "follow":
        for values in table.follow(**args):
            yield {key: value.decode() for key, value in values.items()}
    elif call == "lock":
        with table.lock(**args) as lock:
            locks[id] = lock, threading.Event()
            yield lock.token
            locks[id][1].wait()
    elif call == "held":
        yield locks[args["id"]][0].held
    elif call == "unlock":
        locks[args["id"]][1].set()
    else:  # count, delete, renew
        yield getattr(table, call)(**args)


def tell(**line):
    sys.stdout.write(json.dumps(line, separators=(",", ":")) + "\n")
    sys.stdout.flush()


def answer(id, table, call, args):
    end = ""
    try:
        name = json.dumps(table)
        if name not in tables:
            tables[name] = dht.Table(*table.pop("nodes"), **table)
        for result in run(tables[name], id, call, args):
            tell(id=id, value=shown(result))
    except Exception as error:
        end = f"{type(error).__name__}: {error}"
    tell(id=id, end=end)


if __name__ == "__main__":
    for line in sys.stdin:
        threading.Thread(target=answer, kwargs=json.loads(line), daemon=True).start()
