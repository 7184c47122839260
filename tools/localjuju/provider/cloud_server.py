"""Serves the cloud over HTTP/1.1, with one request on each connection.

| request | response |
|---|---|
| `GET /v1/instances[?KEY=VALUE…]` | `{"instances": […]}`, those with all of these tags |
| `PUT /v1/instances/UUID`, body: the spec | the instance, once it is running |
| `DELETE /v1/instances/UUID[?KEY=VALUE…]` | `{}`, once it is gone. An instance without these tags is kept |

PUT succeeds if the instance exists already, and DELETE if there is none. The spec has these keys:

| key | value |
|---|---|
| `hostname`, `tags` | the instance's host name and tags |
| `files` | each with `path`, `mode`, and `text` or `base64`. The path is below /var/lib or /etc/systemd/system |
| `archives` | tar files to unpack, each with `folder` and `base64` |
| `services` | the services to start at every boot |

An error is `{"error": …, "reason": …}`:

| status | error | cause |
|---|---|---|
| 400 | BadSpec | the request is invalid |
| 410 | Gone | this UUID was deleted earlier, and cannot be used again |
| 503 | LaunchFailed | the host did not start |
| 507 | Full | the cloud has no room for another instance |

`cloud.log` in the run's home records each request, with the caller's name from the `X-Asked-By` header.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import urllib.parse
from typing import Any

from localjuju.provider.cloud import BadSpec, Cloud, CloudError, Full, Gone, LaunchFailed

PORT = 17999
_HEAD_BYTES = 16 << 10
_BODY_BYTES = 16 << 20
_READ_SECONDS = 20.0
_STATUS: dict[type[CloudError], int] = {Gone: 410, Full: 507, BadSpec: 400, LaunchFailed: 503}
_REASON_PHRASES = {200: "OK", 400: "Bad Request", 404: "Not Found", 410: "Gone", 503: "Unavailable", 507: "Full"}
_PREFIX = "/v1/instances"


async def serve(cloud: Cloud, host: str, port: int) -> asyncio.Server:
    """Start the cloud's HTTP server at this address."""

    async def serve_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await respond(reader, writer)
        finally:
            # Nothing else closes the connection if the task is cancelled. abort() does not wait for a stalled client.
            writer.transport.abort()

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError, TimeoutError, asyncio.IncompleteReadError):
            try:
                async with asyncio.timeout(_READ_SECONDS):
                    method, target, headers, body = await _read_request(reader)
                status, document = await _route(cloud, method, target, headers, body)
            except (ValueError, asyncio.LimitOverrunError) as error:
                status, document = 400, {"error": "BadSpec", "reason": f"invalid request: {error}"}
            content = json.dumps(document).encode() + b"\n"
            writer.write(
                f"HTTP/1.1 {status} {_REASON_PHRASES[status]}\r\nContent-Type: application/json\r\n"
                f"Content-Length: {len(content)}\r\nConnection: close\r\n\r\n".encode()
                + content
            )
            async with asyncio.timeout(_READ_SECONDS):
                await writer.drain()
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()

    return await asyncio.start_server(serve_connection, host, port, limit=_HEAD_BYTES)


async def _read_request(reader: asyncio.StreamReader) -> tuple[str, str, dict[str, str], bytes]:
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
    method, target, _ = first.split(" ")
    headers = {k.strip().lower(): v.strip() for k, _, v in (line.partition(":") for line in lines if line)}
    length = int(headers.get("content-length", "0"))
    if not 0 <= length <= _BODY_BYTES:
        raise ValueError(f"a body of {length} bytes")
    return method, target, headers, await reader.readexactly(length)


async def _route(
    cloud: Cloud, method: str, target: str, headers: dict[str, str], body: bytes
) -> tuple[int, dict[str, Any]]:
    parts = urllib.parse.urlsplit(target)
    uuid = parts.path.removeprefix(_PREFIX).removeprefix("/")
    asker, tags = headers.get("x-asked-by", ""), dict(urllib.parse.parse_qsl(parts.query))
    try:
        match method, parts.path.startswith(_PREFIX), uuid:
            case "GET", True, "":
                return 200, {"instances": cloud.list(tags)}
            case "PUT", True, uuid if uuid:
                spec = json.loads(body)
                if not isinstance(spec, dict):
                    raise BadSpec("the spec is not an object")
                return 200, await cloud.start(uuid, spec, asker)
            case "DELETE", True, uuid if uuid:
                await cloud.stop(uuid, asker, tags)
                return 200, {}
            case _:
                return 404, {"error": "BadSpec", "reason": f"there is no {method} {parts.path}"}
    except CloudError as error:
        return _STATUS[type(error)], {"error": type(error).__name__, "reason": str(error)}
