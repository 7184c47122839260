"""Asks the members that a backup lists whether they still serve, so that a restore does not end their cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from dbaccessor import conf, timing
from dbaccessor.backup.archive import Manifest
from dbaccessor.network import dial
from dbaccessor.network.preamble import Answer
from dbaccessor.recover import newcluster
from dbaccessor.recover.newcluster import Target
from dbaccessor.state.identity import Known
from dbaccessor.tls import certfiles, handshake


def objection(manifest: Manifest, listed: Sequence[Known], where: Target) -> str | None:
    """Return which of the `listed` members serves the backup's cluster, or may; None if none does.

    A member that runs, but does not let this machine in, counts too. A spare machine usually has no certificate.
    """
    if not (asked := [known for known in listed if known.address]):
        return None
    configuration = newcluster.configuration_of(where.store.state_dir)
    own_port = (configuration or conf.ControllerConf(controller_id="", generation=0)).dqlite_port
    dialer = dial.Dialer(dial.Caller(), dial.AddressBook(port=manifest.port or own_port), timing.for_latency())
    dialer.may_leave_in_clear = True  # The question contains no data.
    keyring = handshake.Keyring(where.store.state_dir / certfiles.DIRECTORY, where.controller_id)
    if (configuration is None or configuration.tls != "off") and keyring.problem() is None:
        dialer.keyring = keyring
    here = where.store.identity()
    for known, answer in zip(asked, asyncio.run(_ask(dialer, asked)), strict=True):
        member = f"the backup's member {known.controller_id} at {known.address}"
        if isinstance(answer, dial.RefusedByPeer | dial.Distrusted):
            return f"{member} runs, but does not tell this machine whether it serves ({answer})"
        # hactl asks before it stops this directory's own node.
        if not isinstance(answer, Answer) or (here is not None and answer.name == here.name):
            continue
        if answer.cluster_uuid == manifest.cluster_uuid and answer.leader:
            return f"{member} still serves"
    return None


async def _ask(dialer: dial.Dialer, asked: Sequence[Known]) -> list[Answer | BaseException]:
    return await asyncio.gather(*(dialer.ask(known.address) for known in asked), return_exceptions=True)
