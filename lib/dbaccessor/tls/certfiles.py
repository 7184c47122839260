"""Defines the files in `<state dir>/tls/`, and checks whether they fit together. Pure.

| file | what it holds |
|---|---|
| ca.pem | the trusted authorities: one, or several while a new one replaces an old one |
| cert.pem | this controller's certificate, then its *chain* |
| key.pem | the certificate's private key, which never leaves the machine |
| retired.pem | authorities that were replaced and are no longer trusted (optional) |
| api.pem | a certificate for the API from an outside authority, with its chain and its key (optional) |

When a new authority replaces an old one, the old one signs a certificate for the new one. These certificates are the
chain. With it, a controller that trusts only the old authority can verify certificates of the new one.

If an authority in retired.pem has signed a controller's certificate, this controller can still connect, but only to ask
for the cluster's epoch.

A URI in each certificate names the controller that owns it. The authority sets this URI itself. A URI in
the request does not count. The code that signs and the code that checks both take the URI's form from this module.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import TypeVar
from urllib.parse import quote, unquote

from cryptography import exceptions, x509
from cryptography.hazmat.primitives import serialization

DIRECTORY = "tls"
CA = "ca.pem"
CERTIFICATE = "cert.pem"
KEY = "key.pem"
RETIRED = "retired.pem"
FILES = (CA, CERTIFICATE, KEY, RETIRED)
API = "api.pem"

# The host name in every controller's certificate. Juju's clients expect this name at every address.
API_SERVER = "juju-apiserver"

_Extension = TypeVar("_Extension", bound=x509.ExtensionType)

_CONTROLLER = "urn:ha-controller:controller:"
_BEGINNING = b"-----BEGIN CERTIFICATE-----"


class BadCredentials(Exception):
    """The files cannot be used. The message names the file and the problem, and `remedy` says what helps."""

    def __init__(self, message: str, remedy: str) -> None:
        super().__init__(message)
        self.remedy = remedy


@dataclass(frozen=True)
class Credentials:
    """The content of a consistent set of TLS files. `pem` holds certificate, chain and key, for OpenSSL."""

    controller_id: str
    certificate: x509.Certificate
    authorities: tuple[x509.Certificate, ...]
    retired: tuple[x509.Certificate, ...]
    pem: bytes

    def at(self, moment: datetime.datetime) -> None:
        """Raise BadCredentials if the certificate is not valid at `moment`, which must have a time zone."""
        begins, ends = self._validity
        if moment < begins:
            problem = f"{CERTIFICATE} is not valid before {begins:%Y-%m-%d %H:%M} UTC"
            raise BadCredentials(problem, "set this machine's clock")
        if moment > ends:
            # Only the clock's date: each change of this text is logged, and restarts the wait in the status.
            problem = f"{CERTIFICATE} expired at {ends:%Y-%m-%d %H:%M} UTC, and the clock here shows {moment:%Y-%m-%d}"
            raise BadCredentials(problem, f"if that date is wrong, set this machine's clock; otherwise {_ASK_AGAIN}")

    def holds(self, moment: datetime.datetime) -> bool:
        begins, ends = self._validity
        return begins <= moment <= ends

    @cached_property
    def _validity(self) -> tuple[datetime.datetime, datetime.datetime]:
        """Cached, because every connection needs these dates, and reading them from the certificate is slow."""
        return self.certificate.not_valid_before_utc, self.certificate.not_valid_after_utc


_ASK_AGAIN = (
    "a new certificate is needed: the charm's leader signs one in its next hook; without a charm,"
    " python -m dbaccessor.authority does"
)


def uri(controller_id: str) -> str:
    """Return the URI that names this controller in its certificate."""
    return _CONTROLLER + quote(controller_id, safe="")


def extension(certificate: x509.Certificate, kind: type[_Extension]) -> _Extension | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def controller_of(certificate: x509.Certificate) -> str:
    """Return the controller id in a certificate, "" if it belongs to a program that is no controller."""
    try:
        names = extension(certificate, x509.SubjectAlternativeName)
    except ValueError:
        return ""
    return "" if names is None else controller_named(names.get_values_for_type(x509.UniformResourceIdentifier))


def controller_named(uris: Iterable[str]) -> str:
    """Return the controller id in the URIs of a certificate, "" unless there is exactly one."""
    found = [n for n in uris if n.startswith(_CONTROLLER)]
    return unquote(found[0].removeprefix(_CONTROLLER)) if len(found) == 1 else ""


def certificates(pem: bytes) -> tuple[x509.Certificate, ...]:
    """Return the certificates in a PEM text, in their order. Raises ValueError."""
    return tuple(x509.load_pem_x509_certificates(pem)) if _BEGINNING in pem else ()


def check(files: Mapping[str, bytes], controller_id: str | None) -> Credentials:
    """Return the credentials in `files` (name -> content). Raises BadCredentials.

    If `controller_id` is None, every certificate of a trusted authority is accepted.
    """
    for name in (CERTIFICATE, CA, KEY):
        if not files.get(name, b"").strip():
            when = " when its leader has signed" if name != KEY else ""
            remedy = f"the charm writes it{when}; without a charm, python -m dbaccessor.authority does"
            raise BadCredentials(f"{name} is not there yet", remedy)
    authorities, retired = _read(files, CA), _read(files, RETIRED)
    own, *chain = _read(files, CERTIFICATE) or (None,)
    if own is None or not authorities:
        raise BadCredentials(f"{CA if own else CERTIFICATE} holds no certificate", _ASK_AGAIN)
    _check_key(files[KEY], own)
    if not any(is_issued_by(own, authority) for authority in authorities):
        raise BadCredentials(f"{CERTIFICATE} is not signed by an authority in {CA}", _ASK_AGAIN)
    named = controller_of(own)
    if controller_id is not None and named != controller_id:
        whose = f"of controller {named}" if named else "of no controller"
        raise BadCredentials(f"{CERTIFICATE} is {whose}, and this is controller {controller_id}", _ASK_AGAIN)
    pem = b"".join(c.public_bytes(serialization.Encoding.PEM) for c in (own, *chain)) + files[KEY]
    return Credentials(named, own, authorities, retired, pem)


def _check_key(pem: bytes, certificate: x509.Certificate) -> None:
    try:
        public = serialization.load_pem_private_key(pem, None).public_key()
    except (ValueError, TypeError, exceptions.UnsupportedAlgorithm):
        # The library's message is left out, because it might quote the key.
        raise BadCredentials(f"{KEY} holds no private key", _ASK_AGAIN) from None
    if public != certificate.public_key():
        raise BadCredentials(f"{CERTIFICATE} is for another key than {KEY}", _ASK_AGAIN)


def _read(files: Mapping[str, bytes], name: str) -> tuple[x509.Certificate, ...]:
    try:
        return certificates(files.get(name, b""))
    except ValueError as error:
        raise BadCredentials(f"{name} cannot be read: {error}", _ASK_AGAIN) from error


def is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, exceptions.InvalidSignature):
        return False
    return True
