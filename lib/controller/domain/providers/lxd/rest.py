"""Requests to LXD's REST API, over HTTPS with a pinned certificate.

pylxd is not used because it blocks: its thread would keep sending requests after the provisioner lost its lease.
"""

from __future__ import annotations

import asyncio
import os
import ssl
import urllib.parse
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final

import msgspec

from controller.api.scopes import HostPort
from controller.domain.providers.interface import TryAgain
from controller.unit.lxd_settings import LxdSettings
from dbaccessor.support import decoding, transports
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

REQUEST_SECONDS = 30.0

_WAIT_SECONDS: Final = 10  # How long one request waits for an operation.
_MAX_RESPONSE_BYTES: Final = 32 << 20


class NotFound(TryAgain):
    """LXD has no such object."""


class BadRequest(TryAgain):
    """LXD rejected the request as invalid."""


class Operation(msgspec.Struct, frozen=True):
    """A background operation in LXD. It continues even if the client disconnects."""

    id: str
    status: str
    err: str = ""
    metadata: dict[str, Any] | None = None


class _Response(msgspec.Struct, frozen=True):
    type: str
    error: str = ""
    error_code: int = 0
    metadata: msgspec.Raw = msgspec.Raw(b"null")


class Rest:
    """A client for one project. Each request has its own connection and deadline, and raises only TryAgain."""

    def __init__(self, settings: LxdSettings) -> None:
        self._server = HostPort(*settings.endpoint())
        self._context = settings.tls_context()
        self._pinned = settings.pinned_certificate()
        self.url = f"https://{self._server}"
        self.project = settings.project

    async def get[T](self, path: str, kind: type[T]) -> T:
        _, body = await self._exchange("GET", path)
        return self._parse_response(body, kind)

    async def download(self, path: str) -> bytes:
        status, body = await self._exchange("GET", path)
        if status != HTTPStatus.OK:
            self._parse_response(body, object)
        return body

    async def upload(self, path: str, content: bytes) -> None:
        """Write a file that only root can read."""
        headers = {"X-LXD-uid": "0", "X-LXD-gid": "0", "X-LXD-mode": "0600", "Content-Type": "application/octet-stream"}
        _, body = await self._exchange("POST", path, content, headers)
        self._parse_response(body, object)

    async def operate(self, method: str, path: str, document: object = None) -> Operation:
        """Start an operation, and return it once it has succeeded. The caller sets the deadline."""
        content = b"" if document is None else msgspec.json.encode(document)
        _, body = await self._exchange(method, path, content, {"Content-Type": "application/json"})
        operation = self._parse_response(body, Operation)
        while operation.status in ("Pending", "Running"):
            operation = await self._wait(operation)
        if operation.status != "Success":
            raise TryAgain(self._format_error(operation.err or operation.status))
        return operation

    async def _wait(self, operation: Operation) -> Operation:
        path = f"/1.0/operations/{urllib.parse.quote(operation.id)}"
        try:
            return await self.get(f"{path}/wait?timeout={_WAIT_SECONDS}", Operation)
        except TryAgain:
            # LXD may report a wait timeout as an error, so fetch the operation to see whether it really failed.
            return await self.get(path, Operation)

    def _parse_response[T](self, body: bytes, kind: type[T]) -> T:
        try:
            response = decoding.from_json(body, _Response)
            if response.type != "error":
                return decoding.from_json(bytes(response.metadata), kind)
        except msgspec.DecodeError as error:
            raise TryAgain(self._format_error(f"invalid response: {error}")) from None
        reason = self._format_error(response.error)
        if response.error_code == HTTPStatus.FORBIDDEN:
            raise TryAgain(
                f"{reason}: check that `lxc config trust` grants access to project {self.project} for client-cert"
            )
        if response.error_code == HTTPStatus.NOT_FOUND:
            raise NotFound(reason)
        if response.error_code == HTTPStatus.BAD_REQUEST:
            raise BadRequest(reason)
        raise TryAgain(reason)

    def _format_error(self, text: str) -> str:
        return f"LXD at {self.url}: {plain(text, MAX_REASON_CHARACTERS)}"

    async def _exchange(
        self, method: str, path: str, content: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> tuple[int, bytes]:
        target = f"{path}{'&' if '?' in path else '?'}project={self.project}"
        fields = {"Host": self._server, "Content-Length": len(content), **(headers or {})}
        # With HTTP/1.0, the response is not chunked, and ends when the connection closes.
        lines = [f"{method} {target} HTTP/1.0", *(f"{name}: {value}" for name, value in fields.items()), "", ""]
        try:
            async with asyncio.timeout(REQUEST_SECONDS):
                response = await self._send("\r\n".join(lines).encode() + content)
        except OSError as error:
            raise TryAgain(f"cannot reach LXD at {self.url}: {_describe_os_error(error)}") from None
        head, _, body = response.partition(b"\r\n\r\n")
        status = head.partition(b" ")[2][:3]
        if not status.isdigit():
            raise TryAgain(f"cannot reach LXD at {self.url}: the connection closed without a response")
        return int(status), body

    async def _send(self, request: bytes) -> bytes:
        reader, writer = await asyncio.open_connection(self._server.host, self._server.port, ssl=self._context)
        try:
            self._require_pinned(writer.get_extra_info("ssl_object"))
            writer.write(request)
            response = bytearray()
            while chunk := await reader.read(_MAX_RESPONSE_BYTES):
                response += chunk
                if len(response) > _MAX_RESPONSE_BYTES:
                    raise TryAgain(self._format_error(f"the response is larger than {_MAX_RESPONSE_BYTES >> 20} MiB"))
            return bytes(response)
        finally:
            transports.abort(writer.transport)

    def _require_pinned(self, peer: ssl.SSLObject | None) -> None:
        if peer is None:
            raise ConnectionResetError
        if peer.getpeercert(binary_form=True) != self._pinned:
            raise TryAgain(
                f"{self.url} presented a certificate other than server-cert: correct lxd-url or lxd-credential"
            )


def _describe_os_error(error: OSError) -> str:
    if isinstance(error, TimeoutError):
        return f"no response within {REQUEST_SECONDS:g} s"
    if isinstance(error, ConnectionError):
        return os.strerror(error.errno) if error.errno else "the connection closed without a response"
    return error.strerror or str(error)
