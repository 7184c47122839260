"""Serves control.socket requests: runs them on the daemon's event loop, and encodes results and errors as JSON.

The table of requests is in `controller.controllerd.control.worker_routes`. If a request's worker is not running, the
response is NotReady with the worker's name. If the cluster has no quorum, the response arrives within seconds, and
includes the remedy from the status document.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from concurrent.futures import CancelledError
from concurrent.futures import TimeoutError as FutureTimeout
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from controller.api import quorum
from controller.engine import Missing
from controller.unit import unix_http
from controller.unit.unix_http import Handler, Response
from dbaccessor import errors
from dbaccessor.support import decoding

_DISCONNECT_POLL_SECONDS = 0.1

type Handlers = Mapping[tuple[str, str], Handler]


class Sockets:
    """A worker that serves the config-change socket and the control socket of a state directory, on separate threads.

    The node's manifold has this worker as an input, so controllerd responds from before the node starts until after it
    has stopped.
    """

    def __init__(self, state_dir: Path, configchange: Handlers, control: Handlers) -> None:
        self._configchange = unix_http.serving(state_dir / unix_http.CONFIG_CHANGE, configchange)
        self._control = unix_http.serving(state_dir / unix_http.CONTROL, control)

    async def run(self) -> None:
        with self._configchange, self._control:
            await asyncio.Event().wait()


@dataclass(frozen=True)
class Route:
    """A control.socket request. `handle` is passed the output of `manifold`, and the body's `fields` by name.

    `handle` runs on the daemon's event loop, and its result becomes the JSON response, under `key` if that is set. A
    DbAccessorError becomes an error response. If `handle` takes longer than `limit_seconds` or is cancelled, the error
    is NotReady for a request that only reads, and Indefinite for any other. `fields` is an argument for
    `msgspec.defstruct`.
    """

    method: str
    path: str
    manifold: str
    handle: Callable[..., Awaitable[Any]]
    fields: tuple[tuple[str, Any] | tuple[str, Any, Any], ...] = ()
    key: str = ""
    limit_seconds: float = 20.0
    reads: bool = False  # True for a POST that changes nothing. A GET never changes anything.

    @property
    def changes(self) -> bool:
        """Whether the request can change something. If so, a timeout leaves its outcome unknown."""
        return self.method != "GET" and not self.reads


def handlers(
    routes: Iterable[Route], output: Callable[[str], object], loop: asyncio.AbstractEventLoop, status: quorum.AskStatus
) -> dict[tuple[str, str], Handler]:
    return {(route.method, route.path): _handler(route, output, loop, status) for route in routes}


def _handler(
    route: Route, output: Callable[[str], object], loop: asyncio.AbstractEventLoop, status: quorum.AskStatus
) -> Handler:
    body_type = msgspec.defstruct("Body", route.fields, frozen=True, kw_only=True)

    async def work(body: msgspec.Struct) -> Any:
        if route.changes:
            await quorum.require(status)
        try:
            service = output(route.manifold)
        except Missing as error:
            await quorum.require(status)
            raise errors.NotReady(
                f"{error} is not running on this controller; run `hactl engine` to see why"
            ) from error
        operation = route.handle(service, **msgspec.structs.asdict(body))
        result = await quorum.await_query(operation, status, changes=route.changes)
        return {route.key: result} if route.key else result

    def handle(body: bytes) -> Response:
        request = decoding.from_json(body or b"{}", body_type)
        return as_json(wait(work(request), loop, route.limit_seconds, changes=route.changes))

    return with_errors(handle)


def wait(
    work: Coroutine[Any, Any, Any],
    loop: asyncio.AbstractEventLoop,
    limit_seconds: float,
    *,
    watch: bool = True,
    changes: bool = False,
) -> Any:
    """Run `work` on the event loop, and return its result. Cancel it after `limit_seconds`.

    With `watch`, also cancel it when the client disconnects. After a cancellation, raise NotReady. With `changes`,
    raise Indefinite instead, because a COMMIT may have been sent.
    """
    error_class = errors.Indefinite if changes else errors.NotReady
    future = asyncio.run_coroutine_threadsafe(work, loop)
    remaining = limit_seconds
    try:
        while True:
            try:
                return future.result(timeout=min(remaining, _DISCONNECT_POLL_SECONDS) if watch else remaining)
            except FutureTimeout:
                remaining -= _DISCONNECT_POLL_SECONDS if watch else remaining
                if future.done():
                    return future.result()  # The work has just finished, or raised TimeoutError itself.
                if remaining <= 0:
                    raise error_class(f"no result within {limit_seconds:g} s") from None
                if unix_http.client_gone():
                    raise error_class("the client has disconnected") from None
    except (TimeoutError, CancelledError) as error:
        raise error_class("the request was cancelled: it timed out, or controllerd is stopping") from error
    finally:
        future.cancel()


def with_errors(handler: Handler) -> Handler:
    """Wrap a handler so that database errors and invalid request bodies become JSON error responses."""

    def handle(body: bytes) -> Response:
        try:
            return handler(body)
        except errors.DbAccessorError as error:
            return _error_response(_http_status(error), type(error).__name__, str(error))
        except msgspec.DecodeError as error:
            return _error_response(400, "Refused", f"invalid request: {error}")

    return handle


def _http_status(error: errors.DbAccessorError) -> int:
    if isinstance(error, errors.LATER):
        return 503
    return 409 if isinstance(error, errors.Indefinite) else 400


def as_json(document: Any) -> Response:
    return 200, "application/json", msgspec.json.encode(document) + b"\n"


def _error_response(status: int, kind: str, reason: str) -> Response:
    return status, "application/json", msgspec.json.encode({"error": kind, "reason": reason}) + b"\n"
