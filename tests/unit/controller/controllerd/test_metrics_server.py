"""The metrics port for Prometheus: its pages, and a change of its endpoint."""

from __future__ import annotations

import asyncio
import os

import pytest

from controller.controllerd import metrics_server
from controller.controllerd.metrics_server import MetricsServer
from controller.engine import Bounce
from dbaccessor.conf import ControllerConf, MetricsEndpoint

HOST = f"127.88.{os.getpid() % 250}.10"
PORT = 17667


class Source:
    """A controller.conf that the test changes, and a page."""

    def __init__(self) -> None:
        self.endpoint: MetricsEndpoint | None = MetricsEndpoint(PORT, (HOST,))

    def conf(self) -> ControllerConf:
        return ControllerConf(controller_id="0", generation=1, metrics=self.endpoint)

    async def page(self) -> tuple[str, bytes]:
        return "text/plain; version=0.0.4", b"up 1\n"


async def ask(path: str = "/metrics") -> bytes:
    """Return the whole response, or b"" if the connection is closed without one."""
    async with asyncio.timeout(10):
        reader, writer = await asyncio.open_connection(HOST, PORT)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode())
        try:
            return await reader.read()
        except ConnectionError:
            return b""
        finally:
            writer.close()


async def served(source: Source) -> asyncio.Task[None]:
    """Return the running server, once it responds."""
    task = asyncio.create_task(MetricsServer(source.conf, source.page).run())
    async with asyncio.timeout(10):
        while not task.done():
            try:
                await ask()
                break
            except OSError:
                await asyncio.sleep(0.01)
    return task


def test_metrics_need_no_login_and_nothing_else_is_served(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(metrics_server, "_POLL_SECONDS", 0.05)
    source = Source()

    async def play() -> None:
        server = await served(source)
        answer = await ask("/metrics?name=up")
        assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
        assert b"Content-Type: text/plain; version=0.0.4\r\n" in answer
        assert answer.endswith(b"\r\n\r\nup 1\n")
        assert (await ask("/status")).startswith(b"HTTP/1.1 404 ")

        source.endpoint = None
        with pytest.raises(Bounce):
            await server
        with pytest.raises(OSError):
            await ask()

    asyncio.run(play())
