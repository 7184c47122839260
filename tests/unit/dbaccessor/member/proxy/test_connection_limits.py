"""The proxy's connection limits: a flood of connections does not keep controllers out."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import threading

import pytest

from clusters.proxy_pair import Controller, ask, connect, frame, joining, raw, wait_for_log
from dbaccessor.member.proxy import proxy
from dbaccessor.network import handshake
from dbaccessor.network.dial import Caller, Conversation, Dialer, DialError, RefusedByPeer


def test_silent_connections_do_not_keep_a_controller_out(pair):
    zero, one = pair
    with contextlib.ExitStack() as stack:
        for _ in range(proxy._MAX_STRANGERS + 20):
            stack.enter_context(raw(one))
        assert ask(zero).controller_id == "1"
        near, far = connect(zero, one)
        near.close()
        far.close()


def flood(controller: Controller, stack: contextlib.ExitStack, count: int) -> list[int]:
    """Connect `count` times before the proxy can accept.

    Return the number of connections served at each loop iteration, until all are accepted or it stops changing.
    """
    served: list[int] = []
    done = threading.Event()
    own = controller.proxy

    async def poll() -> None:
        while own.thread.serving and served.count(len(own.thread.serving)) < 500:
            served.append(len(own.thread.serving))
            await asyncio.sleep(0)
        done.set()

    def connect_all() -> None:
        """On the proxy's own thread, so nothing else happens there meanwhile."""
        for _ in range(count):
            stack.enter_context(raw(controller))
        own.thread.loop.call_soon(begin)

    def begin() -> None:
        if not own.thread.serving:
            own.thread.loop.call_soon(begin)
            return
        looking.append(own.thread.loop.create_task(poll()))

    looking: list[asyncio.Task[None]] = []
    own.thread.loop.call_soon_threadsafe(connect_all)
    assert done.wait(10)
    return served


def test_flood_is_accepted_one_connection_per_loop_iteration(pair, monkeypatch):
    monkeypatch.setattr(proxy, "_MAX_STRANGERS", 1000)
    monkeypatch.setattr(proxy, "_PREAMBLE_SECONDS", 30)
    _, one = pair
    with contextlib.ExitStack() as stack:
        served = flood(one, stack, 100)

    assert max(served) == 100
    assert len(set(served)) > 50, "other tasks ran while the flood was accepted"


def test_each_unidentified_connection_over_the_limit_evicts_another(pair, monkeypatch):
    monkeypatch.setattr(proxy, "_MAX_STRANGERS", 4)
    monkeypatch.setattr(proxy, "_PREAMBLE_SECONDS", 30)
    _, one = pair
    with contextlib.ExitStack() as stack:
        served = flood(one, stack, 100)

    assert served[-1] == 4
    assert max(served) < 20, "evicted connections were closed before all were accepted"


def test_connections_over_the_limit_are_refused_immediately(pair, monkeypatch, caplog):
    monkeypatch.setattr(proxy, "_MAX_CONNECTIONS", 1)
    zero, one = pair
    near, far = connect(zero, one)

    with pytest.raises(DialError):
        ask(zero)
    wait_for_log(caplog, "refused a connection: the limit of 1 connections has been reached")
    near.close()
    far.close()


@pytest.mark.parametrize("tls", [True, False])
def test_client_limit_does_not_keep_raft_out(start, monkeypatch, caplog, tls):
    assert proxy._MAX_CLIENTS + proxy._MAX_STRANGERS < proxy._MAX_CONNECTIONS
    monkeypatch.setattr(proxy, "_MAX_CONNECTIONS", 12)
    monkeypatch.setattr(proxy, "_MAX_CLIENTS", 3)
    zero, one = start("0", tls=tls), start("1", tls=tls)
    zero.meet(one)
    words = one.refused

    async def flood() -> None:
        writers = [(await zero.dialer.open_client(one.name))[1] for _ in range(2)]
        writers.append((await zero.dialer.open_stream(one.name, "terms"))[1])
        for purpose in ("client", "terms") * 3:
            with pytest.raises(RefusedByPeer, match="3 clients"):
                await zero.dialer.open_stream(one.name, purpose)
        assert (await zero.dialer.ask("127.0.0.1")).controller_id == "1"
        assert (await zero.dialer.membership(one.name, joining(zero), 5)).done
        os.close(await asyncio.to_thread(zero.raft_dialer.connect, one.name))

        writers[-1].transport.abort()
        while len(one.proxy.admitted.connections) > 2:
            await asyncio.sleep(0.01)
        writers.append((await zero.dialer.open_client(one.name))[1])
        for writer in writers:
            writer.transport.abort()
        await asyncio.sleep(0.05)  # What was aborted is closed in a later turn.

    asyncio.run(asyncio.wait_for(flood(), 20))

    assert words == ["crowded"] * 6
    wait_for_log(caplog, "refused member 0 (client): this node has reached its limit of 3 clients")


def test_leader_searches_over_the_limit_never_evict_a_controller(pair, monkeypatch):
    monkeypatch.setattr(proxy, "_MAX_CLIENTS", 3)
    zero, one = pair
    outside = Dialer(Caller(), zero.dialer.book, zero.dialer.timing)
    outside.keyring = zero.dialer.keyring

    async def flood() -> None:
        searchers = [Conversation(outside, "127.0.0.1") for _ in range(10)]
        member = Conversation(zero.dialer, "127.0.0.1")
        for each in [*searchers, member, *searchers]:
            assert (await each.ask()).controller_id == "1"
        dialled = member._open
        async with asyncio.timeout(10):
            while len(one.proxy.thread.serving) > 4:
                await asyncio.sleep(0.01)
        await member.ask()
        assert member._open is dialled
        for each in [*searchers, member]:
            each.close()
        await asyncio.sleep(0.05)  # What was aborted is closed in a later turn.

    asyncio.run(flood())


def test_idle_conversation_is_closed_without_a_log_line(pair, monkeypatch, caplog):
    monkeypatch.setattr(proxy, "_QUESTION_SECONDS", 0.1)
    zero, one = pair

    async def ask_once() -> None:
        conversation = Conversation(zero.dialer, "127.0.0.1")
        await conversation.ask()
        async with asyncio.timeout(10):
            while one.proxy.thread.serving:
                await asyncio.sleep(0.01)
        assert (await conversation.ask()).controller_id == "1"
        conversation.close()
        await asyncio.sleep(0.05)

    asyncio.run(ask_once())
    assert "did not send a complete preamble" not in caplog.text


def test_refused_connections_are_evicted_like_unidentified_ones(pair, monkeypatch):
    """The callers neither read nor close, so each refusal lasts until its timeout."""
    monkeypatch.setattr(proxy, "_MAX_CLIENTS", 0)
    monkeypatch.setattr(proxy, "_MAX_STRANGERS", 4)
    zero, one = pair

    assert zero.dialer.keyring is not None
    hello = zero.dialer.encode(zero.dialer.caller.hello("client", target=one.name))
    with contextlib.ExitStack() as stack:
        for _ in range(20):
            context = zero.dialer.keyring.current().client
            stream = stack.enter_context(context.wrap_socket(stack.enter_context(raw(one))))
            stream.sendall(hello)
            assert not handshake.decode(handshake.Answer, frame(stream)).accepted
        assert len(one.proxy.thread.serving) <= 8


def test_the_proxy_accepts_again_after_it_had_no_free_descriptor(start, monkeypatch, caplog):
    accept = proxy.accept

    async def fail_once(_):
        monkeypatch.setattr(proxy, "accept", accept)
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr(proxy, "accept", fail_once)
    one = start("1")
    wait_for_log(caplog, "Too many open files")
    zero = start("0")
    zero.meet(one)

    assert ask(zero).accepted


def test_the_memory_of_logged_refusals_is_bounded(caplog, monkeypatch):
    monkeypatch.setattr(proxy, "_MAX_CONNECTIONS", 2)
    admitted = proxy.Proxy(None, None).admitted

    for caller in "aabca":
        admitted.count_and_log(caller, "tls", "refused")

    assert [message[0] for message in caplog.messages] == list("abca")
