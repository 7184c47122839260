"""Eleven addresses guess passwords without pause, and a valid login from another address succeeds within seconds."""

from __future__ import annotations

import asyncio
import contextlib
import json
import time
from pathlib import Path

import pytest
import websockets

from clusters.apiserver import SECRET, Served, serve, until
from controller.api import passwords
from controller.api.limits import Limits

# The guessers fill all places for connections that have not logged in.
LIMITS = Limits(unauthenticated=44, unauthenticated_per_source=22, handshake_seconds=15)
SECONDS = 5.0


async def guess(served: Served, tag: str, host: int) -> None:
    """Guess passwords from 127.0.0.HOST as fast as the server allows, reconnecting when disconnected."""
    address = f"wss://{served.address}/api"
    for n in range(1_000_000):
        with contextlib.suppress(OSError, EOFError, websockets.WebSocketException):
            options = {"ssl": served.context, "server_hostname": "juju-apiserver", "proxy": None}
            async with websockets.connect(address, local_addr=(f"127.0.0.{host}", 0), **options) as connection:
                for request in range(100):
                    asked = {"auth-tag": tag, "credentials": f"{host} {n} {request}"}
                    words = {"request-id": request + 1, "type": "Admin", "version": 3, "request": "Login"}
                    await connection.send(json.dumps({**words, "params": asked}))
                    await connection.recv()
        await asyncio.sleep(0.1)  # Guessers and server share the processor here.


@pytest.mark.parametrize(
    ("tag", "secret", "guesses", "log2_n"),
    [
        ("user-admin", "the owner's", 11, 12),  # A quarter of a hash's real cost.
        pytest.param("user-admin", "the owner's", 11, passwords._LOG2_N, marks=pytest.mark.long),
        ("machine-0", SECRET, 200, 12),
    ],
    ids=["user", "user at full cost", "agent"],
)
def test_password_guesses_from_eleven_addresses_do_not_block_login(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tag: str, secret: str, guesses: int, log2_n: int
):
    monkeypatch.setattr(passwords, "_LOG2_N", log2_n)

    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "the owner's")
        served.fakes.agents.give("machine-0", SECRET)
        guessers = [asyncio.create_task(guess(served, tag, 100 + n % 11)) for n in range(44)]
        await until(lambda: served.server.report()["failed-logins"] >= guesses, "they guess", 60)
        try:
            await lets_in(served, tag, secret)
        finally:
            for guesser in guessers:
                guesser.cancel()
            await asyncio.gather(*guessers, return_exceptions=True)

    serve(tmp_path, play, LIMITS)


async def lets_in(served: Served, tag: str, secret: str) -> None:
    """Log in. On a busy machine, the server and the guessers slow down together, so their CPU time counts instead."""
    began, cpu_began = time.monotonic(), time.process_time()
    async with asyncio.timeout(LIMITS.login_seconds):
        await (await served.enter(tag, secret)).close()
    seconds = min(time.monotonic() - began, time.process_time() - cpu_began)
    assert seconds < SECONDS
    print(f"let in after {seconds:.1f} s")
