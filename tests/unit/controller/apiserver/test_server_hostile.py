"""An unauthenticated or broken client of the API server loses its own connection, and affects no other."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import json
import os
import resource
import select
import socket
import ssl
import struct
import subprocess
import sys
from pathlib import Path

import pytest
import websockets
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from clusters.apiserver import Served, serve, serving, until
from controller.api import messages, passwords
from controller.api.connection import Connection, ConnectionEnded
from controller.api.limits import Limits
from controller.api.messages import LoginParams, RPCError
from controller.apiserver import stream

SECRET = passwords.new_secret()
UPGRADE = (
    b"GET /api HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)
IMPATIENT = Limits(handshake_seconds=0.3, login_seconds=0.6, write_seconds=0.5, silence_seconds=0.3)


async def the_end(reader: asyncio.StreamReader, seconds: float = 10) -> bytes:
    """Read until the server closes or resets the connection."""
    with contextlib.suppress(OSError):
        async with asyncio.timeout(seconds):
            return await reader.read()
    return b""


async def still_serves(served: Served) -> None:
    served.fakes.agents.give("machine-9", SECRET)
    async with await served.enter("machine-9", SECRET) as connection:
        await connection.call("Pinger", 1, "Ping")


def frame(opcode: int, data: bytes, *, fin: bool = True, masked: bool = True) -> bytes:
    """Build a client frame."""
    head = bytes([(0x80 if fin else 0) | opcode])
    mask = 0x80 if masked else 0
    if len(data) < 126:
        head += bytes([mask | len(data)])
    elif len(data) < 1 << 16:
        head += struct.pack(">BH", mask | 126, len(data))
    else:
        head += struct.pack(">BQ", mask | 127, len(data))
    return head + (bytes(4) + data if masked else data)


async def upgraded(served: Served) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await served.raw()
    writer.write(UPGRADE)
    await reader.readuntil(b"\r\n\r\n")
    return reader, writer


async def goodbye(reader: asyncio.StreamReader) -> tuple[int, str]:
    """Return the code and reason of the server's final close frame."""
    async with asyncio.timeout(10):
        while True:
            opcode, size = await reader.readexactly(2)
            if size > 125:
                size = int.from_bytes(await reader.readexactly(2 if size == 126 else 8), "big")
            data = await reader.readexactly(size)
            if opcode == 0x88:
                return int.from_bytes(data[:2], "big"), data[2:].decode()


def test_non_tls_bytes_get_no_answer(tmp_path: Path):
    async def play(served: Served) -> None:
        for data in (b"GET / HTTP/1.1\r\n\r\n", os.urandom(4096), b"\x16\x03\x01\xff\xff" + bytes(70_000)):
            reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
            writer.write(data)
            assert b"HTTP" not in await the_end(reader)
            writer.close()
        await until(lambda: served.server.report()["refused"].get("no-tls") == 3, "all three were counted")
        await still_serves(served)

    serve(tmp_path, play)


def test_no_handshake_is_wasted_on_a_client_that_left_the_queue(tmp_path: Path):
    async def play(served: Served) -> None:
        for _ in range(20):  # The server shares this loop, so it accepts nothing meanwhile.
            with socket.create_connection(("127.0.0.1", served.port)) as client:
                client.sendall(b"\x16\x03\x01 the beginning of a handshake")
        await until(lambda: served.server.report()["refused"] == {"left": 20}, "all were counted")
        await still_serves(served)

    serve(tmp_path, play)


def test_an_older_tls_is_refused_and_counted(tmp_path: Path):
    async def play(served: Served) -> None:
        context = served.context
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        with pytest.raises(OSError):
            await asyncio.open_connection("127.0.0.1", served.port, ssl=context, server_hostname="x")
        await until(lambda: served.server.report()["refused"].get("no-tls") == 1, "it was counted")
        await still_serves(served)

    serve(tmp_path, play)


def test_silent_client_times_out_at_every_stage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(stream, "_CLOSE_SECONDS", 0.3)

    async def play(served: Served) -> None:
        mute, mute_writer = await asyncio.open_connection("127.0.0.1", served.port)
        handshaken, handshaken_writer = await served.raw()
        halfway, halfway_writer = await served.raw()
        halfway_writer.write(UPGRADE[:50])
        opened, opened_writer = await upgraded(served)
        async with asyncio.timeout(5):
            assert await the_end(mute) == b""
            assert await the_end(handshaken) == b""
            assert await the_end(halfway) == b""
            assert await goodbye(opened) == (1008, "timed out waiting for a login")
            assert await the_end(opened) == b"", "the server closes without waiting for a reply"
        for writer in (mute_writer, handshaken_writer, halfway_writer, opened_writer):
            writer.close()
        await until(lambda: served.server.report()["not-logged-in"] == 0, "no connection is left")
        await still_serves(served)

    serve(tmp_path, play, IMPATIENT)


def test_trickling_client_still_times_out(tmp_path: Path):
    async def play(served: Served) -> None:
        reader, writer = await served.raw()
        started = asyncio.get_running_loop().time()

        async def trickle() -> None:
            with contextlib.suppress(OSError):
                while True:
                    writer.write(b"G")
                    await writer.drain()
                    await asyncio.sleep(0.02)

        task = asyncio.create_task(trickle())
        assert await the_end(reader) == b""
        assert asyncio.get_running_loop().time() - started < 5
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        writer.close()

    serve(tmp_path, play, IMPATIENT)


@pytest.mark.parametrize(
    ("sends", "code"),
    [
        (frame(1, bytes(messages.MAX_BYTES_BEFORE_LOGIN + 1)), 1009),
        (frame(1, b"", fin=False) + frame(0, b"", fin=False) * 40_000, 1009),
        (frame(1, b"x" * 1000, fin=False) + frame(0, b"x" * 1000, fin=False) * 100, 1009),
        (struct.pack(">BBQ", 0x81, 0xFF, 1 << 62) + bytes(4), 1009),
        (frame(9, b"") * 40_000, 1009),
        (frame(1, b"{}", masked=False), 1002),
        (frame(3, b"reserved"), 1002),
        (frame(0, b"continues nothing"), 1002),
        (frame(1, b"{}"), 1008),
        (frame(1, b'{"request-id": 1, "type": "Admin"'), 1008),
        (frame(2, b"\xff\xfe"), 1008),
        (frame(1, b"[" * 50_000), 1008),
    ],
)
def test_oversized_or_invalid_frames_close_with_a_code(tmp_path: Path, sends: bytes, code: int):
    async def play(served: Served) -> None:
        reader, writer = await upgraded(served)
        with contextlib.suppress(OSError):
            writer.write(sends)
            await writer.drain()
        assert (await goodbye(reader))[0] == code
        writer.close()  # Of one whose frames make no sense the server waits for nothing else.
        await still_serves(served)

    serve(tmp_path, play)


def test_oversized_message_after_login_ends_only_that_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(stream, "_CLOSE_SECONDS", 0.5)

    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        other = await served.enter("machine-0", SECRET)
        connection = await served.enter("machine-0", SECRET)
        with pytest.raises(ConnectionEnded):
            await connection.call("Pinger", 1, "Ping", {"x": "x" * messages.MAX_BYTES})
        assert "exceeds limit" in await connection.until_over()
        await connection.close()
        await other.call("Pinger", 1, "Ping")
        await other.close()

    serve(tmp_path, play)


def test_invalid_request_keeps_the_connection_open(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        async with await served.enter("machine-0", SECRET) as connection:
            for text in ("", "[]", '{"request-id": 77}', "\x00" * 100):
                await connection._websocket.send(text)
            await connection.call("Pinger", 1, "Ping")

    serve(tmp_path, play)


def test_requests_and_watchers_over_the_limit_get_quota_exceeded(tmp_path: Path):
    limits = Limits(requests=6, watchers=4)

    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        async with await served.enter("machine-0", SECRET) as connection:
            watches = [await connection.watch("Machiner", 5, "WatchAPIHostPorts") for _ in range(4)]
            with pytest.raises(RPCError, match="at most 4 watchers") as raised:
                await connection.watch("Machiner", 5, "WatchAPIHostPorts")
            assert raised.value.code == messages.QUOTA_EXCEEDED
            waiting = [asyncio.create_task(watches[0]()) for _ in range(6)]
            await asyncio.sleep(0)  # They are sent in this order, before what follows.
            with pytest.raises(RPCError, match="6 concurrent requests") as raised:
                await connection.call("Pinger", 1, "Ping")
            assert raised.value.code == messages.QUOTA_EXCEEDED
            served.fakes.addresses.changed()
            await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            await connection.call("Pinger", 1, "Ping")
            for task in waiting:
                task.cancel()
            await asyncio.gather(*waiting, return_exceptions=True)

    serve(tmp_path, play, limits)


def test_client_that_does_not_read_is_disconnected_without_blocking_others(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        reader, writer = await upgraded(served)
        told = messages.encode_request(
            1, "Admin", 3, "Login", params=LoginParams(auth_tag="user-admin", credentials="pw")
        )
        writer.write(frame(1, told))
        await reader.readexactly(2)
        writer.transport.pause_reading()  # type: ignore[attr-defined]
        question = frame(1, messages.encode_request(2, "Controller", 11, "ControllerConfig"))
        served.fakes.config.kept = {"large": "x" * 200_000}

        async def flood() -> None:
            with contextlib.suppress(OSError):
                while True:
                    writer.write(question)
                    await writer.drain()
                    await asyncio.sleep(0)

        task = asyncio.create_task(flood())
        await still_serves(served)
        await until(lambda: served.server.report()["connections"] == 0, "it was cut", 20)
        async with asyncio.timeout(10):
            await task
        writer.close()
        await still_serves(served)

    serve(tmp_path, play, Limits(write_seconds=0.5))


def test_client_that_answers_no_ping_is_disconnected(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        reader, writer = await upgraded(served)
        told = messages.encode_request(
            1, "Admin", 3, "Login", params=LoginParams(auth_tag="machine-0", credentials=SECRET)
        )
        writer.write(frame(1, told))
        answers = await served.enter("machine-0", SECRET)  # Its pongs are sent by the library.
        await the_end(reader)
        writer.close()
        await until(lambda: served.server.report()["connections"] == 1, "one is left")
        await answers.call("Pinger", 1, "Ping")
        await answers.close()

    serve(tmp_path, play, Limits(silence_seconds=0.3))


def test_connection_limits_refuse_new_clients_and_keep_existing_ones(tmp_path: Path):
    limits = Limits(connections=12, unauthenticated=8, unauthenticated_per_source=8)

    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        inside = await served.enter("machine-0", SECRET)
        unauthenticated = [await served.raw() for _ in range(8)]
        with pytest.raises((OSError, websockets.WebSocketException)):
            await served.connect()
        assert served.server.report()["refused"] == {"too-many-not-logged-in": 1}
        await inside.call("Pinger", 1, "Ping")
        for _, writer in unauthenticated:
            writer.close()
        await until(lambda: served.server.report()["not-logged-in"] == 0, "they are gone")
        more: list[Connection] = [await served.enter("machine-0", SECRET) for _ in range(11)]
        with pytest.raises((OSError, websockets.WebSocketException)):
            await served.connect()
        assert served.server.report()["refused"]["too-many"] == 1
        for connection in [inside, *more]:
            await connection.close()

    serve(tmp_path, play, limits)


def test_accepting_a_flood_yields_to_the_event_loop(tmp_path: Path):
    limits = Limits(unauthenticated=512, unauthenticated_per_source=512)

    async def play(served: Served) -> None:
        with contextlib.ExitStack() as stack:
            # Blocking, in the server's own loop: they wait in the backlog until all are there.
            for _ in range(300):
                stack.enter_context(socket.create_connection(("127.0.0.1", served.port), timeout=5))
            taken: list[int] = []
            while served.dialled < 300:
                await asyncio.sleep(0)
                taken.append(served.dialled)
        assert len(set(taken)) > 150, "other tasks ran between the accepts"
        await until(lambda: served.server.report()["not-logged-in"] == 0, "they are gone")

    serve(tmp_path, play, limits)


def test_concurrent_handshakes_yield_to_the_event_loop(tmp_path: Path):
    """Otherwise they would block the event loop, which also renews the leases."""

    async def play(served: Served) -> None:
        hello = ssl.MemoryBIO()
        with contextlib.suppress(ssl.SSLWantReadError):
            served.context.wrap_bio(ssl.MemoryBIO(), hello).do_handshake()
        first_bytes = hello.read()
        with contextlib.ExitStack() as stack:
            address = ("127.0.0.1", served.port)
            clients = [stack.enter_context(socket.create_connection(address, timeout=5)) for _ in range(30)]
            await until(lambda: served.server.report()["not-logged-in"] == len(clients), "all are accepted")
            for client in clients:
                client.sendall(first_bytes)
            answered = [0]
            async with asyncio.timeout(10):
                while answered[-1] < len(clients):
                    await asyncio.sleep(0)
                    answered.append(len(select.select(clients, [], [], 0)[0]))
            assert max(after - before for before, after in itertools.pairwise(answered)) <= 2

    serve(tmp_path, play)


def test_partial_frames_before_login_do_not_leak_memory(tmp_path: Path):
    async def wave(served: Served) -> int:
        """Run a wave of connections, and return the peak memory in KiB of this process, which hosts both ends."""
        opened = []
        for _ in range(20):
            reader, writer = await upgraded(served)
            # Announces a megabyte, sends as much as it may, and waits.
            writer.write(struct.pack(">BBQ", 0x81, 0xFF, messages.MAX_BYTES - 1) + bytes(4 + 60_000))
            await writer.drain()
            opened.append((reader, writer))
        most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        for _, writer in opened:
            writer.close()
        await until(lambda: served.server.report()["not-logged-in"] == 0, "they are gone")
        return most

    async def play(served: Served) -> None:
        first = await wave(served)
        for _ in range(2):
            later = await wave(served)
        assert later - first < 4_000, f"{later - first} KiB more than the first time"
        await still_serves(served)

    serve(tmp_path, play)


def test_open_connection_costs_less_than_100_kib(tmp_path: Path):
    """Measured in a new process, because this one would reuse memory that it has freed."""
    story = """
import asyncio, resource, sys
from pathlib import Path
from clusters.apiserver import serving

async def grown():
    async with serving(Path(sys.argv[1])) as served:
        served.fakes.agents.give("machine-0", "x" * 22)
        opened = [await served.enter("machine-0", "x" * 22) for _ in range(10)]
        before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        opened += [await served.enter("machine-0", "x" * 22) for _ in range(50)]
        print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before)
        for connection in opened:
            await connection.close()

asyncio.run(grown())
"""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    done = subprocess.run(
        [sys.executable, "-c", story, str(tmp_path)], env=environment, capture_output=True, text=True, timeout=100
    )
    assert done.returncode == 0, done
    assert int(done.stdout) < 2 * 50 * 100, "KiB for both ends of fifty connections"


_values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=8,
)
_requests = st.fixed_dictionaries(
    {
        "request-id": st.integers(-1, 2**70) | _values,
        "type": st.sampled_from(["Admin", "Machiner", "Agent", "NotifyWatcher", "Controller", "Registration"])
        | _values,
        "request": st.sampled_from(["Login", "SetPasswords", "Next", "Stop", "ConfigSet", "Complete"]) | _values,
        "version": st.sampled_from([1, 3, 5, 11]) | _values,
        "params": _values | st.fixed_dictionaries({"auth-tag": _values, "credentials": _values}),
    },
    optional={"id": _values},
)
_frames = st.one_of(
    st.binary(max_size=300),
    st.builds(frame, st.integers(0, 15), st.binary(max_size=200), fin=st.booleans(), masked=st.booleans()),
    _requests.map(lambda r: frame(1, json.dumps(r).encode())),
)


@functools.cache
def _conversations() -> list[list[bytes]]:
    found: list[list[bytes]] = []

    @settings(suppress_health_check=list(HealthCheck))
    @given(st.lists(_frames, min_size=1, max_size=5))
    def collect(data: list[bytes]) -> None:
        found.append(data)

    collect()
    return found


async def _thrown(served: Served, data: list[bytes], *, known: bool) -> None:
    reader, writer = await upgraded(served)
    with contextlib.suppress(OSError):
        if known:
            told = messages.encode_request(
                1, "Admin", 3, "Login", params=LoginParams(auth_tag="machine-0", credentials=SECRET)
            )
            writer.write(frame(1, told))
        for part in data:
            writer.write(part)
        writer.write(frame(8, b"\x03\xe8"))  # Goodbye, if it still makes sense.
        await writer.drain()
        # What is left of a broken frame waits for more; who waits no longer closes.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0.2):
                await reader.read()
    writer.transport.abort()


@pytest.mark.properties
@pytest.mark.parametrize("known", [False, True])
def test_no_fuzzed_frame_takes_the_server_down(tmp_path: Path, known: bool, caplog: pytest.LogCaptureFixture):
    async def run() -> None:
        thrown = _conversations()
        async with serving(tmp_path) as served:
            served.fakes.agents.give("machine-0", SECRET)
            for at in range(0, len(thrown), 50):
                await asyncio.gather(*(_thrown(served, data, known=known) for data in thrown[at : at + 50]))
            await still_serves(served)

    asyncio.run(run())
    assert [r for r in caplog.records if r.levelname in ("ERROR", "CRITICAL")] == []
