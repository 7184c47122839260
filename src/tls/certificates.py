"""Decides which certificates the leader publishes for the requests in the unit bags. Pure.

The cluster has its own certificate authority. The authority's key is in a secret of the application
(`src/tls/certificate_secret.py`). This module handles only `PublishedCertificates`, one public JSON value in the app
bag. The rules are:

- The leader signs a request only for the unit whose own bag contains it. The certificate gets the controller id that
  the app bag has for this unit. The name in the request does not count.
- A certificate stays the same until its request or its authority changes, or until only a third of its validity is
  left. So running a hook again changes no byte.
- When a controller departs, a new authority takes over, to invalidate that controller's certificate. The leader knows
  that this is due because the app bag still contains the certificate of the departed controller.
- Both authorities are trusted until every unit has reported that it uses a certificate of the new one. Then the old
  authority is retired. With a certificate of a retired authority, a removed controller can still connect, but only to
  learn that it was removed (`lib/dbaccessor/network/tls/tls_contexts.py`).

Units use only certificates that a successful hook has published. If a hook creates an authority and then fails, Juju
drops the authority's secret and the new certificates together.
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

# The maximum length of each list of authorities in `PublishedCertificates`. The lists grow: every departure brings a
# new authority.
MAX_AUTHORITIES = 8


class Issued(msgspec.Struct, frozen=True):
    """A certificate, with the digests of its request and authority, and the day from which it must be renewed."""

    certificate: str
    request: str
    authority: str
    renew: str


class Link(msgspec.Struct, frozen=True):
    """A certificate for an outside authority, signed by the cluster's authority. `authority` is the signer's digest."""

    certificate: str
    authority: str
    permits_intermediates: bool = False  # An earlier version left their names out.


class PublishedCertificates(msgspec.Struct, frozen=True):
    """All that the leader publishes about certificates. The certificates are PEM texts.

    - `trusted`: the trusted authorities, the current one first
    - `chain`: certificates with which a controller that knows only an earlier authority can verify the current one
    - `secret`: the id of the Juju secret with the authority's key, for operators
    - `issued`: the controllers' certificates, by controller id
    - `links`: one `Link` for each API certificate from an outside authority, by its digest (`src/tls/api_links.py`)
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
        """Return the certificates in a text that `dump` made; "" means none. Raises msgspec.DecodeError."""
        return msgspec.json.decode(text, type=cls) if text else cls()

    def dump(self) -> str:
        return msgspec.json.encode(self, order="sorted").decode() if self != PublishedCertificates() else ""

    def in_use(self, controller_id: str) -> tuple[object, ...]:
        """Return everything that one controller must have on its disk according to these certificates."""
        return (self.issued.get(controller_id), self.trusted, self.chain, self.retired, self.links)


@dataclass(frozen=True)
class CertificateRequest:
    """What a unit bag says about certificates: the request, and the digest of the certificate in use."""

    request: str
    uses: str = ""


def digest(text: str) -> str:
    """Return a short digest that identifies a certificate or a request. Neither is secret, so it may be published."""
    return sha256(text.encode()).hexdigest()[:16]


def settle(pki: PublishedCertificates, units: Mapping[str, CertificateRequest | None]) -> PublishedCertificates:
    """Retire the old authorities when all controllers report that they use a certificate of the current authority.

    `units` contains every controller that is not leaving, with None if the leader does not see its unit bag.
    """
    if len(pki.trusted) < 2:
        return pki
    for controller_id, applicant in units.items():
        issued = pki.issued.get(controller_id)
        if issued is None or applicant is None or issued.authority != pki.authority:
            return pki
        if applicant.uses != digest(issued.certificate):
            return pki
    retired = (*pki.trusted[1:], *(c for c in pki.retired if c not in pki.trusted))
    return msgspec.structs.replace(pki, trusted=pki.trusted[:1], retired=retired[:MAX_AUTHORITIES])


def against_rotation(pki: PublishedCertificates) -> str | None:
    """Return why the certificate authority cannot be rotated now; None if it can."""
    if not pki.authority:
        return "the cluster has no CA yet: wait for the first certificates to be issued"
    if len(pki.trusted) > 1:
        return (
            "the previous rotation has not finished: a unit is still using an old certificate;"
            " wait for it to run a hook"
        )
    return None


def expired(pki: PublishedCertificates) -> PublishedCertificates:
    """Return a copy of `pki` in which the authority is due for renewal. Publishing it forces a rotation."""
    return msgspec.structs.replace(pki, renew="")


def due(
    pki: PublishedCertificates,
    units: Mapping[str, CertificateRequest | None],
    departed: Collection[str],
    now: datetime.datetime,
) -> list[str]:
    """Return why the authority's key is needed now, one sentence for each reason; [] if it is not needed."""
    today = now.date().isoformat()
    lost = natural_order.sort(set(pki.issued) & set(departed))
    reasons = [f"controller {i} departed with a valid certificate: rotating the CA" for i in lost]
    if pki.authority and today >= pki.renew:
        reasons.append("the CA expires soon: rotating it")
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

    Return what to publish, the signing authority (which may be new), and the reasons why requests were refused.
    `authority` comes from the Juju secret, and is None if there is no secret. It takes precedence over a different
    authority in `pki`. Raises signing.BadClock.
    """
    from dbaccessor.network.tls import signing

    today = now.date().isoformat()
    if authority is None:
        authority = signing.found(now, pki.trusted[0] if pki.trusted else "")
    elif set(pki.issued) & set(departed) or (authority.id == pki.authority and today >= pki.renew):
        authority = signing.succeed(authority, now, MAX_AUTHORITIES)
    before = tuple(c for c in pki.trusted if c != authority.certificate)
    problems = []
    # Keep the certificates of controllers that are still leaving, although they are not in `units`. Once such a
    # controller has departed, its entry here tells a later hook to replace the authority.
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
    fresh = msgspec.structs.replace(
        pki,
        authority=authority.id,
        renew=renew,
        trusted=(authority.certificate, *before)[:MAX_AUTHORITIES],
        chain=authority.chain,
        issued=dict(sorted(issued.items())),
    )
    return fresh, authority, problems
