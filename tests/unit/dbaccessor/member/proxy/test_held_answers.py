"""What a client receives if it begins a transaction while the leader is draining."""

import asyncio
import contextlib
import socket

import pytest

from dbaccessor.client.local_transactions.leader_requests import ask_for_grant
from dbaccessor.dqlite.protocol import pipeline, wire
from dbaccessor.dqlite.protocol.unanswered import PendingResponses
from dbaccessor.member.proxy.pump import Pump
from dbaccessor.network.tls_stream import Stream
from fakes import fake_node

QUERY = wire.encode(wire.Request(wire.RequestType.QUERY_SQL, (0, "SELECT ?"), (1,)))


@contextlib.asynccontextmanager
async def holding(requests, answers):
    """Let the node answer during a drain, one answer at a time. Yield the pump and the sockets of client and node."""
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as stack:
        client, outer, inner, node = (stack.enter_context(end) for _ in range(2) for end in socket.socketpair())
        client.setblocking(False)
        node.setblocking(False)
        pending_responses = PendingResponses(loop.time)
        pump = Pump(Stream(outer), inner, node=False, pending_responses=pending_responses, is_draining=lambda: True)
        running = asyncio.create_task(pump.run())
        async with asyncio.timeout(20):
            client.send(wire.HELLO + requests)
            await loop.sock_recv(node, 1000)
            for answer in answers:
                pending = pending_responses._count
                node.send(answer)
                while pending_responses._count == pending:
                    await asyncio.sleep(0.001)
            assert pump.is_held
            yield pump, client, node
            client.close()
            await running


async def received_after_drain(requests, answers):
    async with holding(requests, answers) as (pump, client, _):
        pump.resume()
        return await asyncio.get_running_loop().sock_recv(client, 1000)


def test_response_to_begin_is_sent_after_the_drain():
    assert asyncio.run(received_after_drain(pipeline.LOCK, [fake_node.result()])) == fake_node.result()


@pytest.mark.parametrize("is_split", [False, True])
def test_a_grant_from_before_the_end_of_the_drain_is_never_sent(is_split):
    answers = [fake_node.result(), fake_node.rows(1)]

    assert not asyncio.run(
        received_after_drain(
            pipeline.LOCK + ask_for_grant(with_time=True), answers if is_split else [b"".join(answers)]
        )
    )


def test_client_that_does_not_wait_for_the_held_response_gets_both_in_order():
    async def play():
        loop = asyncio.get_running_loop()
        async with holding(pipeline.LOCK, [fake_node.result()]) as (pump, client, node):
            client.send(QUERY)
            await loop.sock_recv(node, 1000)
            node.send(fake_node.rows(1))

            assert await loop.sock_recv(client, 1000) == fake_node.result() + fake_node.rows(1)
            assert not pump.is_held

    asyncio.run(play())


def test_resume_for_a_client_that_has_left_ends_its_connection_to_the_node():
    async def play():
        async with holding(pipeline.LOCK, [fake_node.result()]) as (pump, client, node):
            client.close()
            pump.resume()

            assert await asyncio.get_running_loop().sock_recv(node, 1000) == b""

    asyncio.run(play())


def test_response_after_the_drain_reaches_a_slow_client_intact():
    answer = fake_node.rows(*range(3000))

    async def play():
        loop = asyncio.get_running_loop()
        async with holding(pipeline.LOCK, [fake_node.result()]) as (pump, client, node):
            pump.outer.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
            pump.resume()
            await loop.sock_recv(client, 1000)
            client.send(QUERY)
            await loop.sock_recv(node, 1000)
            await loop.sock_sendall(node, answer)
            received = b""
            while len(received) < len(answer) and (part := await loop.sock_recv(client, 1000)):
                received += part
            return received

    assert asyncio.run(play()) == answer
