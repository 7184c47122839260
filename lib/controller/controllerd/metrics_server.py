"""The metrics-server manifold: serves this controller's metrics over plain HTTP, without a login, for Prometheus.

The key `metrics` in controller.conf has the addresses and the port. Every client that can connect may read the metrics,
so they contain no secrets.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Any, Final

from controller.apiserver.stream import Closed, Stream
from controller.engine import Bounce
from dbaccessor.conf import ControllerConf, MetricsEndpoint
from dbaccessor.support import ticks, transports

log = logging.getLogger(__name__)

NAME: Final = "metrics-server"
PATH: Final = "/metrics"

_POLL_SECONDS: Final = 2.0
_ANSWER_SECONDS: Final = 10.0
_REQUEST_BYTES: Final = 16 * 1024
_MAX_CONNECTIONS: Final = 32


class MetricsServer:
    """The worker. `conf` returns the content of controller.conf. `page` returns a content type and the metrics."""

    def __init__(
        self, conf: Callable[[], ControllerConf | None], page: Callable[[], Awaitable[tuple[str, bytes]]]
    ) -> None:
        self._conf = conf
        self._page = page
        self._served_endpoint = self._endpoint()
        self._callers: set[asyncio.Task[None]] = set()

    async def run(self) -> None:
        """Serve until cancelled. Raises OSError, or Bounce to restart if the configured endpoint changes."""
        if self._served_endpoint is None:
            await self._until_moved()
        else:
            await self._serve(self._served_endpoint)
        raise Bounce("controller.conf has another endpoint for metrics")

    def report(self) -> dict[str, Any]:
        endpoint = self._served_endpoint
        return {"port": endpoint.port, "addresses": endpoint.addresses} if endpoint is not None else {"served": False}

    async def _serve(self, endpoint: MetricsEndpoint) -> None:
        group = asyncio.TaskGroup()

        def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if len(self._callers) >= _MAX_CONNECTIONS:
                transports.abort(writer.transport)
                return
            task = group.create_task(self._answer(reader, writer))
            self._callers.add(task)
            task.add_done_callback(self._callers.discard)

        server = await asyncio.start_server(connected, endpoint.addresses, endpoint.port, start_serving=False)
        try:
            async with group:
                await server.start_serving()
                await self._until_moved()
                server.close()
        finally:
            server.close()

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        stream = Stream(
            reader,
            writer,
            budget_bytes=_REQUEST_BYTES,
            write_seconds=_ANSWER_SECONDS,
            silence_seconds=_ANSWER_SECONDS,
        )
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                request = await stream.request()
                if request.path.partition("?")[0] == PATH:
                    await stream.respond(200, *await self._page())
                else:
                    await stream.respond(404, "text/plain; charset=utf-8", f"the metrics are at {PATH}\n".encode())
                await stream.close()
        except (Closed, TimeoutError) as reason:
            log.debug("%s got no metrics: %s", stream.address, reason)
        except Exception:
            log.exception("a request for metrics from %s", stream.address)
        finally:
            stream.cut("the request is over")

    def _endpoint(self) -> MetricsEndpoint | None:
        conf = self._conf()
        return conf.metrics if conf is not None else None

    async def _until_moved(self) -> None:
        while self._endpoint() == self._served_endpoint:
            await ticks.next_tick(_POLL_SECONDS)
