"""Dialling a peer for raft: when a failed attempt is retried, and when it is not."""

from __future__ import annotations

import asyncio
import dataclasses
import socket
import threading
import time
from collections.abc import Callable, Iterator

import msgspec
import pytest

from clusters.proxy_pair import EPOCH, free_port
from dbaccessor.member.proxy.proxy_thread import ProxyThread
from dbaccessor.member.proxy.raft_dial import RaftDialer
from dbaccessor.network.dial import AddressBook, Caller, Dialer, DialError, RefusedByPeer
from dbaccessor.state.identity import Epoch
from samples import timings

NAME = "controller-1-101"


@pytest.fixture
def dial_raft() -> Iterator[Callable[..., RaftDialer]]:
    """A function that makes the dialer of controller 0, which knows controller 1 on loopback."""
    thread = ProxyThread()

    def make(port: int, **seconds: float) -> RaftDialer:
        pace = dataclasses.replace(timings.PATIENT, **seconds)
        return RaftDialer(
            Dialer(Caller("u", EPOCH, "0", 100), AddressBook(port, {"1": "127.0.0.1"}), pace),
            thread,
            lambda: lambda _: None,
        )

    thread.start()
    yield make
    asyncio.run(thread.stop())


def seconds_to_fail(made: RaftDialer) -> float:
    started = time.monotonic()
    with pytest.raises(DialError):
        made.connect(NAME)
    return time.monotonic() - started


def test_a_peer_that_was_never_seen_gets_one_attempt(dial_raft):
    assert seconds_to_fail(dial_raft(free_port())) < 1


def test_recently_seen_peer_is_retried_for_persist_seconds(dial_raft):
    made = dial_raft(free_port(), persist_seconds=0.4)
    made.dialer.saw("1")
    assert 0.4 < seconds_to_fail(made) < 2.5


def test_stop_ends_the_retries_and_go_on_resumes_them(dial_raft):
    made = dial_raft(free_port())
    made.dialer.saw("1")
    made.stop()
    assert seconds_to_fail(made) < 1

    made.resume()
    threading.Timer(0.3, made.stop).start()
    assert 0.2 < seconds_to_fail(made) < 2.5  # It was under way.


def test_starting_node_is_retried_for_starting_seconds(proxy, dial_raft):
    assert proxy.listening is not None
    made = dial_raft(proxy.listening[1], starting_seconds=0.4)
    assert 0.4 < seconds_to_fail(made) < 2.5


@pytest.mark.parametrize(
    "other", [{"cluster_uuid": "v"}, {"epoch": Epoch(2, "bb")}, {"epoch": Epoch(1, "bb")}, {"name": "controller-1-999"}]
)
def test_node_of_another_cluster_epoch_or_name_is_refused_immediately(proxy, dial_raft, other):
    proxy.facts = msgspec.structs.replace(proxy.facts, **other)
    made = dial_raft(proxy.listening[1])
    made.dialer.saw("1")
    started = time.monotonic()
    with pytest.raises(RefusedByPeer) as refused:
        made.connect(NAME)
    assert time.monotonic() - started < 1
    assert refused.value.answer.name == proxy.facts.name


def test_unknown_address_fails_immediately_with_a_reason(dial_raft):
    with pytest.raises(DialError, match="no address is known for member 7"):
        dial_raft(1).connect("controller-7-7")


def test_garbage_instead_of_the_preamble_raises_dial_error(dial_raft):
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            stream, _ = server.accept()
            with stream:
                stream.recv(4096)
                stream.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

        thread = threading.Thread(target=serve)
        thread.start()
        with pytest.raises(DialError, match="did not send a valid preamble"):
            dial_raft(server.getsockname()[1]).connect(NAME)
        thread.join()


def test_a_dial_that_is_cancelled_on_the_proxys_thread_fails_as_a_connection_error(start):
    async def dial():
        raise asyncio.CancelledError

    with pytest.raises(ConnectionAbortedError, match="stopping"):
        start("0").proxy.thread.wait_for(dial(), 30)
