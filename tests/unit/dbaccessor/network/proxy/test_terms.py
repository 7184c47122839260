"""What the proxy tells of raft's terms, and of which run of the node."""

from __future__ import annotations

import asyncio
import socket
import time

import pytest

from dbaccessor.network.raftterms import RemoteTerms, TermReport
from proxypair import Controller, connect, told
from rafttalk import append_entries, append_entries_result, opening


def test_no_raft_comes_to_a_node_that_nobody_listens_for(pair):
    """It is about to stop, or to start: what it would acknowledge now, no voter's word would tell of."""
    zero, one = pair
    one.terms = None
    near = socket.socket(fileno=zero.raft_dialer.connect(one.name))
    near.settimeout(5)
    with near:
        assert near.recv(1) == b""


def ask_terms(asker: Controller, asked: Controller, times: int = 1) -> list[TermReport | None]:
    """Ask one controller so often, over one connection, what it knows of terms."""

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
    """Wait until what was sent has passed."""
    deadline = time.monotonic() + 5
    while ask_terms(asker, asked) == [before]:
        assert time.monotonic() < deadline, f"still {before}"
        time.sleep(0.01)


@pytest.mark.parametrize("tls", [True, False])
def test_a_term_is_told_before_the_node_has_the_message_that_it_came_in(start, tls):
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


def test_what_is_not_understood_still_arrives_and_no_terms_are_told_from_then_on(pair, caplog):
    zero, one = pair
    near, far = connect(zero, one)
    with near, far:
        near.sendall(b"something else")
        assert far.recv(100) == b"something else"
        assert ask_terms(zero, one) == [None]
        told(caplog, "cannot parse raft messages")


def test_another_run_of_the_node_ends_the_conversation_about_the_one_before(pair):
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
def test_whoever_means_a_node_that_was_replaced_meanwhile_gets_nothing_of_the_other_s(pair, purpose):
    """Between the answer to the preamble and the next step the own node may be another one: it tells of other terms."""
    zero, one = pair
    one.terms = one.run(0, dqlite_id=one.dqlite_id + 1)
    if purpose == "terms":
        assert ask_terms(zero, one) == [None]
        return
    near = socket.socket(fileno=zero.raft_dialer.connect(one.name))
    near.settimeout(5)
    with near:
        assert near.recv(1) == b""


def test_one_that_does_not_answer_is_given_up_at_the_deadline(pair):
    zero, one = pair

    async def play() -> None:
        remote = RemoteTerms(*await zero.dialer.open_stream(one.name, "terms"))
        answer = asyncio.get_running_loop().create_future()
        assert remote.ask(answer.set_result, deadline_seconds=5)
        await answer
        one.proxy.thread.loop.call_soon_threadsafe(time.sleep, 0.5)
        answer = asyncio.get_running_loop().create_future()
        assert remote.ask(answer.set_result, deadline_seconds=0.05)
        assert not remote.ask(answer.set_result, deadline_seconds=0.05), "one question at a time"
        assert await answer is None
        assert not remote.ask(answer.set_result, deadline_seconds=0.05), "it is closed"

    asyncio.run(play())
