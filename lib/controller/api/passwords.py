"""Creates secrets, and hashes secrets and passwords for storage. Pure except for random numbers.

People choose passwords that can be guessed, so each guess must cost memory and time. The hash is scrypt: argon2 would
add a compiled dependency to the charm. An agent's secret has 128 random bits and cannot be guessed. A single SHA-256 is
enough to hide it from readers of the database, and is fast enough for two thousand agents that log in simultaneously.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import os
import secrets

# With these parameters, which OWASP recommends, one hash takes 16 MiB and about a fifth of a second. They are stored
# with each hash, so that a later version can raise them.
_LOG2_N = 14
_R = 8
_P = 5
_MAX_MEMORY = 64 << 20
_SALT_BYTES = 16
_MAX_CHARACTERS = 1024
# A shorter password gets a warning.
SHORT = 8


class InvalidPassword(ValueError):
    """The password is not accepted. The message says why."""


def check(password: str) -> None:
    """Raise InvalidPassword if this password is empty or too long."""
    if not password:
        raise InvalidPassword("the password is empty")
    if len(password) > _MAX_CHARACTERS:
        raise InvalidPassword(f"the password is longer than {_MAX_CHARACTERS} characters")


def hash_password(password: str) -> str:
    """Return the hash of a person's password. This is slow, so call it on a thread. Raises InvalidPassword."""
    check(password)
    salt = os.urandom(_SALT_BYTES)
    digest = _scrypt(password, salt, _LOG2_N, _R, _P)
    return "$".join(("scrypt", f"{_LOG2_N}.{_R}.{_P}", *(base64.b64encode(data).decode() for data in (salt, digest))))


def matches(password: str, kept: str | None) -> bool:
    """Return whether `password` matches the hash `kept`. For an unknown user (None), take just as long."""
    if len(password) > _MAX_CHARACTERS:
        return False
    if kept is None:
        _scrypt(password, bytes(_SALT_BYTES), _LOG2_N, _R, _P)
        return False
    try:
        kind, cost, *encoded = kept.split("$")
        log2_n, r, p = map(int, cost.split("."))
        if kind != "scrypt" or not 1 <= log2_n <= 20 or not 1 <= r <= 32 or not 1 <= p <= 16:
            return False
        salt, digest = (base64.b64decode(text, validate=True) for text in encoded)
        return hmac.compare_digest(_scrypt(password, salt, log2_n, r, p), digest)
    except ValueError:  # `kept` is not in the format that `hash_password()` produces.
        return False


def new_secret() -> str:
    """Return 128 random bits as text, for an agent's password or the secret of a registration."""
    return secrets.token_urlsafe(16)


def hash_secret(secret: str) -> str:
    return "sha256$" + hashlib.sha256(secret.encode()).hexdigest()


def secret_matches(secret: str, kept: str | None) -> bool:
    return kept is not None and hmac.compare_digest(hash_secret(secret).encode(), kept.encode())


def _scrypt(password: str, salt: bytes, log2_n: int, r: int, p: int) -> bytes:
    # Use surrogatepass, because a password may contain lone surrogates, which strict UTF-8 cannot encode.
    secret = password.encode(errors="surrogatepass")
    return hashlib.scrypt(secret, salt=salt, n=1 << log2_n, r=r, p=p, maxmem=_MAX_MEMORY, dklen=32)
