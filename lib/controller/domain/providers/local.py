"""The `local` provider, a client for a service that creates hosts on a single machine.

Each connection carries one request. The response size is limited, and one deadline covers the whole exchange.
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

import msgspec

from controller.api import scopes
from controller.domain.providers.interface import Gone, Instance, NotDone, ProviderError, Refused, Spec, TryAgain
from dbaccessor.support import decoding, transports
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain
from dbaccessor.support.text import pem

# Python in the image of new instances. It has the packages that agentd needs (tools/localjuju/README.md).
PYTHON = "/var/lib/cloud/python3"

# Request timeouts. After a timeout the instance continues to start, and a retried request waits for it.
START_SECONDS = 20.0
STOP_SECONDS = 20.0
LIST_SECONDS = 5.0


# A change to the system's trusted CAs takes effect within this time.
_CONTEXT_SECONDS = 60.0
_MAX_HEADER_BYTES = 64 << 10
_MAX_RESPONSE_BYTES = 8 << 20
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
    """Parse a provider's address. Raises ValueError with a message that lists the valid forms."""
    if not url.isprintable() or len(url) > _MAX_URL_CHARACTERS:
        raise ValueError(f"an address must consist of at most {_MAX_URL_CHARACTERS} printable characters")
    try:
        parts = urllib.parse.urlsplit(url)
        port = parts.port
    except ValueError as error:
        raise ValueError(f"{url}: {error}") from None
    if parts.scheme == "unix" and not parts.netloc and parts.path.startswith("/"):
        return Endpoint(path=parts.path)
    is_tcp = parts.scheme in ("http", "https") and parts.path in ("", "/") and "@" not in parts.netloc
    if is_tcp and parts.hostname and port:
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
def _tls_context(ca: str, _period: float) -> ssl.SSLContext:
    """Return a TLS context that is cached for one period, because loading the system's CAs is very slow."""
    return parse_ca(ca)


def warning_for(url: str) -> str | None:
    """Return a warning if new machines' initial secrets would be sent to this address unencrypted, else None."""
    endpoint = parse_url(url)
    if endpoint.tls or endpoint.path or scopes.scope_of(endpoint.host) is scopes.Scope.LOCAL_MACHINE:
        return None
    return f"{url}: the initial secrets of new machines are sent unencrypted; use https:// if the provider supports TLS"


class _TaggedInstance(Instance, frozen=True):
    tags: dict[str, str] = msgspec.field(default_factory=dict)


class _InstanceList(msgspec.Struct, frozen=True):
    instances: tuple[_TaggedInstance, ...]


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
        return _sanitize(_decode(await self._request("PUT", f"/{uuid}", START_SECONDS, document), Instance))

    async def stop(self, uuid: str) -> None:
        # The tags protect another cluster's instances. A restored backup of that cluster contains their uuids.
        await self._request("DELETE", f"/{uuid}?{urllib.parse.urlencode(self._tags)}", STOP_SECONDS)

    async def list(self) -> tuple[Instance, ...]:
        return tuple(map(_sanitize, await self._list(self._tags)))

    async def list_by_model(self) -> Mapping[str, Sequence[Instance]]:
        by_model = defaultdict(list)
        for instance in await self._list({key: value for key, value in self._tags.items() if key != "model"}):
            if "model" in instance.tags:
                by_model[instance.tags["model"]].append(_sanitize(instance))
        return by_model

    async def address(self, uuid: str) -> str:
        """Return "", because this service reports addresses only in its list."""
        return ""

    async def _list(self, tags: Mapping[str, str]) -> tuple[_TaggedInstance, ...]:
        return _decode(
            await self._request("GET", f"?{urllib.parse.urlencode(tags)}", LIST_SECONDS), _InstanceList
        ).instances

    async def _request(self, method: str, target: str, limit_seconds: float, document: object = None) -> bytes:
        failure: type[TryAgain] = NotDone
        try:
            async with asyncio.timeout(limit_seconds):
                reader, writer = await self._connect()
                failure = TryAgain  # From here on, the service may receive the request.
                status, body = await self._exchange(reader, writer, method, target, document)
        except TimeoutError:
            raise failure(f"{self._url} did not respond within {limit_seconds:g} s") from None
        except (OSError, EOFError, ValueError, asyncio.LimitOverrunError) as error:
            raise failure(f"{self._url}: {str(error) or type(error).__name__}") from None
        if status == 200:
            return body
        try:
            refusal = decoding.from_json(body, _Refusal)
        except msgspec.DecodeError:
            # Some other service may be listening at this address. Keep retrying, because an operator can correct it.
            error_class = NotDone if status == 404 else TryAgain
            raise error_class(
                f"{self._url} returned {status}, which is not a provider's response: check the address"
            ) from None
        raise _REFUSALS.get(status, TryAgain)(plain(refusal.reason, MAX_REASON_CHARACTERS))

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        endpoint = self._endpoint
        if endpoint.path:
            return await asyncio.open_unix_connection(endpoint.path, limit=_MAX_HEADER_BYTES)
        context = _tls_context(self._ca, time.monotonic() // _CONTEXT_SECONDS) if endpoint.tls else None
        return await asyncio.open_connection(endpoint.host, endpoint.port, limit=_MAX_HEADER_BYTES, ssl=context)

    async def _exchange(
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
            status_line, *lines = head.split("\r\n")
            headers = {k.strip(): v.strip() for k, _, v in (line.partition(":") for line in lines)}
            length = int(headers["content-length"]) if "content-length" in headers else -1
            if not 0 <= length <= _MAX_RESPONSE_BYTES:
                raise ValueError(f"invalid response length: {length} bytes")
            return int(status_line.split(" ")[1]), await reader.readexactly(length)
        except (IndexError, KeyError) as error:
            raise ValueError(f"not HTTP: {error}") from None
        finally:
            # Abort, because close() first sends the buffered data, and would hang if the service does not read.
            transports.abort(writer.transport)


def _sanitize(instance: Instance) -> Instance:
    address = plain(instance.address, MAX_REASON_CHARACTERS)
    return Instance(instance.uuid, plain(instance.id, MAX_REASON_CHARACTERS), address)


def _decode[T](body: bytes, kind: type[T]) -> T:
    try:
        return decoding.from_json(body, kind)
    except msgspec.DecodeError as error:
        raise TryAgain(f"invalid response from the provider: {error}") from None
