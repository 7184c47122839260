"""The file that specifies which LXD server starts machines. It is written by the charm or by an operator.

The settings are not in the database, so that no query, backup or API call can reveal the credential.
"""

from __future__ import annotations

import re
import ssl
import urllib.parse
from pathlib import Path
from typing import Final

import msgspec

from dbaccessor.network.tls import openssl
from dbaccessor.support import decoding
from dbaccessor.support.text import pem

FILE_NAME: Final = "lxd.json"
CREDENTIAL_KEYS: Final = ("client-cert", "client-key", "server-cert")  # As in Juju's own credentials for LXD.

_DEFAULT_PORT: Final = 8443
_URL: Final = re.compile(r"https://([\w-]{1,63}(\.[\w-]{1,63})*\.?|\[[0-9a-fA-F:.]+\])(:[1-9]\d*)?/?", re.ASCII)
_PROJECT: Final = re.compile(r"[\w.-]{1,100}", re.ASCII)
_IMAGE: Final = re.compile(r"\w[\w.@/+-]{0,199}", re.ASCII)


class Invalid(Exception):
    """A setting cannot be used. The message includes the remedy, but never the value."""


class LxdSettings(msgspec.Struct, frozen=True, rename="kebab"):
    """The LXD server, the project and image for new containers, and the credential as PEM."""

    url: str
    project: str
    image: str
    client_cert: str
    client_key: str
    server_cert: str

    def __repr__(self) -> str:
        return "LxdSettings(…)"  # Keep the key out of logs.

    def check(self) -> None:
        """Raise Invalid unless all settings are well-formed. This does not contact the server."""
        self.endpoint()
        if not _PROJECT.fullmatch(self.project):
            raise Invalid("lxd-project is not a valid project name: choose one from `lxc project list`")
        if not _IMAGE.fullmatch(self.image):
            raise Invalid(
                "lxd-image must name an image on the server: use an alias or fingerprint from `lxc image list`"
            )
        self.pinned_certificate()
        self.tls_context()

    def endpoint(self) -> tuple[str, int]:
        """Return the server's host and port. Raises Invalid."""
        invalid = Invalid("lxd-url is not a valid LXD address: use https://HOST:PORT")
        if not _URL.fullmatch(self.url):
            raise invalid
        try:
            parts = urllib.parse.urlsplit(self.url)
            return parts.hostname or "", parts.port or _DEFAULT_PORT
        except ValueError:
            raise invalid from None

    def pinned_certificate(self) -> bytes:
        """Return the certificate that the server must present (the first one in a chain), as DER. Raises Invalid."""
        first, footer, _ = pem.clean(self.server_cert).partition(ssl.PEM_FOOTER)
        try:
            openssl.check_syntax(first + footer)
            return ssl.PEM_cert_to_DER_cert(first + footer)
        except (ssl.SSLError, ValueError):
            raise Invalid("server-cert in lxd-credential is not a PEM certificate: use LXD's server.crt") from None

    def tls_context(self) -> ssl.SSLContext:
        """Return a context that presents the client certificate. Raises Invalid.

        The context accepts any server, so the caller must compare the peer with `pinned_certificate`. LXD's certificate
        is self-signed, and does not list the server's addresses.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        try:
            openssl.load_chain(context, f"{pem.clean(self.client_cert)}\n{pem.clean(self.client_key)}".encode())
        except ssl.SSLError:
            remedy = "provide a certificate and its unencrypted key in PEM format"
            raise Invalid(f"client-cert and client-key in lxd-credential are not a valid pair: {remedy}") from None
        return context


def read(state_dir: Path) -> LxdSettings | None:
    """Return the settings, unchecked, or None if there is no file. Raises Invalid."""
    try:
        return decoding.from_json((state_dir / FILE_NAME).read_bytes(), LxdSettings)
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError) as error:
        raise Invalid(f"{FILE_NAME} cannot be read: {error}") from None
