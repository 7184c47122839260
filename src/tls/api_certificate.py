"""Requests and renews the API certificate from an external CA, and installs it for controllerd.

While this certificate is missing or invalid, controllerd uses its own (`lib/controller/api/certificate.py`), so a
problem here only adds a note to the unit status.

| file in `<state dir>/tls/` | what it holds |
|---|---|
| api-request.json | the private key and the certificate signing request |
| api.pem | for controllerd: the certificate, its chain, the link to the cluster's CA, and the key |
"""

from __future__ import annotations

import datetime
import logging
from collections.abc import Iterable
from pathlib import Path

import msgspec
import ops

import options
import paths
from control_socket import Status
from dbaccessor.support import files
from tls import tls_relation
from tls.certificate_files import DIRECTORY
from tls.certificates import PublishedCertificates, digest
from tls.tls_relation import Answers, Signed

logger = logging.getLogger(__name__)

_REQUEST = "api-request.json"
_CERTIFICATE = "api.pem"


class Request(msgspec.Struct, frozen=True):
    names: tuple[str, ...]
    key: str
    request: str


class Header(msgspec.Struct, frozen=True):
    """The first line of api.pem: digests of the certificates and of the request, and the renewal and expiry times."""

    source: str = ""
    request: str = ""
    renew: datetime.datetime = datetime.datetime.max.replace(tzinfo=datetime.UTC)
    ends: datetime.datetime = datetime.datetime.min.replace(tzinfo=datetime.UTC)


def sync(
    charm: ops.CharmBase, pki: PublishedCertificates, node: Status | None, hostnames: Iterable[str] | None
) -> str | None:
    """Update the request and the certificate. Return a note for the unit status, or None if there is no problem.

    `pki` must come from an earlier, successful hook. `node` is controllerd's status. `hostnames` is None while that
    option is invalid. Raises OSError.
    """
    now = datetime.datetime.now(datetime.UTC)
    directory = paths.STATE_DIR / DIRECTORY
    answers = tls_relation.read(charm)
    if answers is None:
        for name in (_REQUEST, _CERTIFICATE):
            (directory / name).unlink(missing_ok=True)
        return None
    installed = _read_header(directory)
    names = _collect_names(charm, node.api_addresses, hostnames) if node is not None and hostnames is not None else ()
    request = _ensure_request(directory, names, installed, now)
    if request is None:
        return "the API is using its own certificate until controllerd reports the API addresses"
    tls_relation.publish_request(charm, request.request)
    problem = _install(charm, answers, request, pki, installed, now)
    if not problem:
        return None
    expires_at = _read_header(directory).ends
    summary = (
        f"the API certificate expires at {expires_at:%Y-%m-%d %H:%M} UTC"
        if now < expires_at
        else "the API is using its own certificate"
    )
    return f"{summary}: {problem}"


def _collect_names(charm: ops.CharmBase, addresses: Iterable[str], hostnames: Iterable[str]) -> tuple[str, ...]:
    """Return the names for the certificate, or none if the API has no addresses yet.

    They are the API addresses, the configured hostnames, and Juju's ingress addresses, such as a floating IP.
    """
    names = set(addresses)
    if names:
        names.update(hostnames)
        try:
            names |= {
                str(address) for address in charm.model.get_binding(tls_relation.ENDPOINT).network.ingress_addresses
            }
        except (ops.ModelError, ValueError) as error:  # ValueError: ops cannot parse an address in the reply.
            logger.info("cannot get addresses for the API certificate from Juju: %s", error)
    return tuple(sorted(names))


def _ensure_request(
    directory: Path, names: tuple[str, ...], installed: Header, now: datetime.datetime
) -> Request | None:
    """Return the certificate request, creating a new one if the names have changed or a renewal is due.

    If `names` is empty, keep the previous request.
    """
    try:
        request = msgspec.json.decode((directory / _REQUEST).read_bytes(), type=Request)
    except (FileNotFoundError, msgspec.DecodeError):
        request = None
    is_renewal_due = request is not None and installed.request == digest(request.request) and now >= installed.renew
    if not names or (request is not None and request.names == names and not is_renewal_due):
        return request
    # Imported lazily because it loads the cryptography package, which most hooks don't need.
    from controller.api import external_ca

    request = Request(names, *external_ca.request(names))
    files.replace(directory / _REQUEST, msgspec.json.encode(request))
    logger.info("requesting an API certificate for %s", ", ".join(names))
    return request


def _install(
    charm: ops.CharmBase,
    answers: Answers,
    request: Request,
    pki: PublishedCertificates,
    installed: Header,
    now: datetime.datetime,
) -> str | None:
    """Write api.pem if it has changed. Return the reason why the certificate cannot be used, or None on success."""
    directory = paths.STATE_DIR / DIRECTORY
    hint = f"see `juju status {answers.app}`"
    if answers.problem:
        return f"{answers.problem}; {hint}"
    signed = answers.certificate_for(request.request)
    if signed is None or signed.revoked:
        if installed.request == digest(request.request):
            logger.warning("%s has withdrawn the API certificate", answers.app)
            (directory / _CERTIFICATE).unlink(missing_ok=True)
        return f"{_explain_missing_certificate(answers, request, signed)}; {hint}"
    link = pki.links.get(digest(signed.certificate))
    authorities = (*signed.authorities, tls_relation.root(charm))
    source = digest("".join((signed.certificate, *authorities, link.certificate if link else "", *pki.chain)))
    if installed.source == source and now < installed.ends:
        return None
    from controller.api import external_ca

    try:
        chain = external_ca.chain(signed.certificate, authorities)
        external_ca.check(chain, request.key, now)
    except external_ca.UnusableCertificate as error:
        may_be_bad_root = tls_relation.root(charm) and isinstance(error, external_ca.Unreadable)
        if may_be_bad_root or isinstance(error, external_ca.NoRoot):
            hint = f"provide the root certificate as PEM: juju config {charm.app.name} {options.ROOT_CA}=@FILE"
        return f"the certificate issued by {answers.app} {error}; {hint}"
    if link is None:
        return f"the leader has not accepted the certificate from {answers.app} yet"
    valid_from = chain.certificate.not_valid_before_utc
    valid_until = chain.certificate.not_valid_after_utc
    header = Header(source, digest(request.request), valid_until - (valid_until - valid_from) / 3, valid_until)
    text = "".join((chain.pem, link.certificate, *pki.chain, request.key))
    if reason := external_ca.verification_error(text, "".join(pki.trusted)):
        return (
            "python-libjuju and other clients that trust the cluster's CA would reject the certificate from"
            f" {answers.app}: {reason}; {hint}"
        )
    files.replace(directory / _CERTIFICATE, b"# " + msgspec.json.encode(header) + b"\n" + text.encode())
    logger.info("the API is serving a certificate from %s, valid until %s", answers.app, valid_until.isoformat())
    return None


def _explain_missing_certificate(answers: Answers, request: Request, signed: Signed | None) -> str:
    if signed is not None:
        return f"{answers.app} has revoked the previous certificate"
    if refusal := answers.refusal(request.request):
        return f"{answers.app} refused to issue a certificate: {refusal}"
    return f"{answers.app} has not issued a certificate yet"


def _read_header(directory: Path) -> Header:
    """Parse the first line of api.pem. If that is missing or invalid, return a `Header` that matches no request."""
    try:
        with (directory / _CERTIFICATE).open("rb") as file:
            return msgspec.json.decode(file.readline().removeprefix(b"# "), type=Header)
    except (FileNotFoundError, msgspec.DecodeError):
        return Header()
