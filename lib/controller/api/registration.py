"""Renders and parses the registration string, which holds everything a client needs for its first login. Pure.

The string is a single line. It contains a one-time secret that lets the client set the user's password. The format is
base64-encoded JSON, compressed because it includes a certificate. A prefix identifies the version of the format.
"""

from __future__ import annotations

import base64
import zlib
from collections.abc import Iterable

import msgspec

from dbaccessor.support import decoding

_PREFIX = "hac1_"
_MAX_CHARACTERS = 64 * 1024
_MAX_BYTES = 1 << 20


class BadRegistration(ValueError):
    """The text is not a valid registration string. The message gives the reason and the remedy."""


class _Incomplete(BadRegistration):
    pass


class Registration(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """The content of a registration string. Each address is host:port. `ca_cert` holds the CA certificates."""

    user: str
    secret: str
    controller_name: str
    controller_uuid: str
    ca_cert: str
    addresses: tuple[str, ...]


def render(registration: Registration) -> str:
    packed = zlib.compress(msgspec.json.encode(registration), 9)
    return _PREFIX + base64.urlsafe_b64encode(packed).decode().rstrip("=")


def find(lines: Iterable[str]) -> str:
    """Extract the registration string from `lines`, without consuming any line after it.

    The string may be wrapped, or quoted as in an email. Blank lines and comments are skipped. If the lines contain no
    valid string, `parse` rejects the result.
    """
    text = ""
    for line in lines:
        if not line.lstrip().startswith(("#", "hactl:")):
            text += "".join(line.split()).lstrip(">")
        try:
            parse(text)
        except _Incomplete:
            continue
        except BadRegistration:
            if not text:
                continue
        break
    return text


def parse(text: str) -> Registration:
    """Return the content of a registration string. Ignores spaces and line breaks. Raises BadRegistration."""
    packed = "".join(text.split())
    if not packed.startswith(_PREFIX):
        prefix = packed.partition("_")[0]
        if prefix.startswith("hac") and prefix[3:].isdigit():
            raise BadRegistration("the registration string requires a newer version of hactl: upgrade hactl")
        raise BadRegistration(f"invalid registration string: it must begin with {_PREFIX}")
    if len(packed) > _MAX_CHARACTERS:
        raise BadRegistration("invalid registration string: it is too long")
    # `urlsafe_b64decode` would do this too, but since Python 3.15 it warns about input that contains "+" or "/".
    body = packed.removeprefix(_PREFIX).replace("-", "+").replace("_", "/")
    try:
        unpacker = zlib.decompressobj()
        data = unpacker.decompress(base64.b64decode(body + "=" * (-len(body) % 4)), _MAX_BYTES)
        return decoding.from_json(data if unpacker.eof else b"", Registration)
    except (zlib.error, ValueError) as error:  # base64 and msgspec raise ValueErrors.
        raise _Incomplete("the registration string is incomplete: copy all of it") from error
