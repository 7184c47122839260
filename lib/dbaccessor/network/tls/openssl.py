"""Handles TLS contexts and certificates using only `ssl`, so that a client need not import cryptography."""

from __future__ import annotations

import contextlib
import os
import ssl
import tempfile
from typing import IO, Any, Final

from dbaccessor.support.text import pem

_SHARED_MEMORY: Final = "/dev/shm"
_NO_CHECK_TIME: Final = 0x200000  # X509_V_FLAG_NO_CHECK_TIME, for which `ssl` has no name.
# X509_V_FLAG_IGNORE_CRITICAL. Set it only where a certificate's limits are then read (`client_limits`).
ACCEPT_LIMITS: Final = 0x10


def verifying(protocol: int, anchors: str) -> ssl.SSLContext:
    """Return a TLS context that accepts only certificates from these authorities (PEM). Raises ssl.SSLError."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # The certificate names a controller, not a host, so the caller checks the controller id instead.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_verify_locations(cadata=pem.clean(anchors))
    return context


def load_chain(context: ssl.SSLContext, chain: bytes) -> None:
    """Load certificate, chain and key from memory, because files could be replaced between two reads."""
    with _open_anonymous_file() as file:
        os.write(file.fileno(), chain)
        # Without a password, OpenSSL would prompt on the terminal if the key were encrypted.
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password="")


def check_syntax(certificate: str) -> None:
    """Raise ssl.SSLError unless this PEM block is a certificate."""
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificate)


def describe(certificate_and_key: bytes, anchors: str) -> dict[str, Any]:
    """Return the fields of a certificate, as `getpeercert` does. The certificate may have expired.

    `ssl` decodes only a peer's certificate, so this runs a handshake with itself, in memory. It raises
    ssl.SSLCertVerificationError unless one of the authorities has signed the certificate, and ssl.SSLError for a bad
    key.
    """
    verifier = verifying(ssl.PROTOCOL_TLS_SERVER, anchors)
    verifier.verify_flags = ssl.VERIFY_DEFAULT | _NO_CHECK_TIME | ACCEPT_LIMITS
    owner = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    owner.check_hostname = False
    owner.verify_mode = ssl.CERT_NONE
    for context in (verifier, owner):
        load_chain(context, certificate_and_key)
        context.set_ecdh_curve("prime256v1")  # The machine may prefer a slow curve, and nothing here is secret.
    inward = ssl.MemoryBIO()
    outward = ssl.MemoryBIO()
    client = owner.wrap_bio(inward, outward)
    server = verifier.wrap_bio(outward, inward, server_side=True)
    for side in (client, server, client, server):
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return dict(server.getpeercert() or {})


def _open_anonymous_file() -> IO[bytes]:
    if hasattr(os, "memfd_create"):  # conda-forge builds Python for a glibc that lacks it.
        return os.fdopen(os.memfd_create("tls"), "wb")
    return tempfile.TemporaryFile(dir=_SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else None)
