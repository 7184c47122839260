"""Serves the API over TLS on one loopback port. Each connection is either a websocket or a charm upload.

| request | purpose |
|---|---|
| `GET /api`, `GET /model/UUID/api` | a websocket, to the controller or to one model |
| `POST /model/UUID/charms` | uploads a charm as a zip file; the response has its URL |

The server in `websockets` does not accept uploads, so this module parses the request headers itself.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hmac
import http
import json
import re
import ssl
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

from localjuju.client import ClientError
from localjuju.model_api import session
from localjuju.model_api.runs import Controller
from localjuju.model_api.websocket import WebSocket
from localjuju.models import USER

_API = re.compile(r"/(?:model/(?P<uuid>[0-9a-f-]+)/)?api")
_CHARMS = re.compile(r"/model/(?P<uuid>[0-9a-f-]+)/charms")
_HEAD_SECONDS = 20.0
_UPLOAD_SECONDS = 120.0
_CHUNK = 256 << 10


class Server:
    """The API server. It accepts a single user and password."""

    def __init__(self, controller: Controller, password: str) -> None:
        self._controller = controller
        self._password = password

    @contextlib.asynccontextmanager
    async def serving(self, host: str, port: int, context: ssl.SSLContext) -> AsyncIterator[int]:
        """Serve, and yield the port. If it is 0, the kernel chooses a free one."""
        server = await asyncio.start_server(self._serve_connection, host, port, ssl=context)
        async with server:
            yield int(server.sockets[0].getsockname()[1])

    async def _serve_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with contextlib.suppress(OSError, EOFError, TimeoutError, asyncio.LimitOverrunError):
                async with asyncio.timeout(_HEAD_SECONDS):
                    head = await reader.readuntil(b"\r\n\r\n")
                method, target, _ = head.partition(b"\r\n")[0].decode("latin-1").split(" ")
                path = target.partition("?")[0]
                if method == "GET" and (match := _API.fullmatch(path)):
                    await self._serve_websocket(WebSocket(reader, writer, head), match["uuid"])
                elif method == "POST" and (match := _CHARMS.fullmatch(path)):
                    await self._receive_charm(reader, writer, head, match["uuid"])
                else:
                    _respond(writer, http.HTTPStatus.NOT_FOUND, {"error": f"there is no {method} {path}"})
        finally:
            writer.close()

    async def _serve_websocket(self, socket: WebSocket, uuid: str | None) -> None:
        await socket.open()
        await session.Session(socket, self._controller, self.allows, uuid).run()

    async def _receive_charm(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, head: bytes, uuid: str
    ) -> None:
        lines = (line.partition(":") for line in head.decode("latin-1").split("\r\n")[1:])
        headers = {name.lower(): value.strip() for name, _, value in lines}
        scheme, _, encoded = headers.get("authorization", "").partition(" ")
        tag, _, password = base64.b64decode(encoded if scheme == "Basic" else "").decode().partition(":")
        allowed = self.allows(tag, password)
        with tempfile.NamedTemporaryFile(suffix=".charm") as file:
            async with asyncio.timeout(_UPLOAD_SECONDS):
                remaining_bytes = int(headers.get("content-length", "0"))
                while remaining_bytes:
                    chunk = await reader.read(min(remaining_bytes, _CHUNK))
                    if not chunk:
                        raise EOFError
                    if allowed:
                        file.write(chunk)
                    remaining_bytes -= len(chunk)
            file.flush()
            # Respond only after the upload is complete, because a client that is still sending would miss the response.
            if not allowed:
                _respond(writer, http.HTTPStatus.UNAUTHORIZED, {"error": "invalid entity name or password"})
                return
            try:
                run = await self._controller.run(uuid)
                result = await run.ask("upload-charm", path=str(Path(file.name)))
            except ClientError as error:
                _respond(writer, http.HTTPStatus.BAD_REQUEST, {"error": str(error)})
            else:
                _respond(writer, http.HTTPStatus.OK, result)
        await writer.drain()

    def allows(self, tag: str, password: str) -> bool:
        """Return whether these credentials are valid."""
        return tag == f"user-{USER}" and hmac.compare_digest(password.encode(), self._password.encode())


def _respond(writer: asyncio.StreamWriter, status: http.HTTPStatus, document: dict[str, str]) -> None:
    body = json.dumps(document).encode()
    head = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: application/json\r\nConnection: close\r\n"
    writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
