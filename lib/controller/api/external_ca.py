"""Creates the request for an API certificate from an external CA, and validates the certificate before it is used.

docs/explanation/security.md describes which clients get this certificate.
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


class UnusableCertificate(ValueError):
    """The API cannot use the certificate. The message continues a sentence that begins with "the certificate"."""


class Unreadable(UnusableCertificate):
    """The certificate or one of its authorities is not valid PEM."""


class NoRoot(UnusableCertificate):
    """The chain does not end in a self-signed certificate."""


@dataclass(frozen=True)
class Chain:
    """A certificate, its intermediate CA certificates (`between`), and the self-signed `root`."""

    certificate: x509.Certificate
    between: tuple[x509.Certificate, ...]
    root: x509.Certificate

    @property
    def pem(self) -> str:
        """The certificates that a server sends. `root` is left out, because clients that trust it have it already."""
        return "".join(map(signing.pem, (self.certificate, *self.between)))


def request(names: Iterable[str]) -> tuple[str, str]:
    """Return a new private key and a certificate signing request for these addresses and host names."""
    # Use RSA, because some authorities, such as Vault by default, sign only requests with RSA keys.
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    alt_names = x509.SubjectAlternativeName([_general_name(name) for name in names])
    builder = signing.REQUEST.add_extension(alt_names, critical=False)
    return signing.key_pem(key), signing.pem(builder.sign(key, hashes.SHA256()))


def chain(certificate: str, authorities: Iterable[str]) -> Chain:
    """Build the chain from the certificate up to its root CA. Raises UnusableCertificate.

    Each string may hold several certificates, in any order.
    """
    bundle = _load(certificate)
    candidates = [*bundle, *(ca for text in authorities for ca in _load(text))]
    leaf = next((c for c in bundle if not any(o != c and signing.is_issued_by(o, c) for o in bundle)), None)
    if leaf is None:
        raise Unreadable("cannot be read")
    # A CA may appear twice, self-signed and cross-signed. Prefer the one that ends the chain.
    candidates.sort(key=lambda c: c.issuer != c.subject)
    path = [leaf]
    while not signing.is_issued_by(path[-1], path[-1]):
        issuer = next((c for c in candidates if c not in path and signing.is_issued_by(path[-1], c)), None)
        if issuer is None:
            raise NoRoot("does not include its root CA certificate")
        path.append(issuer)
    if len(path) == 1:
        raise UnusableCertificate("is not signed by a CA")
    return Chain(leaf, tuple(path[1:-1]), path[-1])


def check(found: Chain, key: str, now: datetime.datetime) -> None:
    """Raise UnusableCertificate if the certificate is for another key, or any in its chain is not valid now."""
    if serialization.load_pem_private_key(key.encode(), None).public_key() != found.certificate.public_key():
        raise UnusableCertificate("does not match the private key")
    clock = f"and the local clock shows {now:%Y-%m-%d %H:%M} UTC"
    for certificate in (found.certificate, *found.between, found.root):
        subject = "" if certificate is found.certificate else "has a CA certificate that "
        if now < certificate.not_valid_before_utc:
            raise UnusableCertificate(
                f"{subject}is not valid before {certificate.not_valid_before_utc:%Y-%m-%d %H:%M} UTC, {clock}"
            )
        if now >= certificate.not_valid_after_utc:
            raise UnusableCertificate(
                f"{subject}expired at {certificate.not_valid_after_utc:%Y-%m-%d %H:%M} UTC, {clock}"
            )


def verification_error(shown: str, trusted: str) -> str | None:
    """Return why OpenSSL would reject a server with the certificates and key in `shown`, or None if it would not.

    `trusted` holds the CA certificates that the client trusts.
    """
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    try:
        load_chain(server, shown.encode())
        client.load_verify_locations(cadata=trusted)
        for side in (
            client.wrap_bio(to_client, to_server),
            server.wrap_bio(to_server, to_client, server_side=True),
        ) * 2:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLError as error:
        return str(getattr(error, "verify_message", None) or error.reason)
    return None


def _load(text: str) -> list[x509.Certificate]:
    """Parse PEM certificates, which may additionally be base64-encoded. Raises UnusableCertificate."""
    try:
        data = pem.clean(text).encode() if "-----" in text else base64.b64decode(text)
        certificates = x509.load_pem_x509_certificates(data) if text.strip() else []
        for certificate in certificates:
            # These fields are parsed lazily, so access them now to detect errors.
            _ = certificate.subject, certificate.issuer, certificate.extensions, certificate.public_key()
    except Exception as error:  # cryptography's errors have no common base.
        raise Unreadable("cannot be read") from error
    return certificates


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)
