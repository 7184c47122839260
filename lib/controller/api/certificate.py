"""Provides the TLS contexts of the API server, from the current content of the controller's certificate files.

Agents and clients, both ours and Juju's, send the server name `juju-apiserver` in the TLS handshake, and get the
certificate signed by the cluster's own CA. All other clients get the certificate from an external CA, if the operator
has configured one (docs/how-to/certificates.md). Clients do not present a certificate: they log in with a secret.
"""

from __future__ import annotations

import datetime
import logging
import ssl
from pathlib import Path

from dbaccessor.network.tls import cert_files, signing
from dbaccessor.network.tls.openssl import load_chain
from dbaccessor.network.tls.tls_contexts import Contexts, Keyring
from dbaccessor.support import files
from dbaccessor.support.text import pem, reader

log = logging.getLogger(__name__)


class ExternalCertificate:
    """The certificate from an external CA, which is reloaded whenever its file changes."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._stamp: tuple[int, ...] = ()
        self._context: ssl.SSLContext | None = None
        self._not_before = self._not_after = datetime.datetime.min.replace(tzinfo=datetime.UTC)

    def context(self) -> ssl.SSLContext | None:
        """Return the TLS context with this certificate, or None if the certificate is missing or not valid now."""
        stamp = files.stamp(self._path)
        if stamp != self._stamp:
            self._stamp, self._context = stamp, self._read() if stamp else None
        valid = self._not_before <= datetime.datetime.now(datetime.UTC) < self._not_after
        return self._context if valid else None

    def _read(self) -> ssl.SSLContext | None:
        context = _server_context()
        try:
            chain = pem.clean(reader.read(self._path)).encode()
            leaf = signing.certificates(chain)[0]
            load_chain(context, chain)
        except (OSError, ValueError, IndexError) as error:  # ssl.SSLError is an OSError.
            log.warning("ignoring %s: %s", self._path, error)
            return None
        self._not_before, self._not_after = leaf.not_valid_before_utc, leaf.not_valid_after_utc
        return context


class ServerCertificate:
    """Creates the TLS contexts for new connections.

    A client that does not send the server name `juju-apiserver` gets the `outside` certificate, if there is one.
    """

    def __init__(self, keyring: Keyring, outside: ExternalCertificate | None = None) -> None:
        self._keyring = keyring
        self._external = outside
        self._loaded: Contexts | None = None  # The certificates in `_context`.
        self._context: ssl.SSLContext | None = None

    def context(self) -> ssl.SSLContext:
        """Return the TLS context for the next connection. Raises BadCredentials."""
        current = self._keyring.current()
        if self._context is None or current is not self._loaded:
            context = _server_context()
            load_chain(context, current.credentials.pem)
            context.sni_callback = self._choose
            self._loaded, self._context = current, context
        return self._context

    def authorities(self) -> str:
        """Return the CA certificates that a client must trust, as PEM. Raises BadCredentials."""
        return "".join(self._keyring.current().credentials.authorities)

    def _choose(self, connection: ssl.SSLObject, server_name: str | None, _: ssl.SSLContext) -> None:
        """Choose the certificate by the server name in the handshake.

        `server_name` is None if the client sends no name. Browsers do this when they dial a numeric address.
        """
        if self._external is None or server_name == cert_files.API_SERVER:
            return
        if (context := self._external.context()) is not None:
            connection.context = context


def _server_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    return context
