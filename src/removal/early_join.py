"""Lets a new unit join the cluster before Juju's leader unit has published its address and its certificate.

A leaving unit waits in one hook until a unit that stays has the data (`removal.handover`). If it is the leader unit, it
remains so meanwhile, and can publish nothing: Juju applies a hook's writes only at the hook's end. So the new unit puts
its own address into its controller.conf, and signs its own certificate. Every unit can read the authority's key. Both
are replaced as soon as a leader unit publishes them.
"""

from __future__ import annotations

import datetime
import logging

import msgspec
import ops

from db_cluster import AppBag
from hook_facts import Facts
from tls import certificates

logger = logging.getLogger(__name__)


def provisional_address(facts: Facts, app: AppBag, address: str) -> str | None:
    """Return the address at which this unit joins although `app` has none for it; None if it needs or gets none. Pure.

    A unit that has begun to use such an address keeps it after the others are gone, because it may be the only member.
    """
    is_in_use = facts.on_disk is not None and facts.on_disk.provisional_address is not None
    is_listed = facts.controller_id in (*app.addresses, *app.departed) or address in app.addresses.values()
    return address if address and not is_listed and (is_in_use or _has_leaving_member(facts)) else None


def with_own_certificate(
    model: ops.Model, facts: Facts, request: str, clock: datetime.datetime
) -> certificates.PublishedCertificates:
    """Return the published certificates. Add one for this unit if it must join, and none is published for it."""
    pki = facts.app.pki
    own = facts.controller_id
    if own in (*pki.issued, *facts.app.departed) or not pki.authority or not _has_leaving_member(facts):
        return pki
    if not facts.own.rendered:
        # Wait for the next hook. Until Juju has this unit's bag, a leader unit assumes that the unit cannot have data,
        # and may found another cluster.
        return pki
    # Import them only here: they load the cryptography package, which most hooks do not need.
    from dbaccessor.network.tls import signing
    from tls import certificate_secret

    try:
        authority = certificate_secret.Vault(model).authority()
        if authority is None or authority.id != pki.authority:
            return pki  # A rotation has just ended. Its certificates cause another hook.
        signed = signing.sign(authority, request, own, clock)
    except (certificate_secret.Refused, signing.BadRequest, signing.BadClock) as error:
        logger.warning("this unit cannot sign its own certificate: %s", error)
        return pki
    logger.info("signing this unit's own certificate, because the leader unit may be among the units that are leaving")
    issued = certificates.Issued(signed, certificates.digest(request), authority.id, renew="")
    return msgspec.structs.replace(pki, issued={**pki.issued, own: issued})


def _has_leaving_member(facts: Facts) -> bool:
    # Any leaving unit may be a member, because one that joined early is not in the app bag.
    return facts.goal is not None and bool(facts.app.cluster_uuid) and bool(facts.goal.dying)
