"""The metrics port of controllerd and `dbaccessor serve`: plain HTTP, no authentication, one request per connection.

It runs on the member's event loop, so a response to the liveness probe shows only that this loop is running.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from http import HTTPStatus
from typing import Final

from dbaccessor.support import transports

log = logging.getLogger(__name__)

METRICS_PATH: Final = "/metrics"
LIVENESS_PATH: Final = "/livez"

_ANSWER_SECONDS: Final = 10.0
_MAX_REQUEST_BYTES: Final = 16 * 1024
_MAX_CONNECTIONS: Final = 32
_TEXT: Final = "text/plain; charset=utf-8"

# Returns a content type and the metrics.
type Page = Callable[[], Awaitable[tuple[str, bytes]]]


@contextlib.asynccontextmanager
async def serving(hosts: Sequence[str] | None, port: int, page: Page) -> AsyncIterator[None]:
    """Serve requests while the block runs. If `hosts` is None, listen on all addresses. Raises OSError."""
    callers: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        open_writers = [caller for caller in callers.values() if not caller.is_closing()]
        if len(open_writers) >= _MAX_CONNECTIONS:
            # Evict the oldest connection, or idle connections could make a healthy member fail its probe.
            transports.abort(open_writers[0].transport)
        task = asyncio.create_task(_handle_connection(reader, writer, page))
        callers[task] = writer
        task.add_done_callback(close)

    def close(task: asyncio.Task[None]) -> None:
        transports.abort(callers[task].transport)
        del callers[task]  # A writer that is freed while it is open gives a ResourceWarning.

    server = await asyncio.start_server(accept, hosts, port, limit=_MAX_REQUEST_BYTES, start_serving=False)
    try:
        await server.start_serving()
        yield
    finally:
        server.close()
        for task in callers:
            task.cancel()
        await asyncio.gather(*callers, return_exceptions=True)


async def _handle_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, page: Page) -> None:
    try:
        async with asyncio.timeout(_ANSWER_SECONDS):
            request = await reader.readuntil(b"\r\n\r\n")
            method, _, rest = request.decode("latin-1").partition(" ")
            path = rest.partition(" ")[0].partition("?")[0]
            status, content_type, body = await _respond(method, path, page)
            head = (
                f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: {content_type}\r\n"
                f"Content-Length: {len(body)}\r\nAllow: GET, HEAD\r\nConnection: close\r\n\r\n"
            )
            writer.write(head.encode() + (b"" if method == "HEAD" else body))
            writer.close()
            await writer.wait_closed()
    except (OSError, EOFError, asyncio.LimitOverrunError) as error:
        log.debug("could not send metrics to %s: %r", writer.get_extra_info("peername"), error)


async def _respond(method: str, path: str, page: Page) -> tuple[HTTPStatus, str, bytes]:
    if method not in ("GET", "HEAD"):
        return HTTPStatus.METHOD_NOT_ALLOWED, _TEXT, b"use GET\n"
    if path == LIVENESS_PATH:
        return HTTPStatus.OK, _TEXT, b"alive\n"
    if path != METRICS_PATH:
        return HTTPStatus.NOT_FOUND, _TEXT, f"the metrics are at {METRICS_PATH}\n".encode()
    try:
        return HTTPStatus.OK, *await page()
    except Exception:
        log.exception("cannot collect the metrics")
        return HTTPStatus.INTERNAL_SERVER_ERROR, _TEXT, b"the metrics cannot be collected: see the log\n"
