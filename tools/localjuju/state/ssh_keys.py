"""Reads the public keys that `juju add-ssh-key` takes. No I/O."""

from __future__ import annotations

import base64
import contextlib
import hashlib


def fingerprint(key: str) -> str:
    """Return the MD5 fingerprint of an authorized_keys line, or "" if it is not a valid public key."""
    with contextlib.suppress(ValueError):
        kind, encoded = key.split()[:2]
        blob = base64.b64decode(encoded, validate=True)
        if blob[4:].startswith(kind.encode()):
            return hashlib.md5(blob, usedforsecurity=False).digest().hex(":")
    return ""


def comment(key: str) -> str:
    return " ".join(key.split()[2:])
