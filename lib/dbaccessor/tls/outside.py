"""The API's certificate from an outside authority: the request for it, and the checks before it is used.

docs/explanation/external-certificate.md says which clients get this certificate.
"""

from __future__ import annotations

import datetime
import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from dbaccessor.tls import signing, tlsfiles


class Unusable(ValueError):
    """The API cannot use the certificate. The message continues a sentence that begins with "the certificate"."""


@dataclass(frozen=True)
class Chain:
    """A certificate, and the authorities above it up to `root`, which signed itself."""

    certificate: x509.Certificate
    between: tuple[x509.Certificate, ...]
    root: x509.Certificate

    @property
    def pem(self) -> str:
        """The certificates that a server sends. `root` is left out, because clients that trust it have it already."""
        return "".join(map(signing.pem, (self.certificate, *self.between)))


def request(names: Iterable[str]) -> tuple[str, str]:
    """Return a new private key, and the request for its certificate with these addresses and host names."""
    # Use RSA, because some authorities, such as Vault by default, sign only requests with RSA keys.
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    wanted = x509.SubjectAlternativeName([_general(name) for name in names])
    builder = signing.REQUEST.add_extension(wanted, critical=False)
    return signing.key_pem(key), signing.pem(builder.sign(key, hashes.SHA256()))


def chain(certificate: str, authorities: Iterable[str]) -> Chain:
    """Return the certificate with its authorities, in their order. Raises Unusable."""
    try:
        own = x509.load_pem_x509_certificate(certificate.encode())
        known = [x509.load_pem_x509_certificate(text.encode()) for text in authorities]
    except ValueError as error:
        raise Unusable("cannot be read") from error
    path = [own]
    while not tlsfiles.is_issued_by(path[-1], path[-1]):
        above = next((c for c in known if c not in path and tlsfiles.is_issued_by(path[-1], c)), None)
        if above is None:
            raise Unusable("came without the root certificate of its authority")
        path.append(above)
    if len(path) == 1:
        raise Unusable("is signed by no authority")
    return Chain(own, tuple(path[1:-1]), path[-1])


def check(found: Chain, key: str, now: datetime.datetime) -> None:
    """Raise Unusable if the certificate is for another key, or is not valid now."""
    own = found.certificate
    if serialization.load_pem_private_key(key.encode(), None).public_key() != own.public_key():
        raise Unusable("is for another key")
    if now < own.not_valid_before_utc:
        raise Unusable(f"is not valid before {own.not_valid_before_utc:%Y-%m-%d %H:%M} UTC")
    if now >= own.not_valid_after_utc:
        raise Unusable(f"expired at {own.not_valid_after_utc:%Y-%m-%d %H:%M} UTC")


def _general(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)
