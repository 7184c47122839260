"""Asks the members that a backup lists whether they still serve, so that a restore does not end their cluster."""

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
    """Return which of the `listed` members serves the backup's cluster, or may; None if none does.

    A member that runs, but does not let this machine in, counts too. A spare machine usually has no certificate.
    """
    if not (asked := {known.controller_id: known.address for known in listed if known.address}):
        return None
    configuration = force_new_cluster.configuration_of(where.store.state_dir)
    local_port = (configuration or conf.ControllerConf(controller_id="", generation=0)).dqlite_port
    dialer = dial.Dialer(dial.Caller(), dial.AddressBook(port=manifest.port or local_port), timing.for_latency())
    dialer.may_leave_in_clear = True  # The question contains no data.
    keyring = tls_contexts.Keyring(where.store.state_dir / cert_files.DIRECTORY, where.controller_id)
    if (configuration is None or configuration.tls != "off") and keyring.problem() is None:
        dialer.keyring = keyring
    here = where.store.identity()
    findings = asyncio.run(inquiry.ask_until_settled(dialer, asked))
    for member, address in asked.items():
        named = f"the backup's member {member} at {address}"
        if problem := findings.refusals.get(member):
            return f"{named} is running, but will not tell this machine whether it is serving ({problem})"
        if problem := findings.unresolved.get(member):
            return f"{named} cannot be asked whether it is serving ({problem})"
        for answer in (answer for i, answer in findings.answers if i == member):
            is_local = (
                here is not None and answer.name == here.name
            )  # hactl asks before it stops this directory's node.
            if answer.cluster_uuid == manifest.cluster_uuid and answer.leader and not is_local:
                return f"{named} is still serving"
    return None
