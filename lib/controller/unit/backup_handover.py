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

DEADLINE_SECONDS = 300.0
# A receiver may be restarting, so try each one again after these pauses.
PAUSES_SECONDS = (0.0, 1.0, 3.0)


def hand_over(state_dir: Path, members: Members, files: Mapping[Path, str], receivers: Mapping[str, str]) -> list[Path]:
    """Copy each file to one of the `receivers`, and return the files that are left.

    `files` has each file's name on the receiver. `receivers` are unit names by controller id.
    """
    remaining = dict(files)
    if receivers and (configuration := conf.written_conf(state_dir)) is not None:
        # A leaving unit no longer updates controller.conf, so only its node may know a new unit's address.
        addresses = {k.controller_id: k.address for k in members.known if k.address} | configuration.others
        dialer = dial.Dialer(
            dial.Caller(configuration.cluster_uuid, controller_id=configuration.controller_id),
            dial.AddressBook(configuration.dqlite_port, addresses),
            timing.for_latency(configuration.network_latency_ms),
            keyring=tls_contexts.Keyring(state_dir / cert_files.DIRECTORY, configuration.controller_id),
        )
        try:
            asyncio.run(asyncio.wait_for(_send_all(dialer, remaining, receivers), DEADLINE_SECONDS))
        except TimeoutError:
            logger.warning("the backups were not all copied within %g s", DEADLINE_SECONDS)
    return list(remaining)


async def _send_all(dialer: dial.Dialer, remaining: dict[Path, str], receivers: Mapping[str, str]) -> None:
    addresses = dialer.book.addresses
    caller = dialer.caller
    dialer.caller = dial.Caller()  # This unit's epoch may be outdated, so first ask for the receiver's.
    for pause_seconds in PAUSES_SECONDS:
        await asyncio.sleep(pause_seconds)
        for controller_id in natural_order.sort(receivers.keys() & addresses.keys()):
            try:
                answer = await dialer.ask(addresses[controller_id])
                dialer.caller = dataclasses.replace(caller, epoch=answer.epoch)
                await _send_to(dialer, answer.name, receivers[controller_id], remaining)
            except (OSError, EOFError) as error:
                logger.warning("cannot copy backups to %s: %s", receivers[controller_id], dial.describe(error))
            if not remaining:
                return


async def _send_to(dialer: dial.Dialer, node_name: str, unit: str, remaining: dict[Path, str]) -> None:
    """Remove each file from `remaining` as soon as the unit has it."""
    for file, name in list(remaining.items()):
        try:
            await backup_transfer.send(dialer, node_name, file, name)
        except backup_transfer.Refused as error:
            logger.warning("%s did not take the backup %s: %s", unit, file.name, error)
        else:
            logger.info("%s now has the backup %s", unit, name)
            del remaining[file]
