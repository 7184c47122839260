"""Checks whether a backup's members are still serving, so that a restore does not supersede a live cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from dbaccessor import conf, timing
from dbaccessor.backup.archive import Manifest
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.backup.recover.force_new_cluster import Target
from dbaccessor.network import dial
from dbaccessor.network.inquiry import Inquiry
from dbaccessor.network.tls import cert_files, tls_contexts
from dbaccessor.state.identity import Known


def objection(manifest: Manifest, listed: Sequence[Known], where: Target, inquiry: Inquiry) -> str | None:
    """Describe a `listed` member that is or may be serving the backup's cluster, or return None if there is none.

    A running member that rejects this machine also counts, because a spare machine usually has no certificate.
    """
    if not (addresses := {known.controller_id: known.address for known in listed if known.address}):
        return None
    configuration = force_new_cluster.configuration_of(where.store.state_dir)
    local_port = (configuration or conf.ControllerConf(controller_id="", generation=0)).dqlite_port
    dialer = dial.Dialer(dial.Caller(), dial.AddressBook(port=manifest.port or local_port), timing.for_latency())
    dialer.may_leave_in_clear = True  # The request contains no data.
    keyring = tls_contexts.Keyring(where.store.state_dir / cert_files.DIRECTORY, where.controller_id)
    if (configuration is None or configuration.tls != "off") and keyring.problem() is None:
        dialer.keyring = keyring
    local_identity = where.store.identity()
    findings = asyncio.run(inquiry.ask_until_settled(dialer, addresses))
    for member, address in addresses.items():
        description = f"the backup's member {member} at {address}"
        if problem := findings.refusals.get(member):
            return f"{description} is running, but will not tell this machine whether it is serving ({problem})"
        if problem := findings.unresolved.get(member):
            return f"{description} cannot be asked whether it is serving ({problem})"
        for answer in (answer for i, answer in findings.answers if i == member):
            # hactl asks before it stops this directory's node.
            is_local = local_identity is not None and answer.name == local_identity.name
            if answer.cluster_uuid == manifest.cluster_uuid and answer.leader and not is_local:
                return f"{description} is still serving"
    return None
