"""The provider `local`, a client of a service that creates hosts on one machine.

Each connection carries one request. The answer's size is limited, and one deadline covers the whole exchange.
"""

from __future__ import annotations

import asyncio
import functools
import ssl
import time
import urllib.parse
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TypeVar

import msgspec

from controller.api import scopes
from controller.domain.providers.interface import Gone, Instance, NotDone, ProviderError, Refused, Spec, TryAgain
from dbaccessor.support import decoding, transports
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain
from dbaccessor.support.text import pem

# Python in the image of new instances. It has the packages that agentd needs (docs/contribute/localjuju.md).
PYTHON = "/var/lib/cloud/python3"

# The timeouts of requests. After a timeout, an instance keeps starting, and a repeated request waits for it.
START_SECONDS = 20.0
STOP_SECONDS = 20.0
LIST_SECONDS = 5.0

_T = TypeVar("_T")

# A change of the system's authorities takes effect within this time.
_CONTEXT_SECONDS = 60.0
_HEAD_BYTES = 64 << 10
_ANSWER_BYTES = 8 << 20
_MAX_URL_CHARACTERS = 500
_REFUSALS: dict[int, type[ProviderError]] = {400: Refused, 410: Gone, 507: NotDone}


@dataclass(frozen=True)
class Endpoint:
    """The service's address: either `path` for a unix socket, or `host` and `port`."""

    host: str = ""
    port: int = 0
    path: str = ""
    tls: bool = False


def parse_url(url: str) -> Endpoint:
    """Parse the address of a provider. Raises ValueError, which gives the valid forms."""
    if not url.isprintable() or len(url) > _MAX_URL_CHARACTERS:
        raise ValueError(f"an address must consist of at most {_MAX_URL_CHARACTERS} printable characters")
    try:
        parts = urllib.parse.urlsplit(url)
        port = parts.port
    except ValueError as error:
        raise ValueError(f"{url}: {error}") from None
    if parts.scheme == "unix" and not parts.netloc and parts.path.startswith("/"):
        return Endpoint(path=parts.path)
    tcp = parts.scheme in ("http", "https") and parts.path in ("", "/") and "@" not in parts.netloc
    if tcp and parts.hostname and port:
        return Endpoint(host=parts.hostname, port=port, tls=parts.scheme == "https")
    raise ValueError(
        f"{url!r} is not a valid provider address: use https://HOST:PORT, http://HOST:PORT or unix:///PATH"
    )


def parse_ca(text: str) -> ssl.SSLContext:
    """Return a TLS context that trusts the CA certificates in `text`, or the system's if empty. Raises ValueError."""
    if "PRIVATE KEY" in text:
        raise ValueError("the value contains a private key, which every user could read: provide only the certificates")
    try:
        return ssl.create_default_context(cadata=pem.clean(text) or None)
    except (ssl.SSLError, ValueError) as error:
        raise ValueError("the value is not a CA certificate in PEM format") from error


@functools.lru_cache(maxsize=2)
def _context(ca: str, _period: float) -> ssl.SSLContext:
    """Return the same context for all requests of one period: loading the system's authorities takes very long."""
    return parse_ca(ca)


def warning_for(url: str) -> str | None:
    """Return a warning if the first secrets of new machines would go to this address without encryption, else None."""
    end = parse_url(url)
    if end.tls or end.path or scopes.scope_of(end.host) is scopes.Scope.LOCAL_MACHINE:
        return None
    return f"{url}: the initial secrets of new machines are sent unencrypted; use https:// if the provider supports TLS"


class _Tagged(Instance, frozen=True):
    tags: dict[str, str] = msgspec.field(default_factory=dict)


class _Listed(msgspec.Struct, frozen=True):
    instances: tuple[_Tagged, ...]


class _Refusal(msgspec.Struct, frozen=True):
    reason: str


class LocalProvider:
    """Starts, stops and lists the instances with these tags. `asker` identifies the caller in the service's log."""

    def __init__(self, url: str, tags: Mapping[str, str], asker: str, ca: str = "") -> None:
        self._endpoint = parse_url(url)
        self._url = url
        self._tags = dict(tags)
        self._asker = asker
        self._ca = ca

    @property
    def name(self) -> str:
        """The address of the service, because the service has no other name."""
        return self._url.rstrip("/")

    async def start(self, uuid: str, spec: Spec) -> Instance:
        document = {**msgspec.structs.asdict(spec), "tags": self._tags}
        return _plain(_decoded(await self._ask("PUT", f"/{uuid}", START_SECONDS, document), Instance))

    async def stop(self, uuid: str) -> None:
        # The tags protect another cluster's instances. A restored backup of that cluster contains their uuids.
        await self._ask("DELETE", f"/{uuid}?{urllib.parse.urlencode(self._tags)}", STOP_SECONDS)

    async def list(self) -> tuple[Instance, ...]:
        return tuple(map(_plain, await self._list(self._tags)))

    async def list_by_model(self) -> Mapping[str, Sequence[Instance]]:
        found = defaultdict(list)
        for instance in await self._list({key: value for key, value in self._tags.items() if key != "model"}):
            if "model" in instance.tags:
                found[instance.tags["model"]].append(_plain(instance))
        return found

    async def address(self, uuid: str) -> str:
        """Return "", because this service reports addresses only in its list."""
        return ""

    async def _list(self, tags: Mapping[str, str]) -> tuple[_Tagged, ...]:
        return _decoded(await self._ask("GET", f"?{urllib.parse.urlencode(tags)}", LIST_SECONDS), _Listed).instances

    async def _ask(self, method: str, target: str, limit_seconds: float, document: object = None) -> bytes:
        failure: type[TryAgain] = NotDone
        try:
            async with asyncio.timeout(limit_seconds):
                reader, writer = await self._connected()
                failure = TryAgain  # From here on, the service may receive the request.
                status, body = await self._converse(reader, writer, method, target, document)
        except TimeoutError:
            raise failure(f"{self._url} did not respond within {limit_seconds:g} s") from None
        except (OSError, EOFError, ValueError, asyncio.LimitOverrunError) as error:
            raise failure(f"{self._url}: {str(error) or type(error).__name__}") from None
        if status == 200:
            return body
        try:
            refusal = decoding.from_json(body, _Refusal)
        except msgspec.DecodeError:
            # Another service may have this address. Keep retrying, because an operator can correct the address.
            kind = NotDone if status == 404 else TryAgain
            raise kind(
                f"{self._url} returned {status}, which is not a provider's response: check the address"
            ) from None
        raise _REFUSALS.get(status, TryAgain)(plain(refusal.reason, MAX_REASON_CHARACTERS))

    async def _connected(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        end = self._endpoint
        if end.path:
            return await asyncio.open_unix_connection(end.path, limit=_HEAD_BYTES)
        context = _context(self._ca, time.monotonic() // _CONTEXT_SECONDS) if end.tls else None
        return await asyncio.open_connection(end.host, end.port, limit=_HEAD_BYTES, ssl=context)

    async def _converse(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, method: str, target: str, document: object
    ) -> tuple[int, bytes]:
        content = b"" if document is None else msgspec.json.encode(document)
        try:
            writer.write(
                f"{method} /v1/instances{target} HTTP/1.1\r\nHost: local\r\nX-Asked-By: {self._asker}\r\n"
                f"Content-Length: {len(content)}\r\nConnection: close\r\n\r\n".encode()
                + content
            )
            await writer.drain()
            head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").lower()
            first, *lines = head.split("\r\n")
            headers = {k.strip(): v.strip() for k, _, v in (line.partition(":") for line in lines)}
            length = int(headers["content-length"]) if "content-length" in headers else -1
            if not 0 <= length <= _ANSWER_BYTES:
                raise ValueError(f"invalid response length: {length} bytes")
            return int(first.split(" ")[1]), await reader.readexactly(length)
        except (IndexError, KeyError) as error:
            raise ValueError(f"not HTTP: {error}") from None
        finally:
            # Abort, because close() first sends the buffered data, and would hang if the service does not read.
            transports.abort(writer.transport)


def _plain(instance: Instance) -> Instance:
    address = plain(instance.address, MAX_REASON_CHARACTERS)
    return Instance(instance.uuid, plain(instance.id, MAX_REASON_CHARACTERS), address)


def _decoded(body: bytes, kind: type[_T]) -> _T:
    try:
        return decoding.from_json(body, kind)
    except msgspec.DecodeError as error:
        raise TryAgain(f"invalid response from the provider: {error}") from None
