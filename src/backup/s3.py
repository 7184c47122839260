"""A client for one S3 bucket. It needs only the standard library, because a backup needs only four plain requests.

Every request is signed with AWS Signature Version 4. A file may have up to 5 GiB, which is S3's limit for one request.
"""

from __future__ import annotations

import contextlib
import datetime
import functools
import hashlib
import hmac
import http.client
import ssl
import urllib.parse
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import IO
from xml.etree import ElementTree

import msgspec

from dbaccessor.plaintext import MOST_IN_REASON, plain

_TIMEOUT_SECONDS = 60.0
_CHUNK = 1 << 18
_MOST_ERROR_BYTES = 1 << 16
_NOTHING = hashlib.sha256().hexdigest()
_AWS_REGION = "us-east-1"


class NotDone(Exception):
    """S3 did not carry out a request. The message says why, and never contains a key."""


class Interrupted(NotDone):
    """The network or S3 failed, perhaps only for a moment: try again."""


class Access(msgspec.Struct, frozen=True, rename="kebab"):
    """Where the bucket is, and the keys to it. `path` is a folder in it, `ca` has certificates to trust (PEM)."""

    bucket: str
    access_key: str
    secret_key: str
    endpoint: str = ""
    region: str = ""
    path: str = ""
    by_host: bool = False
    ca: str = ""

    def __repr__(self) -> str:
        return f"Access(bucket={self.bucket!r})"  # A log must never show the keys.


class Bucket:
    """The files in the folder of a bucket."""

    def __init__(self, access: Access) -> None:
        self._access = access
        self._region = access.region or _AWS_REGION
        url = urllib.parse.urlsplit(access.endpoint or f"https://s3.{self._region}.amazonaws.com")
        self._secure = url.scheme == "https"
        self._host = f"{access.bucket}.{url.netloc}" if access.by_host else url.netloc
        self._root = url.path.rstrip("/") + ("" if access.by_host else f"/{access.bucket}")
        self._folder = f"{access.path.strip('/')}/".lstrip("/")

    def url(self, name: str) -> str:
        return f"s3://{self._access.bucket}/{self._folder}{name}"

    def put(self, name: str, file: Path) -> None:
        """Copy a file into the bucket. Then read the copy back, and compare it with the file."""
        with file.open("rb") as content:
            digest = hashlib.file_digest(content, "sha256").hexdigest()
            content.seek(0)
            self._request("PUT", self._folder + name, body=content, size=file.stat().st_size, digest=digest)
        copied = hashlib.sha256()
        self.get(name, copied.update)
        if copied.hexdigest() != digest:
            raise NotDone(f"{self.url(name)} is not what was sent: the copy is damaged")

    def get(self, name: str, write: Callable[[bytes], object]) -> None:
        self._request("GET", self._folder + name, write=write)

    def delete(self, name: str) -> None:
        self._request("DELETE", self._folder + name)

    def sizes(self) -> dict[str, int]:
        """Return the size of each file in the folder, by name."""
        found: dict[str, int] = {}
        query = {"list-type": "2", "prefix": self._folder, "delimiter": "/"}
        while True:
            text = self._request("GET", "", query=query)
            try:
                page = ElementTree.fromstring(text)
                for entry in page.iterfind("{*}Contents"):
                    name = (entry.findtext("{*}Key") or "").removeprefix(self._folder)
                    found[name] = int(entry.findtext("{*}Size") or 0)
            except (ElementTree.ParseError, ValueError) as error:
                raise NotDone(f"{self._host} does not answer as S3 does: {error}") from error
            token = page.findtext("{*}NextContinuationToken")
            if not token:
                return found
            query["continuation-token"] = token

    def _request(
        self,
        method: str,
        key: str,
        *,
        query: Mapping[str, str] | None = None,
        body: IO[bytes] | None = None,
        size: int = 0,
        digest: str = _NOTHING,
        write: Callable[[bytes], object] | None = None,
    ) -> bytes:
        """Send a signed request. Return the body of the answer, or give it to `write` part by part. Raises NotDone."""
        path = urllib.parse.quote(f"{self._root}/{key}")
        words = urllib.parse.urlencode(sorted((query or {}).items()), quote_via=urllib.parse.quote, safe="")
        now = datetime.datetime.now(datetime.UTC)
        headers = sign(self._access, self._region, method, self._host, path, words, digest, now)
        try:
            with contextlib.closing(self._connection()) as connection:
                # A server may refuse a request after its headers, and close the connection before it has read the body.
                # Ignore the broken connection here, because the server's answer says why it refused.
                with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                    connection.request(
                        method,
                        f"{path}?{words}" if words else path,
                        body=body,
                        headers={**headers, "Content-Length": str(size)},
                    )
                response = connection.getresponse()
                if response.status >= 300:
                    error = Interrupted if response.status >= 500 else NotDone
                    raise error(f"{self._host}: {_reason(response)}")
                if write is None:
                    return response.read()
                while part := response.read(_CHUNK):
                    write(part)
                if response.length:
                    raise Interrupted(f"{self._host}: the answer ended early")
                return b""
        except (OSError, http.client.HTTPException) as error:
            raise Interrupted(f"{self._host}: {str(error) or type(error).__name__}") from error

    def _connection(self) -> http.client.HTTPConnection:
        if not self._secure:
            return http.client.HTTPConnection(self._host, timeout=_TIMEOUT_SECONDS)
        context = ssl.create_default_context()
        if self._access.ca:
            context.load_verify_locations(cadata=self._access.ca)
        return http.client.HTTPSConnection(self._host, timeout=_TIMEOUT_SECONDS, context=context)


def sign(
    access: Access, region: str, method: str, host: str, path: str, query: str, digest: str, now: datetime.datetime
) -> dict[str, str]:
    """Return the headers that sign this request. `path` and `query` are URL-encoded, `digest` is the body's SHA-256."""
    time = f"{now:%Y%m%dT%H%M%SZ}"
    scope = (time[:8], region, "s3", "aws4_request")
    headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": time}
    names = ";".join(headers)
    request = "\n".join([method, path, query, *(f"{key}:{value}" for key, value in headers.items()), "", names, digest])
    text = "\n".join(["AWS4-HMAC-SHA256", time, "/".join(scope), hashlib.sha256(request.encode()).hexdigest()])
    key = functools.reduce(_hmac, scope, f"AWS4{access.secret_key}".encode())
    credential = f"{access.access_key}/{'/'.join(scope)}"
    signature = _hmac(key, text).hex()
    return {
        **headers,
        "Authorization": f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}",
    }


def _hmac(key: bytes, text: str) -> bytes:
    return hmac.digest(key, text.encode(), "sha256")


def _reason(response: http.client.HTTPResponse) -> str:
    """Return only the code and message of an S3 error, because the rest of the response can contain the access key."""
    try:
        error = ElementTree.fromstring(response.read(_MOST_ERROR_BYTES))
        told = [error.findtext("{*}Code"), error.findtext("{*}Message")]
    except ElementTree.ParseError:
        told = []
    return plain(": ".join(text for text in told if text) or f"{response.status} {response.reason}", MOST_IN_REASON)
