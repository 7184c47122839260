"""A leader's transport closes a connection full of duplicates, unless that follower has acknowledged them."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import socket

import pytest

from dbaccessor.member.proxy import transport
from samples import raft_messages

ENTRIES = raft_messages.append_entries(3, 80_000, after=10)
NEXT = raft_messages.append_entries(3, 8, after=11)


@pytest.mark.parametrize(
    ("acknowledged_by", "last_index", "arrives"),
    [("follower", 11, True), ("follower", 10, False), ("other", 11, False)],
)
def test_entries_behind_duplicates_arrive_only_after_an_acknowledgement(
    start, tmp_path, acknowledged_by, last_index, arrives
):
    leader, follower = start("0", tls=False), start("1", tls=False)
    leader.meet(follower)
    leader.terms.progress.record_stored(follower.dqlite_id + (acknowledged_by == "other"), last_index)

    def send(raft_dialer):
        near = socket.socket(fileno=raft_dialer.connect(follower.name))
        far, _ = follower.node.accept()
        arrived = b""
        with near, far:
            far.settimeout(10)
            with contextlib.suppress(ConnectionError):
                near.sendall(raft_messages.opening(8) + 4 * ENTRIES + NEXT)
                near.shutdown(socket.SHUT_WR)
            while part := far.recv(1 << 20):
                arrived += part
        return arrived

    async def play():
        dialer, proxy, raft_dialer = transport.create(
            on_request=None, on_hello=print, on_answer=print, terms=lambda: leader.terms
        )
        dialer.caller, dialer.book = leader.dialer.caller, leader.dialer.book
        dialer.timing = dataclasses.replace(dialer.timing, lag_seconds=1e-9)
        proxy.start()
        try:
            return await asyncio.to_thread(send, raft_dialer)
        finally:
            await proxy.stop()

    arrived = asyncio.run(play())

    assert arrived.startswith(raft_messages.opening(8) + ENTRIES)
    assert arrived.endswith(NEXT) == arrives
