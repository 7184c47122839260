"""Dialling other controllers: malformed frames, and requests that are cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import gc
import logging
import threading
import time
from pathlib import Path

import pytest

from clusters.proxy_pair import EPOCH
from dbaccessor.client import connectors
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.epoch import Epoch
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.network import dial, handshake
from dbaccessor.network.dial import AddressBook, Caller, Dialer, DialError
from dbaccessor.network.handshake import Answer
from dbaccessor.network.tls.tls_contexts import Keyring
from message_facts import with_facts
from samples import timings
from samples.certificate_authority import TestAuthority


def dialer(port: int) -> Dialer:
    return Dialer(Caller("u", EPOCH, "0", 100), AddressBook(port, {"1": "127.0.0.1"}), timings.PATIENT)


def test_frames_are_bounded_and_typed():
    with pytest.raises(handshake.BadFrame, match="too long"):
        handshake.body_length(handshake.HEADER.pack(handshake.MAGIC, handshake.MAX_FRAME + 1))
    with pytest.raises(handshake.BadFrame, match="cannot read the preamble"):
        handshake.decode(handshake.Answer, b'{"accepted": 5}')
    assert dial.Caller().name == ""


# What msgspec has errors of other kinds for than for all the rest.
NO_TEXT = b'{"accepted":true,"purpose":"identity","done":true,"reason":"\xff","target":"\xff"}'
TOO_DEEP = b'{"accepted":true,"purpose":"identity","done":true,"reason":"","later":' + 100_000 * b"["


@pytest.mark.parametrize("body", [NO_TEXT, TOO_DEEP], ids=["no text", "too deep"])
@pytest.mark.parametrize("kind", [handshake.Hello, handshake.Answer, handshake.Outcome])
def test_non_utf8_or_too_deep_frame_raises_bad_frame(kind: type, body: bytes):
    with pytest.raises(handshake.BadFrame, match="cannot read the preamble"):
        handshake.decode(kind, body)


@pytest.mark.parametrize("body", [NO_TEXT, TOO_DEEP], ids=["no text", "too deep"])
def test_bad_frame_in_an_answer_raises_dial_error(body: bytes):
    async def ask() -> None:
        left = asyncio.Event()

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readexactly(handshake.HEADER.size)
            writer.write(handshake.HEADER.pack(handshake.MAGIC, len(body)) + body)
            with contextlib.suppress(ConnectionResetError):
                await reader.read()
            writer.transport.abort()
            left.set()

        async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
            conversation = dial.Conversation(dialer(server.sockets[0].getsockname()[1]), "127.0.0.1")
            with pytest.raises(DialError, match=with_facts("not responding", "preamble")):
                await conversation.ask()
            await left.wait()

    asyncio.run(ask())


def test_cancelled_ask_leaves_no_connection_closing(proxy: Proxy, tmp_path: Path):
    """A caller that ends its loop right afterwards would get a warning about a connection that is still closing."""
    authority = TestAuthority()
    proxy.keyring = Keyring(authority.write(tmp_path / "1", "1"), "1")
    assert proxy.listening is not None
    made = dialer(proxy.listening[1])
    made.keyring = Keyring(authority.write(tmp_path / "0", "0"), "0")

    async def ask_for(seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await made.ask("127.0.0.1")

    began = time.monotonic()
    asyncio.run(ask_for(5))
    whole = time.monotonic() - began
    for part in range(50):
        asyncio.run(ask_for(whole * part / 50))
    gc.collect()


def test_request_that_fails_after_its_caller_has_timed_out_logs_nothing(tmp_path: Path, caplog):
    async def ask() -> None:
        writers = asyncio.Queue()
        async with await asyncio.start_server(lambda _, writer: writers.put_nowait(writer), "127.0.0.1", 0) as server:
            made = dialer(server.sockets[0].getsockname()[1])
            made.keyring = Keyring(TestAuthority().write(tmp_path / "0", "0"), "0")
            made.timing = dataclasses.replace(made.timing, ask_seconds=0.5)
            with contextlib.closing(dial.Conversation(made, "127.0.0.1", patient=True)) as conversation:
                with pytest.raises(DialError, match="not responding"):
                    await conversation.ask()
                requests = asyncio.all_tasks() - {asyncio.current_task()}
                (await writers.get()).close()
                await asyncio.wait(requests)

    asyncio.run(ask())

    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []


def test_late_answer_and_later_searches_reuse_one_tls_handshake(proxy: Proxy, tmp_path: Path, monkeypatch):
    authority, handshakes, may_answer = TestAuthority(), [], threading.Event()
    proxy.keyring = Keyring(authority.write(tmp_path / "1", "1"), "1")
    proxy.facts = Answer(accepted=True, controller_id="1", epoch=Epoch(1, "a"), name="controller-1-7", leading=True)
    keyring = Keyring(authority.write(tmp_path / "0", "0"), "0")
    connector = OutsideConnector(lambda: {"1": "127.0.0.1"}, proxy.listening[1], keyring=keyring)
    greet = proxy._authenticate

    async def greet_late(*arguments):
        handshakes.append(1)
        await asyncio.to_thread(may_answer.wait, 30)
        return await greet(*arguments)

    monkeypatch.setattr(proxy, "_authenticate", greet_late)
    monkeypatch.setattr(dial, "_PATIENCE", 60)
    monkeypatch.setattr(connectors, "_LINGER_SECONDS", 30)
    monkeypatch.setattr("dbaccessor.member.proxy.proxy._PREAMBLE_SECONDS", 30)

    async def search() -> list[str]:
        connector.dialer.timing = dataclasses.replace(timings.PATIENT, ask_seconds=0.5)
        first = await connector.leader_name(deadline=time.monotonic() + 0.75)
        may_answer.set()
        return [first, *[await connector.leader_name(deadline=time.monotonic() + 30) for _ in range(2)]]

    assert asyncio.run(search()) == ["", "controller-1-7", "controller-1-7"]
    assert len(handshakes) == 1
    gc.collect()  # An open connection would be reported now.
