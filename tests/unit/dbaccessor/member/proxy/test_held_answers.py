"""What a client gets that begins a transaction while the leader drains."""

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


async def received_after_drain(requests, answers):
    """Let the node answer during a drain, one answer at a time. Return what the client gets first."""
    loop = asyncio.get_running_loop()
    with contextlib.ExitStack() as stack:
        client, outer, inner, node = (stack.enter_context(end) for _ in range(2) for end in socket.socketpair())
        client.setblocking(False)
        node.setblocking(False)
        owed = PendingResponses(loop.time)
        pump = Pump(Stream(outer), inner, node=False, owed=owed, is_draining=lambda: True)
        running = asyncio.create_task(pump.run())
        async with asyncio.timeout(20):
            client.send(wire.HELLO + requests)
            await loop.sock_recv(node, 1000)
            for answer in answers:
                pending = owed._count
                node.send(answer)
                while owed._count == pending:
                    await asyncio.sleep(0.001)
            assert pump.is_held
            pump.resume()
            received = await loop.sock_recv(client, 1000)
            client.close()
            await running
        return received


def test_the_answer_to_begin_is_sent_after_the_drain():
    assert asyncio.run(received_after_drain(pipeline.LOCK, [fake_node.result()])) == fake_node.result()


@pytest.mark.parametrize("is_split", [False, True])
def test_a_grant_from_before_the_end_of_the_drain_is_never_sent(is_split):
    answers = [fake_node.result(), fake_node.rows(1)]

    assert not asyncio.run(
        received_after_drain(
            pipeline.LOCK + ask_for_grant(with_time=True), answers if is_split else [b"".join(answers)]
        )
    )
