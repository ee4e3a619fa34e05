"""Calls the node in DHT_ADDR while other work delays the client. See connections_test.go."""

import asyncio
import sys
import threading
import time

import dht

ROUNDS = 20
OPERATIONS = [dht.Op("get", "k")]


def compete_for_interpreter() -> None:
    while True:
        sum(range(1000))


def call_beside_thread() -> None:
    threading.Thread(target=compete_for_interpreter, daemon=True).start()
    with dht.Table() as table:
        for _ in range(ROUNDS):
            table.put("k", "v")
            table.get("k")
            table.batch(OPERATIONS)
            table.atomic(OPERATIONS)
            print(list(table.keys("k")))


def block_every_turn() -> None:
    time.sleep(0.005)
    asyncio.get_running_loop().call_soon(block_every_turn)


async def call_on_busy_loop() -> None:
    block_every_turn()
    async with dht.AsyncTable() as table:
        for _ in range(ROUNDS):
            await table.put("k", "v")
            await table.get("k")
            await table.batch(OPERATIONS)
            await table.atomic(OPERATIONS)
            print([key async for key in table.keys("k")])


if sys.argv[1] == "asyncio":
    asyncio.run(call_on_busy_loop())
else:
    call_beside_thread()
