"""Hands a leaving unit's backups to the units that stay, because Juju destroys the machine along with the unit.

This happens after the node has left the cluster, so it never delays the handover of its vote.
"""

from __future__ import annotations

import asyncio
import dataclasses
import logging
from collections.abc import Mapping
from pathlib import Path

from controller.unit import backup_transfer
from dbaccessor import conf, timing
from dbaccessor.network import dial
from dbaccessor.network.tls import cert_files, tls_contexts
from dbaccessor.state.identity import Members
from dbaccessor.support import natural_order

logger = logging.getLogger(__name__)


def hand_over(
    state_dir: Path, members: Members, files: Mapping[Path, str], receivers: Mapping[str, str]
) -> dict[Path, str]:
    """Try once to copy each file to one of the `receivers`. Return the reason for each file that is left.

    `files` has each file's name on the receiver. `receivers` are unit names by controller id. A transfer has no overall
    deadline, because a file may be large, but it fails when the receiver is silent.
    """
    refusals = dict.fromkeys(files, "no other unit is known to be running")
    if (configuration := conf.written_conf(state_dir)) is not None:
        # A leaving unit no longer updates controller.conf, so only its node may know a new unit's address.
        known = {k.controller_id: k.address for k in members.known if k.address}
        addresses = {**members.addresses, **known, **configuration.others}
        dialer = dial.Dialer(
            dial.Caller(configuration.cluster_uuid, controller_id=configuration.controller_id),
            dial.AddressBook(configuration.dqlite_port, addresses),
            timing.for_latency(configuration.network_latency_ms),
            keyring=tls_contexts.Keyring(state_dir / cert_files.DIRECTORY, configuration.controller_id),
        )
        asyncio.run(_send_all(dialer, files, receivers, refusals))
    return refusals


async def _send_all(
    dialer: dial.Dialer, files: Mapping[Path, str], receivers: Mapping[str, str], refusals: dict[Path, str]
) -> None:
    """Remove each file from `refusals` as soon as a unit has it, and otherwise record why it hasn't."""
    addresses = dialer.book.addresses
    caller = dialer.caller
    for controller_id in natural_order.sort(receivers.keys() & addresses.keys()):
        unit = receivers[controller_id]
        try:
            dialer.caller = dial.Caller()  # This unit's epoch may be outdated, so first ask for the receiver's.
            answer = await dialer.ask(addresses[controller_id])
            dialer.caller = dataclasses.replace(caller, epoch=answer.epoch)
            for file in list(refusals):
                try:
                    await backup_transfer.send(dialer, answer.name, file, files[file])
                except backup_transfer.Refused as error:
                    refusals[file] = f"{unit}: {error}"
                else:
                    logger.info("%s now has the backup %s", unit, files[file])
                    del refusals[file]
        except (OSError, EOFError) as error:
            refusals.update(dict.fromkeys(refusals, f"{unit}: {dial.describe(error)}"))
        if not refusals:
            return
