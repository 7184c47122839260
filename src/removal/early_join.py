"""Lets a new unit join the cluster before the leader unit has published its address and certificate.

A leaving unit blocks in a hook until a remaining unit has the data (`removal.handover`). If it is the leader unit, it
keeps the leadership in the meantime but cannot publish anything, because Juju commits a hook's writes only when the
hook ends. The new unit therefore adds its own address to its controller.conf, and signs its own certificate with the CA
key, which every unit can read. Both are replaced as soon as a leader unit publishes them.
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
    """Return the address to join with while `app` has none for this unit, or None if that doesn't apply. Pure.

    A unit that is already using a provisional address keeps it after the leaving units are gone, because it may be the
    only member.
    """
    is_in_use = facts.conf_on_disk is not None and facts.conf_on_disk.provisional_address is not None
    is_listed = facts.controller_id in (*app.addresses, *app.departed) or address in app.addresses.values()
    return address if address and not is_listed and (is_in_use or _has_leaving_member(facts)) else None


def with_own_certificate(
    model: ops.Model, facts: Facts, request: str, clock: datetime.datetime
) -> certificates.PublishedCertificates:
    """Return the published certificates, plus one that this unit signs for itself if it must join without one."""
    pki = facts.app.pki
    own_id = facts.controller_id
    if own_id in (*pki.issued, *facts.app.departed) or not pki.authority or not _has_leaving_member(facts):
        return pki
    if not facts.own.rendered_generation:
        # Wait for the next hook. Until Juju has committed this unit's databag, a leader unit assumes that the unit has
        # no data, and may bootstrap another cluster.
        return pki
    # Imported lazily because they load the cryptography package, which most hooks don't need.
    from dbaccessor.network.tls import signing
    from tls import certificate_secret

    try:
        authority = certificate_secret.Vault(model).authority()
        if authority is None or authority.id != pki.authority:
            return pki  # A rotation has just finished. Its certificates will trigger another hook.
        certificate = signing.sign(authority, request, own_id, clock)
    except (certificate_secret.Refused, signing.BadRequest, signing.BadClock) as error:
        logger.warning("this unit cannot sign its own certificate: %s", error)
        return pki
    logger.info("signing this unit's own certificate, because the leader unit may be among the units that are leaving")
    issued = certificates.Issued(certificate, certificates.digest(request), authority.id, renew="")
    return msgspec.structs.replace(pki, issued={**pki.issued, own_id: issued})


def _has_leaving_member(facts: Facts) -> bool:
    # Any leaving unit may be a member, because one that joined early is not in the application databag.
    return facts.goal is not None and bool(facts.app.cluster_uuid) and bool(facts.goal.dying)
