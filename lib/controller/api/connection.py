"""A connection from an agent or client to one controller: login, requests and watchers.

The controller's certificate must be signed by the cluster's CA, and must name a controller. Several requests can be in
flight at the same time. Pings detect a controller that has stopped without closing the connection.
"""

from __future__ import annotations

import asyncio
import functools
import ssl
from collections.abc import Callable, Coroutine
from typing import Any

import websockets
from websockets.asyncio.client import ClientConnection
from websockets.asyncio.client import connect as connect_websocket

from controller.api import messages
from controller.api.dial import Kind, PeerError
from controller.api.scopes import HostPort
from dbaccessor.network.tls import cert_files, openssl
from dbaccessor.support import transports

_MAX_BYTES = 16 << 20
_CLOSE_SECONDS = 2.0

# Interval and timeout of pings. If a controller does not respond, for example because it is frozen, the connection ends
# within twice this time.
PING_SECONDS = 10.0
# If the controller's machine acknowledges no packets for this long, the kernel closes the connection.
_SILENCE_SECONDS = 4


class _ConnectWithoutRedirects(connect_websocket):
    """Fails on a redirect instead of following it, because controllers are only found through the published lists."""

    def process_redirect(self, exc: Exception) -> Exception:
        return exc


class ConnectionEnded(messages.RequestFailed):
    """The connection has closed. A request that was in flight may have taken effect."""


class TooLate(messages.RequestFailed):
    """There was no response within the deadline. The request may still take effect, and the connection stays open."""


@functools.lru_cache(maxsize=16)
def client_context(ca_cert: str) -> ssl.SSLContext:
    """Return a TLS context that trusts only these CA certificates. Raises ValueError."""
    try:
        return openssl.verifying(ssl.PROTOCOL_TLS_CLIENT, ca_cert)
    except (ssl.SSLError, ValueError, UnicodeEncodeError) as error:
        raise ValueError("the CA certificate cannot be read") from error


async def connect(
    address: HostPort, context: ssl.SSLContext, *, model_uuid: str = "", ping_seconds: float = PING_SECONDS
) -> Connection:
    """Open a connection to `address`, without logging in. This function has no timeout: `controller.api.dial` sets one.

    Raises OSError or EOFError, or PeerError if the peer is not a controller of the cluster.
    """
    if not _is_valid_host(address.host):  # For an invalid name, Python's resolver raises errors other than OSError.
        raise PeerError(Kind.NETWORK, "invalid host name")
    path = f"/model/{model_uuid}/api" if model_uuid else "/api"
    try:
        websocket = await _ConnectWithoutRedirects(
            f"wss://{address}{path}",
            ssl=context,
            server_hostname=cert_files.API_SERVER,
            proxy=None,
            compression=None,
            max_size=_MAX_BYTES,
            open_timeout=None,
            ping_interval=ping_seconds,
            ping_timeout=ping_seconds,
            close_timeout=_CLOSE_SECONDS,
        )
    except websockets.InvalidStatus as error:
        raise PeerError(Kind.ANSWER, f"it responded like a web server ({error.response.status_code})") from error
    except websockets.WebSocketException as error:
        raise PeerError(Kind.ANSWER, f"it does not speak this protocol ({error})") from error
    transports.end_if_silent(websocket.transport.get_extra_info("socket"), _SILENCE_SECONDS)
    controller_id = _peer_controller_id(websocket)
    if controller_id is None:
        await websocket.close()
        raise PeerError(Kind.CERTIFICATE, "its certificate belongs to this cluster, but not to a controller")
    return Connection(address, controller_id, websocket)


class Connection:
    """One connection to the controller `controller_id`. Several tasks may share the connection. Close it after use."""

    def __init__(self, address: HostPort, controller_id: str, websocket: ClientConnection) -> None:
        self.address = address
        self.controller_id = controller_id
        self._websocket = websocket
        self._last_request_id = 0
        self._pending: dict[int, asyncio.Future[messages.Response]] = {}
        self.over: str | None = None  # Why the connection has ended, or None while it is open.
        self._reader = asyncio.create_task(self._read(), name=f"api-connection-{address}")

    async def __aenter__(self) -> Connection:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def login(self, params: messages.LoginParams, *, deadline_seconds: float = 30) -> messages.LoginResult:
        return await self.call("Admin", 3, "Login", params, messages.LoginResult, deadline_seconds=deadline_seconds)

    async def call[T](
        self,
        type: str,
        version: int,
        request: str,
        params: Any = None,
        kind: type[T] = messages.Nothing,  # type: ignore[assignment]
        *,
        id: str = "",
        deadline_seconds: float | None = 30,
    ) -> T:
        """Send one request, and return its result as `kind`. Without a deadline, wait as long as the connection lives.

        Raises RPCError, ConnectionEnded, TooLate, and BadMessage if the result is not of this kind.
        """
        if self.over is not None:
            raise ConnectionEnded(self.over)
        self._last_request_id += 1
        request_id = self._last_request_id
        future: asyncio.Future[messages.Response] = asyncio.get_running_loop().create_future()
        self._pending[request_id] = future
        try:
            async with asyncio.timeout(deadline_seconds):
                await self._websocket.send(
                    messages.encode_request(request_id, type, version, request, id, params), text=True
                )
                return messages.decode_result(await future, kind)
        except TimeoutError:
            raise TooLate(f"{type}.{request}: no response within {deadline_seconds:g} s") from None
        except websockets.ConnectionClosed as error:
            raise ConnectionEnded(_close_reason(error)) from error
        finally:
            self._pending.pop(request_id, None)
            if future.done() and not future.cancelled():
                # If the connection ended while the request was being sent, no task awaits this future. Fetch its
                # exception here. Otherwise asyncio logs that the exception was never retrieved.
                future.exception()

    async def watch(self, type: str, version: int, request: str) -> Callable[[], Coroutine[Any, Any, messages.Nothing]]:
        """Create a notify watcher, and return a function that waits for its next change.

        The returned function raises ConnectionEnded when the connection ends. The watcher reports only later changes,
        so read the current state after this call.
        """
        result = await self.call(type, version, request, None, messages.NotifyWatchResult)
        if result.error is not None:
            raise messages.RPCError(result.error.message, result.error.code)
        return functools.partial(
            self.call, "NotifyWatcher", 1, "Next", id=result.NotifyWatcherId, deadline_seconds=None
        )

    async def until_over(self) -> str:
        """Wait for the connection to close, and return the reason."""
        await asyncio.wait([self._reader])
        return self.over or "it was closed"

    async def close(self) -> None:
        """Close the connection within two seconds. Requests in flight raise ConnectionEnded."""
        self._end("it was closed")
        self._reader.cancel()
        try:
            await asyncio.wait([self._reader])  # Raises CancelledError only if the caller itself is cancelled.
        finally:
            await self._websocket.close()

    async def _read(self) -> None:
        try:
            while True:
                response = messages.decode_response(await self._websocket.recv(decode=False))
                future = self._pending.get(response.request_id)
                if future is not None and not future.done():
                    future.set_result(response)
        except websockets.ConnectionClosed as error:
            self._end(_close_reason(error))
        except messages.BadMessage as error:
            self._end(f"it sent an invalid message: {error}")
            await self._websocket.close(1002)

    def _end(self, reason: str) -> None:
        self.over = self.over or reason
        for future in self._pending.values():
            if not future.done():
                future.set_exception(ConnectionEnded(self.over))


def _is_valid_host(text: str) -> bool:
    try:
        text.encode("idna")
    except UnicodeError:
        return False
    return text.isprintable()


def _peer_controller_id(websocket: ClientConnection) -> str | None:
    """Return the controller id in the peer's certificate, or None if the certificate does not name a controller."""
    certificate = websocket.transport.get_extra_info("peercert") or {}
    names = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
    return cert_files.controller_named(names) or None


def _close_reason(error: websockets.ConnectionClosed) -> str:
    if error.rcvd is None:
        return "the connection was lost" if error.sent is None else f"it stopped responding ({error.sent.reason})"
    return f"it closed the connection: {error.rcvd.reason or error.rcvd.code}"
