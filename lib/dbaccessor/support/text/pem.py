"""Normalizes PEM certificates and keys, because OpenSSL and cryptography each reject some pasted forms."""

from __future__ import annotations

import re
from typing import Final

_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]{1,64})-----([^-]*)-----END \1-----")
_FILLER: Final = re.compile(r"[\s>]|\\[nr]")  # Includes email quote markers and JSON-escaped line breaks.
_MAX_PATH_CHARACTERS: Final = 1000  # A certificate authority file is longer, in any encoding.


def clean(text: str) -> str:
    """Return only the PEM blocks, in lines of 64 characters.

    If there is no block, or an incomplete one, return the whole text. The parser then rejects it, so that no
    certificate is silently dropped.
    """
    blocks = _BLOCK.findall(text)
    if blocks and len(blocks) == text.count("-----BEGIN "):
        text = "".join(_block(label, _FILLER.sub("", body)) for label, body in blocks)
    return text.encode("ascii", "replace").decode()


def _block(label: str, body: str) -> str:
    lines = "".join(f"{body[start : start + 64]}\n" for start in range(0, len(body), 64))
    return f"-----BEGIN {label}-----\n{lines}-----END {label}-----\n"


def may_be_key(path: str) -> bool:
    """Return whether a supposed path looks like the content of a key file, which must never appear in a message."""
    return "PRIVATE KEY" in path or "\n" in path or len(path) > _MAX_PATH_CHARACTERS
