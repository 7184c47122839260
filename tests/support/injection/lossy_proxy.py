"""A TCP relay for a set of ports that can silently drop bytes in either direction.

Existing and new connections hang, as they would behind a firewall's DROP rule. Each relay serves one client.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Mapping


class LossyProxy:
    """A context manager that runs the relay on its own thread. `ports` has the relay's port for each target."""

    def __init__(self, targets: Mapping[int, int], host: str = "127.0.0.1", target_host: str = "127.0.0.1") -> None:
        self.ports: dict[int, int] = {}
        # Set by the test, and checked before each chunk is forwarded.
        self.drops_requests = False
        self.drops_answers = False
        self._targets = targets
        self._host = host
        self._target_host = target_host
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._tasks: set[asyncio.Task[None]] = set()

    def __enter__(self) -> LossyProxy:
        self._thread.start()
        asyncio.run_coroutine_threadsafe(self._listen(), self._loop).result(10)
        return self

    def __exit__(self, *_: object) -> None:
        asyncio.run_coroutine_threadsafe(self._close(), self._loop).result(10)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(10)
        self._loop.close()

    def cut(self, *, requests: bool = True, answers: bool = True) -> None:
        """Start dropping the client's requests, its responses, or both."""
        self.drops_requests, self.drops_answers = requests, answers

    def heal(self) -> None:
        self.cut(requests=False, answers=False)

    async def _listen(self) -> None:
        self._servers = []
        for index, port in self._targets.items():
            server = await asyncio.start_server(lambda r, w, port=port: self._accept(r, w, port), self._host, 0)
            self._servers.append(server)
            self.ports[index] = server.sockets[0].getsockname()[1]

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, port: int) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            with contextlib.suppress(OSError):
                there_reader, there_writer = await asyncio.open_connection(self._target_host, port)
                try:
                    async with asyncio.TaskGroup() as group:
                        group.create_task(self._pump(reader, there_writer, "drops_requests"))
                        group.create_task(self._pump(there_reader, writer, "drops_answers"))
                finally:
                    there_writer.close()
        except (asyncio.CancelledError, ExceptionGroup):
            pass
        finally:
            writer.close()
            self._tasks.discard(task)

    async def _pump(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, drops: str) -> None:
        """Forward data in one direction.

        When one side closes, close the other, unless that direction is being dropped.
        """
        while data := await source.read(65536):
            if not getattr(self, drops):
                sink.write(data)
                await sink.drain()
        if not getattr(self, drops):
            sink.close()

    async def _close(self) -> None:
        for server in self._servers:
            server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
