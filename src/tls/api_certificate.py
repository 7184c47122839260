"""The API's certificate from an outside authority: asks for it, renews it, and puts it where controllerd finds it.

While this certificate is missing or not valid, controllerd uses its own (`lib/controller/api/certificate.py`). So a
problem here causes only a note in the unit's status.

| file in `<state dir>/tls/` | what it holds |
|---|---|
| api-request.json | the key and the request that the authority has to answer |
| api.pem | for controllerd: the certificate, its chain, the link to the cluster's authority, and the key |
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
    """Update the request and the certificate. Return a note for the unit's status, None if there is no problem.

    `pki` must come from an earlier, successful hook. `node` is controllerd's status. `hostnames` is None while their
    option is invalid. Raises OSError.
    """
    now = datetime.datetime.now(datetime.UTC)
    folder = paths.STATE_DIR / DIRECTORY
    answers = tls_relation.read(charm)
    if answers is None:
        for name in (_REQUEST, _CERTIFICATE):
            (folder / name).unlink(missing_ok=True)
        return None
    served = _head(folder)
    names = _names(charm, node.api_addresses, hostnames) if node is not None and hostnames is not None else ()
    asked = _asked(folder, names, served, now)
    if asked is None:
        return "the API is using its own certificate until controllerd reports the API addresses"
    tls_relation.ask(charm, asked.request)
    problem = _install(charm, answers, asked, pki, served, now)
    if not problem:
        return None
    ends = _head(folder).ends
    shown = (
        f"the API certificate expires at {ends:%Y-%m-%d %H:%M} UTC"
        if now < ends
        else "the API is using its own certificate"
    )
    return f"{shown}: {problem}"


def _names(charm: ops.CharmBase, addresses: Iterable[str], hostnames: Iterable[str]) -> tuple[str, ...]:
    """Return the addresses that clients dial: the API's own, and others that Juju knows, such as a floating address."""
    own = set(addresses)
    if own:
        own.update(hostnames)
        try:
            own |= {
                str(address) for address in charm.model.get_binding(tls_relation.ENDPOINT).network.ingress_addresses
            }
        except (ops.ModelError, ValueError) as error:  # ValueError: ops cannot parse an address in the reply.
            logger.info("cannot get addresses for the API certificate from Juju: %s", error)
    return tuple(sorted(own))


def _asked(folder: Path, names: tuple[str, ...], served: Header, now: datetime.datetime) -> Request | None:
    """Return the request for the certificate. Create a new one if the names have changed, or if a renewal is due.

    If `names` is empty, keep the previous request.
    """
    try:
        asked = msgspec.json.decode((folder / _REQUEST).read_bytes(), type=Request)
    except (FileNotFoundError, msgspec.DecodeError):
        asked = None
    is_spent = asked is not None and served.request == digest(asked.request) and now >= served.renew
    if not names or (asked is not None and asked.names == names and not is_spent):
        return asked
    # Import it only here: it loads the cryptography package, which most hooks do not need.
    from controller.api import external_ca

    asked = Request(names, *external_ca.request(names))
    files.replace(folder / _REQUEST, msgspec.json.encode(asked))
    logger.info("requesting an API certificate for %s", ", ".join(names))
    return asked


def _install(
    charm: ops.CharmBase,
    answers: Answers,
    asked: Request,
    pki: PublishedCertificates,
    served: Header,
    now: datetime.datetime,
) -> str | None:
    """Write api.pem if there is something new. Return why the certificate is not used, None if it is."""
    folder = paths.STATE_DIR / DIRECTORY
    see = f"see `juju status {answers.app}`"
    if answers.problem:
        return f"{answers.problem}; {see}"
    signed = answers.to(asked.request)
    if signed is None or signed.revoked:
        if served.request == digest(asked.request):
            logger.warning("%s has withdrawn the API certificate", answers.app)
            (folder / _CERTIFICATE).unlink(missing_ok=True)
        return f"{_why_none(answers, asked, signed)}; {see}"
    link = pki.links.get(digest(signed.certificate))
    authorities = (*signed.authorities, tls_relation.root(charm))
    source = digest("".join((signed.certificate, *authorities, link.certificate if link else "", *pki.chain)))
    if served.source == source and now < served.ends:
        return None
    from controller.api import external_ca

    try:
        chain = external_ca.chain(signed.certificate, authorities)
        external_ca.check(chain, asked.key, now)
    except external_ca.Unusable as error:
        if isinstance(error, external_ca.NoRoot) or (tls_relation.root(charm) and str(error) == "cannot be read"):
            see = f"provide the root certificate as PEM: juju config {charm.app.name} {options.ROOT_CA}=@FILE"
        return f"the certificate issued by {answers.app} {error}; {see}"
    if link is None:
        return f"the leader has not accepted the certificate from {answers.app} yet"
    begins = chain.certificate.not_valid_before_utc
    ends = chain.certificate.not_valid_after_utc
    head = Header(source, digest(asked.request), ends - (ends - begins) / 3, ends)
    text = "".join((chain.pem, link.certificate, *pki.chain, asked.key))
    if why := external_ca.refusal(text, "".join(pki.trusted)):
        return (
            "python-libjuju and other clients that trust the cluster's CA would reject the certificate from"
            f" {answers.app}: {why}; {see}"
        )
    files.replace(folder / _CERTIFICATE, b"# " + msgspec.json.encode(head) + b"\n" + text.encode())
    logger.info("the API is serving a certificate from %s, valid until %s", answers.app, ends.isoformat())
    return None


def _why_none(answers: Answers, asked: Request, signed: Signed | None) -> str:
    if signed is not None:
        return f"{answers.app} has revoked the previous certificate"
    if refusal := answers.refusal(asked.request):
        return f"{answers.app} refused to issue a certificate: {refusal}"
    return f"{answers.app} has not issued a certificate yet"


def _head(folder: Path) -> Header:
    """Return the first line of api.pem. If there is no such file, return a `Header` that belongs to no request."""
    try:
        with (folder / _CERTIFICATE).open("rb") as file:
            return msgspec.json.decode(file.readline().removeprefix(b"# "), type=Header)
    except (FileNotFoundError, msgspec.DecodeError):
        return Header()
