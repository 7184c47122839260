"""Cleans certificates and keys in PEM, because OpenSSL and cryptography each refuse some of what people paste."""

from __future__ import annotations

import re
from typing import Final

_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]{1,64})-----([^-]*)-----END \1-----")
_FILLER: Final = re.compile(r"[\s>]|\\[nr]")  # Also a mail's quotation marks, and line breaks as JSON writes them.
_MAX_PATH_CHARACTERS: Final = 1000  # An authority's file is longer, in any encoding.


def clean(text: str) -> str:
    """Return only the PEM blocks, in lines of 64 characters.

    If there is no block, or an incomplete one, return all the text. The parser then refuses it, so that no certificate
    is left out in silence.
    """
    blocks = _BLOCK.findall(text)
    if blocks and len(blocks) == text.count("-----BEGIN "):
        text = "".join(_block(label, _FILLER.sub("", body)) for label, body in blocks)
    return text.encode("ascii", "replace").decode()


def _block(label: str, body: str) -> str:
    lines = "".join(f"{body[start : start + 64]}\n" for start in range(0, len(body), 64))
    return f"-----BEGIN {label}-----\n{lines}-----END {label}-----\n"


def may_be_key(path: str) -> bool:
    """Return whether what was given as a path looks like a key file's content, which no message may quote."""
    return "PRIVATE KEY" in path or "\n" in path or len(path) > _MAX_PATH_CHARACTERS
