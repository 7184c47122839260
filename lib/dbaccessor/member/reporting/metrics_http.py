"""The metrics port of controllerd and of `dbaccessor serve`: plain HTTP, without a login, one request a connection.

It runs on the member's event loop. So an answer to the liveness probe shows that this loop turns, and nothing more.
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
Page = Callable[[], Awaitable[tuple[str, bytes]]]


@contextlib.asynccontextmanager
async def serving(hosts: Sequence[str] | None, port: int, page: Page) -> AsyncIterator[None]:
    """Answer requests while the block runs. With None for `hosts`, listen on all addresses. Raises OSError."""
    callers: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        still_open = [caller for caller in callers.values() if not caller.is_closing()]
        if len(still_open) >= _MAX_CONNECTIONS:
            # The oldest connection makes room. Otherwise idle connections could fail the probe of a healthy member.
            transports.abort(still_open[0].transport)
        task = asyncio.create_task(_answer(reader, writer, page))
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


async def _answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, page: Page) -> None:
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
