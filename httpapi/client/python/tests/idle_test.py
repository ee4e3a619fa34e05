"""Tests AsyncTable's idle connections on asyncio and uvloop, against a fake node. See tests/e2e/sdk."""

import asyncio
import contextlib
import itertools
import os
import socket
import ssl
import struct
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import uvloop

import dht

PATIENCE = 30  # seconds after which a test fails
CERTIFICATES = os.environ["CERTIFICATES"]
WRITTEN = b'HTTP/1.1 200 OK\r\nDHT-Served-By: a\r\nETag: "7"\r\nContent-Length: 0\r\n\r\n'


def close(connection):
    connection.close()


def reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def give_notice(connection):
    connection.sendall(b"HTTP/1.1 408 Request Timeout\r\nConnection: close\r\n\r\n")


async def pass_turns(count):
    for _ in range(count):
        await asyncio.sleep(0)


class Node(contextlib.ExitStack):
    """Answers requests when the test says so, and has a table that knows only this node."""

    def __init__(self, tls):
        super().__init__()
        self.thread = self.enter_context(ThreadPoolExecutor(1))
        self.listener = self.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.listener.settimeout(PATIENCE)
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER) if tls else None
        if tls:
            self.context.load_cert_chain(f"{CERTIFICATES}/node.crt", f"{CERTIFICATES}/node.key")
        self.address = f"localhost:{self.listener.getsockname()[1]}"
        self.table = dht.AsyncTable(self.address, ca=f"{CERTIFICATES}/ca.crt" if tls else "",
                                    timeout=PATIENCE)

    def answer(self, connection):
        if not connection:
            connection = self.listener.accept()[0]
            connection.settimeout(PATIENCE)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.context:
                connection = self.context.wrap_socket(connection, server_side=True)
            self.enter_context(connection)
        connection.recv(1 << 16)
        connection.sendall(WRITTEN)
        return connection

    async def put(self, connection=None):
        """Returns the connection of a write, which has to be the given one or else a new one."""
        answering = self.thread.submit(self.answer, connection)
        await self.table.put("k", "v")  # It is never repeated, so a closed connection makes it Unknown.
        return answering.result()


class IdleTest(unittest.TestCase):
    def run_everywhere(self, test, **labels):
        for loops, tls in itertools.product([asyncio, uvloop], [False, True]):
            with self.subTest(loop=loops.__name__, tls=tls, **labels), Node(tls) as node:
                with contextlib.closing(loops.new_event_loop()) as loop:
                    try:
                        loop.run_until_complete(test(node))
                    finally:
                        loop.run_until_complete(node.table.close())

    def test_reuses_an_open_connection(self):
        async def test(node):
            await node.put(await node.put())

        self.run_everywhere(test)
        with mock.patch("select.poll", None):  # as on Windows
            self.run_everywhere(test, poll=False)

    def test_sends_no_request_until_other_ready_tasks_have_run(self) -> None:
        async def test(node: Node) -> None:
            connection = await node.put()
            idle, = node.table._nodes.network.pool(node.address).idle

            with mock.patch.object(idle, "send", wraps=idle.send) as send:
                put = asyncio.ensure_future(node.put(connection))
                await pass_turns(1)
                sent_in_first_turn = send.call_count
                await put

            self.assertEqual((sent_in_first_turn, send.call_count), (0, 1))

        self.run_everywhere(test)

    def test_writes_to_no_connection_that_the_node_has_ended(self):
        async def test(node):
            end(await node.put())
            await pass_turns(turns)  # The event loop has not noticed it, or has got any part of the way.
            for _ in range(2):  # These take the numbers of the sockets that are closed.
                node.enter_context(socket.socket(type=socket.SOCK_DGRAM))
            await node.put()

        for end, turns in itertools.product([close, reset, give_notice], range(4)):
            self.run_everywhere(test, end=end.__name__, turns=turns)
        with mock.patch("select.poll", None):
            end, turns = close, 3
            self.run_everywhere(test, poll=False)

    def test_sees_a_notice_that_tls_has_read_while_paused(self):
        async def test(node):
            connection = await node.put()
            idle, = node.table._nodes.network.pool(node.address).idle
            idle.data_received(b"the reader")
            idle.data_received(b"is behind")
            await idle.receive(0)

            give_notice(connection)
            await pass_turns(3)
            await node.put()

        self.run_everywhere(test)


unittest.main()
