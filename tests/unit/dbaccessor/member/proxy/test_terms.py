"""The proxy's reports of raft terms, and which run of the node they belong to."""

from __future__ import annotations

import asyncio
import socket
import time

import pytest

from clusters.proxy_pair import Controller, connect, wait_for_log
from dbaccessor.client.sync import dialing
from dbaccessor.dqlite.raft import protocol, read_index
from dbaccessor.dqlite.raft.read_index import ReadIndex
from dbaccessor.member.proxy import transport
from dbaccessor.network.raft_terms import RemoteTerms, TermReport
from samples.raft_messages import append_entries, append_entries_result, message, opening, request_vote, words


def test_raft_connection_is_closed_while_no_terms_are_tracked(pair):
    """The node is about to stop or start. No term report would cover the entries that it acknowledged now."""
    zero, one = pair
    one.terms = None
    near = socket.socket(fileno=zero.raft_dialer.connect(one.name))
    near.settimeout(5)
    with near:
        assert near.recv(1) == b""


def ask_terms(asker: Controller, asked: Controller, times: int = 1) -> list[TermReport | None]:
    """Ask one controller for its term report this many times, over one connection."""

    async def play() -> list[TermReport | None]:
        remote = RemoteTerms(*await asker.dialer.open_stream(asked.name, "terms"))
        said = []
        for _ in range(times):
            answer = asyncio.get_running_loop().create_future()
            said.append(await answer if remote.ask(answer.set_result, deadline_seconds=5) else None)
        remote.close()
        return said

    return asyncio.run(play())


def tell_other_than(before: TermReport, asker: Controller, asked: Controller) -> None:
    """Wait until the term report differs from `before`."""
    deadline = time.monotonic() + 5
    while ask_terms(asker, asked) == [before]:
        assert time.monotonic() < deadline, f"still {before}"
        time.sleep(0.01)


@pytest.mark.parametrize("tls", [True, False])
def test_term_is_reported_before_the_node_has_the_whole_message(start, tls):
    zero, one = start("0", tls=tls), start("1", tls=tls)
    zero.meet(one)
    one.meet(zero)
    near, far = connect(zero, one)
    with near, far:
        near.sendall(opening(zero.dqlite_id) + append_entries(3, 64)[:-64])
        tell_other_than(TermReport(1), zero, one)
        assert ask_terms(zero, one, 3) == [TermReport(3, zero.dqlite_id, 3)] * 3
        near.sendall(bytes(64) + append_entries_result(5))
        tell_other_than(TermReport(3, zero.dqlite_id, 3), zero, one)
        assert ask_terms(zero, one) == [TermReport(5, zero.dqlite_id, 3)]


@pytest.mark.parametrize("guarding", ["sender", "receiver"])
def test_no_vote_request_passes_behind_an_unparsable_message(pair, caplog, monkeypatch, guarding):
    zero, one = pair
    monkeypatch.setattr(zero.raft_dialer, "_on_unparsed", transport._RaftTraffic(lambda: zero.terms).record_unparsed)
    if guarding == "receiver":  # An earlier version forwards what it cannot parse.
        monkeypatch.setattr(zero.raft_dialer, "_guard", lambda _stream, _repeats, data: data)
    longer_result = message(protocol.APPEND_ENTRIES_RESULT, words(3, 0, 7, 0, 0))
    near, far = connect(zero, one)
    with near, far, far.makefile("rb") as filter_incoming:
        near.sendall(opening(8))
        assert filter_incoming.read(len(opening(8))) == opening(8)

        near.sendall(longer_result + request_vote(3, pre=False, candidate=8))

        assert filter_incoming.read(1) == b""
    wait_for_log(caplog, "closing raft connections because it cannot parse")
    assert "a header of 40 bytes" in (zero if guarding == "sender" else one).terms.unparsed


def test_node_restart_closes_the_terms_connection(pair):
    zero, one = pair

    async def play() -> list[object]:
        remote = RemoteTerms(*await zero.dialer.open_stream(one.name, "terms"))
        said: list[object] = []
        for terms in (one.terms, one.run(7), None):
            one.terms = terms
            answer = asyncio.get_running_loop().create_future()
            said.append(remote.ask(answer.set_result, deadline_seconds=5) and await answer)
        return said

    assert asyncio.run(play()) == [TermReport(1), None, False]


@pytest.mark.parametrize("purpose", ["raft", "terms"])
def test_connection_for_a_replaced_node_never_reaches_the_new_one(pair, purpose):
    """The own node may be replaced right after the preamble is answered, and the new one has other terms."""
    zero, one = pair
    one.terms = one.run(0, dqlite_id=one.dqlite_id + 1)
    if purpose == "terms":
        assert ask_terms(zero, one) == [None]
        return
    near = socket.socket(fileno=zero.raft_dialer.connect(one.name))
    near.settimeout(5)
    with near:
        assert near.recv(1) == b""


def test_remote_terms_closes_after_a_missed_deadline(pair):
    zero, one = pair

    async def play() -> None:
        remote = RemoteTerms(*await zero.dialer.open_stream(one.name, "terms"))
        answer = asyncio.get_running_loop().create_future()
        assert remote.ask(answer.set_result, deadline_seconds=5)
        await answer
        one.proxy.thread.loop.call_soon_threadsafe(time.sleep, 0.5)
        answer = asyncio.get_running_loop().create_future()
        assert remote.ask(answer.set_result, deadline_seconds=0.05)
        assert not remote.ask(answer.set_result, deadline_seconds=0.05), "one request at a time"
        assert await answer is None
        assert not remote.ask(answer.set_result, deadline_seconds=0.05), "the connection is closed"

    asyncio.run(play())


def test_proxy_reports_the_read_index(start):
    zero, one = start("0", tls=False), start("1", tls=False)
    zero.meet(one)
    one.meet(zero)
    one.terms.indexes = read_index.Indexes(lambda: 9)
    one.terms.indexes.record_sent(protocol.Message(protocol.APPEND_ENTRIES, (3, 11, 3, 9, 0), 0))

    with dialing.open_socket(zero.dialer, zero.dialer.caller, one.name, "read-index") as asked:
        asked.send(b"?")
        response = dialing.read_exactly(asked, 96)  # 0.11.0 reads this many bytes.

    assert ReadIndex.decode(response) == ReadIndex(3, needed=11, commit=9, changed=11)
