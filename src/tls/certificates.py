"""Decides which certificates the leader unit publishes for the requests in the unit databags. Pure.

The cluster has its own certificate authority (CA), whose key is in an application secret
(`src/tls/certificate_secret.py`). This module handles only `PublishedCertificates`, a public JSON value in the
application databag. The rules are:

- The leader signs a request only for the unit whose databag contains it. The certificate is issued to that unit's
  controller id in the application databag. The name in the request is ignored.
- A certificate stays the same until its request or its CA changes, or only a third of its validity period is left.
  Running a hook again therefore changes nothing.
- When a controller departs, the CA is rotated to invalidate that controller's certificate. The leader knows that a
  rotation is due because the application databag still contains the departed controller's certificate.
- Both CAs are trusted until every unit reports that it uses a certificate from the new one. The old CA is then retired.
  A removed controller can still connect with a certificate from a retired CA, but only to learn that it was removed
  (`lib/dbaccessor/network/tls/tls_contexts.py`).

Units use only certificates that a successful hook has published. If a hook creates a CA and then fails, Juju discards
both the CA's secret and the new certificates.
"""

from __future__ import annotations

import datetime
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from hashlib import sha256
from typing import TYPE_CHECKING

import msgspec

from dbaccessor.support import natural_order

if TYPE_CHECKING:
    from dbaccessor.network.tls.signing import Authority

# The maximum length of each list of CAs in `PublishedCertificates`. Every departure adds a new CA.
MAX_AUTHORITIES = 8


class Issued(msgspec.Struct, frozen=True):
    """A certificate, with the digests of its request and its CA, and the date on which renewal is due."""

    certificate: str
    request: str
    authority: str
    renew: str


class Link(msgspec.Struct, frozen=True):
    """An external CA's certificate, cross-signed by the cluster's CA. `authority` is the signer's digest."""

    certificate: str
    authority: str
    permits_intermediates: bool = False  # Links from an earlier version omitted the intermediates' names.


class PublishedCertificates(msgspec.Struct, frozen=True):
    """The certificate data that the leader unit publishes. All certificates are in PEM format.

    - `trusted`: the trusted CAs, with the current one first
    - `chain`: certificates that let a controller that knows only an earlier CA verify the current one
    - `secret`: the id of the Juju secret that holds the CA key, for operators
    - `issued`: the controllers' certificates, by controller id
    - `links`: a `Link` for each API certificate from an external CA, by its digest (`src/tls/api_links.py`)
    """

    authority: str = ""
    secret: str = ""
    renew: str = ""
    trusted: tuple[str, ...] = ()
    chain: tuple[str, ...] = ()
    retired: tuple[str, ...] = ()
    issued: dict[str, Issued] = {}
    links: dict[str, Link] = {}

    @classmethod
    def parse(cls, text: str) -> PublishedCertificates:
        """Parse the output of `dump`. An empty string means no certificates. Raises msgspec.DecodeError."""
        return msgspec.json.decode(text, type=cls) if text else cls()

    def dump(self) -> str:
        return msgspec.json.encode(self, order="sorted").decode() if self != PublishedCertificates() else ""

    def in_use(self, controller_id: str) -> tuple[object, ...]:
        """Return the published values that this controller must have on its disk."""
        return (self.issued.get(controller_id), self.trusted, self.chain, self.retired, self.links)


@dataclass(frozen=True)
class CertificateRequest:
    """The certificate fields of a unit databag: the request, and the digest of the certificate in use."""

    request: str
    certificate_digest: str = ""


def digest(text: str) -> str:
    """Return a short digest that identifies a certificate or a request. Neither is secret, so it may be published."""
    return sha256(text.encode()).hexdigest()[:16]


def retire_old_authorities(
    pki: PublishedCertificates, units: Mapping[str, CertificateRequest | None]
) -> PublishedCertificates:
    """Retire the old CAs once all controllers report that they use a certificate from the current CA.

    `units` contains every controller that is not leaving, with None if the leader cannot see its unit databag.
    """
    if len(pki.trusted) < 2:
        return pki
    for controller_id, applicant in units.items():
        issued = pki.issued.get(controller_id)
        if issued is None or applicant is None or issued.authority != pki.authority:
            return pki
        if applicant.certificate_digest != digest(issued.certificate):
            return pki
    retired = (*pki.trusted[1:], *(c for c in pki.retired if c not in pki.trusted))
    return msgspec.structs.replace(pki, trusted=pki.trusted[:1], retired=retired[:MAX_AUTHORITIES])


def rotation_problem(pki: PublishedCertificates) -> str | None:
    """Return the reason why the CA cannot be rotated now, or None if it can."""
    if not pki.authority:
        return "the cluster has no CA yet: wait for the first certificates to be issued"
    if len(pki.trusted) > 1:
        return (
            "the previous rotation has not finished: a unit is still using an old certificate;"
            " wait for it to run a hook"
        )
    return None


def with_rotation_due(pki: PublishedCertificates) -> PublishedCertificates:
    """Return a copy of `pki` in which the CA is due for renewal. Publishing it forces a rotation."""
    return msgspec.structs.replace(pki, renew="")


def signing_reasons(
    pki: PublishedCertificates,
    units: Mapping[str, CertificateRequest | None],
    departed: Collection[str],
    now: datetime.datetime,
) -> list[str]:
    """Return the reasons why the CA key is needed now, one sentence each. The list is empty if nothing is due."""
    today = now.date().isoformat()
    departed_ids = natural_order.sort(set(pki.issued) & set(departed))
    reasons = [f"controller {i} departed with a valid certificate: rotating the CA" for i in departed_ids]
    if pki.authority and today >= pki.renew:
        reasons.append("the CA is due for renewal: rotating it")
    for controller_id, applicant in units.items():
        if applicant is None or not applicant.request:
            continue
        issued = pki.issued.get(controller_id)
        if issued is None:
            reasons.append(f"controller {controller_id} has requested a certificate")
        elif issued.request != digest(applicant.request):
            reasons.append(f"controller {controller_id} has a new key")
        elif issued.authority != pki.authority or today >= issued.renew:
            reasons.append(f"controller {controller_id} needs a newer certificate")
    return reasons


def issue(
    pki: PublishedCertificates,
    authority: Authority | None,
    units: Mapping[str, CertificateRequest | None],
    departed: Collection[str],
    now: datetime.datetime,
) -> tuple[PublishedCertificates, Authority, list[str]]:
    """Sign the certificates that are missing or due for renewal.

    Return the certificates to publish, the signing CA (which may be new), and the reasons why any requests were
    rejected. `authority` comes from the Juju secret, and is None if there is no secret. It takes precedence over a
    different CA in `pki`. Raises signing.BadClock.
    """
    from dbaccessor.network.tls import signing

    today = now.date().isoformat()
    if authority is None:
        authority = signing.found(now, pki.trusted[0] if pki.trusted else "")
    elif set(pki.issued) & set(departed) or (authority.id == pki.authority and today >= pki.renew):
        authority = signing.succeed(authority, now, MAX_AUTHORITIES)
    older_cas = tuple(c for c in pki.trusted if c != authority.certificate)
    problems = []
    # Keep the certificates of controllers that are still leaving, although they are not in `units`. Once such a
    # controller has departed, its entry tells a later hook to rotate the CA.
    issued = {i: old for i, old in pki.issued.items() if i not in departed}
    for controller_id, applicant in units.items():
        old = issued.get(controller_id)
        if applicant is None or not applicant.request:
            continue
        request = digest(applicant.request)
        if old and (old.request, old.authority) == (request, authority.id) and today < old.renew:
            continue
        try:
            certificate = signing.sign(authority, applicant.request, controller_id, now)
        except signing.BadRequest as error:
            problems.append(str(error))
            continue
        renew = (signing.ends(certificate) - signing.LEAF_RENEWAL).date().isoformat()
        issued[controller_id] = Issued(certificate, request, authority.id, renew)
    renew = (signing.ends(authority.certificate) - signing.AUTHORITY_RENEWAL).date().isoformat()
    new_pki = msgspec.structs.replace(
        pki,
        authority=authority.id,
        renew=renew,
        trusted=(authority.certificate, *older_cas)[:MAX_AUTHORITIES],
        chain=authority.chain,
        issued=dict(sorted(issued.items())),
    )
    return new_pki, authority, problems
