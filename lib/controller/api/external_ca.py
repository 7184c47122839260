"""The API's certificate from an outside authority: the request for it, and the checks before it is used.

docs/how-to/certificates.md says which clients get this certificate.
"""

from __future__ import annotations

import base64
import contextlib
import datetime
import ipaddress
import ssl
from collections.abc import Iterable
from dataclasses import dataclass

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from dbaccessor.network.tls import signing
from dbaccessor.network.tls.openssl import load_chain
from dbaccessor.support.text import pem


class Unusable(ValueError):
    """The API cannot use the certificate. The message continues a sentence that begins with "the certificate"."""


class NoRoot(Unusable):
    """The chain does not end in a certificate that has signed itself."""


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
    """Return the certificate with its authorities, in their order. Raises Unusable.

    Each text may hold several certificates, in any order.
    """
    given = _load(certificate)
    known = [*given, *(found for text in authorities for found in _load(text))]
    own = next((c for c in given if not any(o != c and signing.is_issued_by(o, c) for o in given)), None)
    if own is None:
        raise Unusable("cannot be read")
    # An authority may come twice, self-signed and cross-signed. Prefer the one that ends the chain.
    known.sort(key=lambda c: c.issuer != c.subject)
    path = [own]
    while not signing.is_issued_by(path[-1], path[-1]):
        above = next((c for c in known if c not in path and signing.is_issued_by(path[-1], c)), None)
        if above is None:
            raise NoRoot("does not include its root CA certificate")
        path.append(above)
    if len(path) == 1:
        raise Unusable("is not signed by a CA")
    return Chain(own, tuple(path[1:-1]), path[-1])


def check(found: Chain, key: str, now: datetime.datetime) -> None:
    """Raise Unusable if the certificate is for another key, or if it or an authority is not valid now."""
    if serialization.load_pem_private_key(key.encode(), None).public_key() != found.certificate.public_key():
        raise Unusable("does not match the private key")
    clock = f"and the local clock shows {now:%Y-%m-%d %H:%M} UTC"
    for one in (found.certificate, *found.between, found.root):
        subject = "" if one is found.certificate else "has a CA certificate that "
        if now < one.not_valid_before_utc:
            raise Unusable(f"{subject}is not valid before {one.not_valid_before_utc:%Y-%m-%d %H:%M} UTC, {clock}")
        if now >= one.not_valid_after_utc:
            raise Unusable(f"{subject}expired at {one.not_valid_after_utc:%Y-%m-%d %H:%M} UTC, {clock}")


def refusal(shown: str, trusted: str) -> str | None:
    """Return why OpenSSL refuses a server with these certificates and key if it trusts `trusted`, or None."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    there = ssl.MemoryBIO()
    back = ssl.MemoryBIO()
    try:
        load_chain(server, shown.encode())
        client.load_verify_locations(cadata=trusted)
        for side in (client.wrap_bio(back, there), server.wrap_bio(there, back, server_side=True)) * 2:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLError as error:
        return str(getattr(error, "verify_message", None) or error.reason)
    return None


def _load(text: str) -> list[x509.Certificate]:
    """Return the certificates in PEM, or in PEM that is encoded with base64 once more. Raises Unusable."""
    try:
        data = pem.clean(text).encode() if "-----" in text else base64.b64decode(text)
        found = x509.load_pem_x509_certificates(data) if text.strip() else []
        for one in found:
            _ = one.subject, one.issuer, one.extensions, one.public_key()  # They are parsed at their first use.
    except Exception as error:  # cryptography's errors have no common base.
        raise Unusable("cannot be read") from error
    return found


def _general(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)
