"""The metrics port: its pages, bad requests, and its limits."""

import asyncio
import contextlib
import os

import pytest

from dbaccessor.member.reporting import metrics_http

HOST = f"127.88.{os.getpid() % 250}.11"
PORT = 17667
PROBE = b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"


async def broken_page():
    raise KeyError("a bug")


async def ask(request):
    reader, writer = await asyncio.open_connection(HOST, PORT)
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        writer.write(request)
        return await reader.read()
    return b""


def beside_a_server(play):
    async def run():
        async with asyncio.timeout(30), metrics_http.serving([HOST], PORT, broken_page):
            await play()

    asyncio.run(run())


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"GET /metrics HTTP/1.0", b"500"),
        (b"HEAD /livez?verbose HTTP/1.1", b"200"),
        (b"GET / HTTP/1.1", b"404"),
        (b"POST /livez HTTP/1.1", b"405"),
        (b"\x16\x03\xff", b"405"),
        pytest.param(b"GET /" + b"a" * 20_000, b"", id="too long"),
    ],
)
def test_the_probe_succeeds_after_any_other_request(sent, status):
    async def play():
        assert (await ask(sent + b"\r\n\r\n"))[9:12] == status
        assert (await ask(PROBE)).endswith(b"\r\n\r\nalive\n")

    beside_a_server(play)


def test_idle_connections_make_room_for_the_probe(monkeypatch):
    monkeypatch.setattr(metrics_http, "_MAX_CONNECTIONS", 1)
    monkeypatch.setattr(metrics_http, "_ANSWER_SECONDS", 3600)

    async def play():
        reader, writer = await asyncio.open_connection(HOST, PORT)
        with contextlib.closing(writer):
            assert b" 200 " in await ask(PROBE)
            assert await reader.read() == b""

    beside_a_server(play)


def test_a_silent_connection_times_out(monkeypatch):
    monkeypatch.setattr(metrics_http, "_ANSWER_SECONDS", 0.01)

    async def play():
        assert await ask(b"") == b""

    beside_a_server(play)


def test_stopping_the_server_closes_an_idle_connection(monkeypatch):
    monkeypatch.setattr(metrics_http, "_ANSWER_SECONDS", 3600)

    async def play():
        async with metrics_http.serving([HOST], PORT, broken_page):
            reader, writer = await asyncio.open_connection(HOST, PORT)
            await ask(PROBE)  # The server has now accepted the earlier connection too.
        with contextlib.closing(writer):
            assert await reader.read() == b""

    asyncio.run(asyncio.wait_for(play(), 30))
