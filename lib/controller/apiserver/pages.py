"""Serves plain HTTP pages on the API's port: health, and internal state (docs/reference/api.md)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec
from websockets.exceptions import InvalidHeader
from websockets.headers import parse_authorization_basic

from controller.api.messages import TRY_AGAIN, RPCError
from controller.apiserver import login
from controller.apiserver.facade import ONLY_SUPERUSERS
from controller.apiserver.login import Logins
from dbaccessor import errors
from dbaccessor.status import Status

_TEXT = "text/plain; charset=utf-8"
_JSON = "application/json"
_CHALLENGE = ("WWW-Authenticate", 'Basic realm="ha-controller", charset="UTF-8"')


@dataclass(frozen=True)
class Page:
    status: int
    content_type: str = _TEXT
    body: bytes = b""
    headers: tuple[tuple[str, str], ...] = field(default=())


@dataclass(frozen=True)
class Sources:
    """The functions that provide the pages.

    `unwell` returns the reason why this controller is not serving, or None if it is serving.
    """

    unwell: Callable[[], str | None]
    metrics: Callable[[], Awaitable[tuple[str, bytes]]]
    depengine: Callable[[], Awaitable[Mapping[str, Any]]]
    cluster: Callable[[], Awaitable[Status]]


class Pages:
    def __init__(self, sources: Sources, logins: Logins) -> None:
        self._sources = sources
        self._logins = logins

    async def answer(self, path: str, authorization: str, address: str) -> Page:
        path = path.partition("?")[0]
        if path == "/health":
            reason = self._sources.unwell()
            return Page(503, body=f"{reason}\n".encode()) if reason else Page(200, body=b"ok\n")
        sources = self._sources
        documents = {"/introspection/depengine": sources.depengine, "/introspection/cluster": sources.cluster}
        if path != "/introspection/metrics" and path not in documents:
            return Page(404, body=b"there is no such page; the API is at /api\n")
        if (error_page := await self._authorize(authorization, address)) is not None:
            return error_page
        if path in documents:
            return Page(200, _JSON, msgspec.json.encode(await documents[path]()) + b"\n")
        return Page(200, *await sources.metrics())

    async def _authorize(self, authorization: str, address: str) -> Page | None:
        """Return an error page, or None if the request has a superuser's credentials."""
        if not authorization:
            return Page(401, body=b"log in: user-NAME and password\n", headers=(_CHALLENGE,))
        try:
            tag, password = parse_authorization_basic(authorization)
            identity = await self._logins.authenticate(tag, password, address)
        except (InvalidHeader, UnicodeDecodeError):
            return Page(400, body=b"Authorization is not Basic with a name and a password\n")
        except RPCError as error:
            status = 429 if error.code == TRY_AGAIN else 401
            return Page(status, body=f"{error}\n".encode(), headers=(_CHALLENGE,) if status == 401 else ())
        except errors.DbAccessorError as error:
            return Page(503, body=f"{login.refusal(error)}\n".encode())
        return None if identity.is_superuser else Page(403, body=f"permission denied: {ONLY_SUPERUSERS}\n".encode())
