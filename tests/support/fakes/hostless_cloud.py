"""localjuju's cloud without hosts: the real service and log, with launches that are only a delay."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from typing import Any

from localjuju.provider import cloud_log, cloud_server
from localjuju.provider.cloud import Cloud


class NoHosts:
    """A launcher that only waits briefly. The next launches raise the errors in `troubles`."""

    def __init__(self, seconds: float = 0.05) -> None:
        self.seconds = seconds
        self.up: dict[str, asyncio.Event] = {}
        self.specs: list[Mapping[str, Any]] = []
        self.troubles: list[Exception] = []
        self._loop: asyncio.AbstractEventLoop | None = None

    def die(self, instance: str) -> None:
        """Simulate an unexpected host failure. Can be called from any thread."""
        assert self._loop is not None, "nothing was launched yet"
        self._loop.call_soon_threadsafe(self.up[instance].set)

    async def launch(self, instance: str, spec: Mapping[str, Any]) -> str:
        self._loop = asyncio.get_running_loop()
        await asyncio.sleep(self.seconds)
        if self.troubles:
            raise self.troubles.pop(0)
        self.specs.append(spec)
        self.up[instance] = asyncio.Event()
        return f"10.0.0.{instance.removeprefix('i-')}"

    async def wait_down(self, instance: str) -> None:
        await self.up[instance].wait()

    async def destroy(self, instance: str) -> None:
        self.up.pop(instance, None)


@contextlib.asynccontextmanager
async def served(log: Path, hosts: NoHosts | None = None) -> AsyncIterator[str]:
    """Run the service in this event loop, and yield its address."""
    server = await cloud_server.serve(Cloud(hosts or NoHosts(), cloud_log.CloudLog(log)), "127.0.0.1", 0)
    with contextlib.closing(server):  # From Python 3.12 on, `async with` would wait for every caller to hang up.
        yield f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        # A connection that was just accepted belongs to a task that has not started yet. Cancelling that task, or
        # closing the server, would leak the socket. So first stop accepting, then let the task reach the handler, which
        # closes its socket, and only then close the server.
        for listening in server.sockets:
            asyncio.get_running_loop().remove_reader(listening.fileno())
        for _ in range(3):
            await asyncio.sleep(0)


@contextlib.contextmanager
def serving_in_thread(log: Path, hosts: NoHosts | None = None) -> Iterator[str]:
    """Run the service on a separate thread, and yield its address."""
    loop = asyncio.new_event_loop()
    ready, stop, url = threading.Event(), asyncio.Event(), ""

    async def serve() -> None:
        nonlocal url
        async with served(log, hosts) as url:
            ready.set()
            await stop.wait()

    def run() -> None:
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(serve())

    thread = threading.Thread(target=run, name="cloud")
    thread.start()
    assert ready.wait(10)
    try:
        yield url
    finally:
        loop.call_soon_threadsafe(stop.set)
        thread.join(10)


def instance_events(log: Path) -> dict[str, list[str]]:
    """Return each UUID's instance events, without the callers' names."""
    found: dict[str, list[str]] = {}
    for event in cloud_log.read(log):
        if not event["event"].startswith("asked"):
            found.setdefault(event["uuid"], []).append(event["event"])
    return found
