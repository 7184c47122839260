"""Reads the public keys that `juju add-ssh-key` takes. Pure."""

from __future__ import annotations

import base64
import contextlib
import hashlib


def fingerprint(key: str) -> str:
    """Return the MD5 fingerprint of a line of authorized_keys, or "" if the line is no public key."""
    with contextlib.suppress(ValueError):
        kind, encoded = key.split()[:2]
        blob = base64.b64decode(encoded, validate=True)
        if blob[4:].startswith(kind.encode()):
            return hashlib.md5(blob, usedforsecurity=False).digest().hex(":")
    return ""


def comment(key: str) -> str:
    return " ".join(key.split()[2:])
