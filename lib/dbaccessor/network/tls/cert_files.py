"""Defines the files in `<state dir>/tls/`, and checks that they are consistent.

| file | what it holds |
|---|---|
| ca.pem | the trusted authorities: one, or several while a new one replaces an old one |
| cert.pem | this controller's certificate, then its *chain* |
| key.pem | the certificate's private key, which never leaves the machine |
| retired.pem | authorities that were replaced and are no longer trusted (optional) |
| api.pem | a certificate for the API from an outside authority, with its chain and its key (optional) |
| applications.json | what related applications may open (optional, `dbaccessor.network.tls.grants`) |

When a new authority replaces an old one, the old one signs a certificate for the new one. These certificates are the
chain. With it, a controller that trusts only the old authority can verify certificates of the new one.

If an authority in retired.pem has signed a controller's certificate, this controller can still connect, but only to ask
for the cluster's epoch.

A URI in each certificate identifies the controller that owns it. The authority sets this URI itself, and ignores any
URI in the request. Both signing and verification take the URI format from this module.
"""

from __future__ import annotations

import datetime
import re
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote, unquote

from dbaccessor.network.tls import client_limits, openssl
from dbaccessor.network.tls.client_limits import ClientLimits
from dbaccessor.support.text import pem

DIRECTORY = "tls"
CA = "ca.pem"
CERTIFICATE = "cert.pem"
KEY = "key.pem"
RETIRED = "retired.pem"
FILES = (CA, CERTIFICATE, KEY, RETIRED)
API = "api.pem"

# The host name in every controller's certificate. Juju's clients expect this name at every address.
API_SERVER = "juju-apiserver"

# This URI tells a client that its certificate opens only one database. Members check the authority instead.
APPLICATION_URI = "urn:ha-controller:application"

_CONTROLLER_URI_PREFIX = "urn:ha-controller:controller:"
_BLOCK = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*(?:-----END CERTIFICATE-----)?")
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
# OpenSSL's error codes for a bad signature, a self-signed certificate and an unknown issuer.
_NOT_SIGNED = (2, 7, 18, 20, 21)


class BadCredentials(Exception):
    """The files cannot be used. The message names the file and the problem, and `remedy` explains how to fix it."""

    def __init__(self, message: str, remedy: str) -> None:
        super().__init__(message)
        self.remedy = remedy


@dataclass(frozen=True)
class Credentials:
    """The content of a consistent set of TLS files, as PEM. `pem` holds certificate, chain and key, for OpenSSL."""

    controller_id: str
    begins: datetime.datetime
    ends: datetime.datetime
    authorities: tuple[str, ...]
    retired: tuple[str, ...]
    pem: bytes
    is_application: bool = False
    limits: ClientLimits | None = None

    def at(self, moment: datetime.datetime) -> None:
        """Raise BadCredentials if the certificate is not valid at `moment`, which must have a time zone."""
        if moment < self.begins:
            problem = f"{CERTIFICATE} is not valid before {self.begins:%Y-%m-%d %H:%M} UTC"
            raise BadCredentials(problem, "correct this machine's clock")
        if moment > self.ends:
            # Show only the date, because each change to this text is logged and restarts the wait in the status.
            clock = f"the local clock shows {moment:%Y-%m-%d}"
            problem = f"{CERTIFICATE} expired at {self.ends:%Y-%m-%d %H:%M} UTC, and {clock}"
            raise BadCredentials(
                problem, f"if that date is wrong, correct this machine's clock; otherwise {_REISSUE_REMEDY}"
            )

    def holds(self, moment: datetime.datetime) -> bool:
        """Return whether the certificate is valid at `moment`."""
        return self.begins <= moment <= self.ends


_REISSUE_REMEDY = (
    "a new certificate is needed: the leader unit signs one in its next hook; without a charm, run python -m"
    " dbaccessor.authority"
)


def uri(controller_id: str) -> str:
    """Return the URI that names this controller in its certificate."""
    return _CONTROLLER_URI_PREFIX + quote(controller_id, safe="")


def controller_of(fields: Mapping[str, Any]) -> str:
    """Return the controller id in a `getpeercert` result, or "" for a program that is not a controller."""
    return controller_named(uris_of(fields))


def uris_of(fields: Mapping[str, Any]) -> list[str]:
    """Return the URIs in a `getpeercert` result."""
    return [name for kind, name in fields.get("subjectAltName", ()) if kind == "URI"]


def controller_named(uris: Iterable[str]) -> str:
    """Return the controller id in a certificate's URIs, or "" unless there is exactly one."""
    matches = [n for n in uris if n.startswith(_CONTROLLER_URI_PREFIX)]
    return unquote(matches[0].removeprefix(_CONTROLLER_URI_PREFIX)) if len(matches) == 1 else ""


def check(files: Mapping[str, bytes], controller_id: str | None) -> Credentials:
    """Return the credentials in `files` (name -> content). Raises BadCredentials.

    If `controller_id` is None, every certificate of a trusted authority is accepted.
    """
    for name in (CERTIFICATE, CA, KEY):
        if not files.get(name, b"").strip():
            when = " once the leader unit has signed the certificate" if name != KEY else ""
            remedy = f"the charm writes it{when}; without a charm, run python -m dbaccessor.authority"
            raise BadCredentials(f"{name} does not exist yet", remedy)
    authorities = _read_certificates(files, CA)
    retired = _read_certificates(files, RETIRED)
    certificate, *chain = _read_certificates(files, CERTIFICATE) or (None,)
    if certificate is None or not authorities:
        raise BadCredentials(f"{CA if certificate else CERTIFICATE} does not contain a certificate", _REISSUE_REMEDY)
    fields = _describe(certificate, files[KEY], authorities)
    owner_id = controller_of(fields)
    if controller_id is not None and owner_id != controller_id:
        owner = f"for member {owner_id}" if owner_id else "not for a member"
        raise BadCredentials(f"{CERTIFICATE} is {owner}, but this is member {controller_id}", _REISSUE_REMEDY)
    chain_and_key = "".join((certificate, *chain)).encode() + files[KEY]
    not_before = _parse_time(fields["notBefore"])
    not_after = _parse_time(fields["notAfter"])
    is_application = APPLICATION_URI in uris_of(fields)
    try:
        limits = client_limits.parse(uris_of(fields))
    except client_limits.UnknownLimits as error:
        raise BadCredentials(f"{CERTIFICATE} cannot be used: {error}", "upgrade dbaccessor") from error
    return Credentials(owner_id, not_before, not_after, authorities, retired, chain_and_key, is_application, limits)


def _describe(certificate: str, key: bytes, authorities: Iterable[str]) -> dict[str, Any]:
    try:
        return openssl.describe(certificate.encode() + key, "".join(authorities))
    except ssl.SSLCertVerificationError as error:
        if error.verify_code in _NOT_SIGNED:
            problem = f"{CERTIFICATE} is not signed by an authority in {CA}"
        else:
            problem = f"{CERTIFICATE} cannot be used: {error.verify_message}"
    except ssl.SSLError as error:
        if error.reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            problem = f"{CERTIFICATE} does not match the key in {KEY}"
        elif "PEM" in str(
            error
        ):  # The certificate has passed `_read_certificates`, so the unreadable block is the key.
            problem = f"{KEY} does not contain a private key"
        else:
            problem = f"{CERTIFICATE} cannot be used: {error.reason}"
    except ValueError:
        problem = f"{CERTIFICATE} contains an unreadable name"
    raise BadCredentials(problem, _REISSUE_REMEDY)


def _parse_time(text: str) -> datetime.datetime:
    """Parse "Jan  5 09:34:43 2018 GMT". `ssl.cert_time_to_seconds` would import modules in the middle of a query."""
    month, day, clock, year, *_ = text.split()
    date = datetime.date(int(year), _MONTHS.index(month) + 1, int(day))
    return datetime.datetime.combine(date, datetime.time.fromisoformat(clock), datetime.UTC)


def _read_certificates(files: Mapping[str, bytes], name: str) -> tuple[str, ...]:
    blocks = tuple(pem.clean(block) for block in _BLOCK.findall(files.get(name, b"").decode(errors="replace")))
    for number, block in enumerate(blocks, 1):
        try:
            openssl.check_syntax(block)
            ssl.PEM_cert_to_DER_cert(block)
        except (ssl.SSLError, ValueError) as error:
            raise BadCredentials(
                f"{name} cannot be read: certificate {number} in the file is damaged", _REISSUE_REMEDY
            ) from error
    return blocks
