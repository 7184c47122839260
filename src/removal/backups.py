"""Hands a leaving unit's backups to the units that stay, because Juju destroys the machine along with the unit.

This happens after the node has left the cluster, so it never delays the handover of its vote.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from pathlib import Path

import controller_conf
import hook_facts
import paths
from backup import names
from controller.unit import backup_transfer
from dbaccessor import timing
from dbaccessor.conf import ControllerConf
from dbaccessor.network import dial
from dbaccessor.network.tls import cert_files, tls_contexts
from dbaccessor.support import natural_order

logger = logging.getLogger(__name__)

DEADLINE_SECONDS = 300.0
# A receiver may be restarting, so try each one again after these pauses.
PAUSES_SECONDS = (0.0, 1.0, 3.0)


def hand_over(unit: str, files: Sequence[Path], receivers: Mapping[str, str]) -> list[Path]:
    """Copy each file to one of the `receivers`, which are unit names by controller id. Return the files that are left.

    A file that an operator has named gets this unit's name as a prefix, because other units may use the same name.
    """
    remaining = {
        file: file.name if names.parse(file.name) else f"{unit.replace('/', '-')}-{file.name}" for file in files
    }
    if receivers and (conf := controller_conf.read(paths.STATE_DIR)) is not None:
        try:
            asyncio.run(asyncio.wait_for(_send_all(conf, remaining, receivers), DEADLINE_SECONDS))
        except TimeoutError:
            logger.warning("the backups were not all copied within %g s", DEADLINE_SECONDS)
    return list(remaining)


async def _send_all(conf: ControllerConf, remaining: dict[Path, str], receivers: Mapping[str, str]) -> None:
    # A leaving unit no longer updates controller.conf, so only its node may know a new unit's address.
    addresses = {k.controller_id: k.address for k in hook_facts.members().known if k.address} | conf.others
    dialer = dial.Dialer(
        dial.Caller(),
        dial.AddressBook(conf.dqlite_port, addresses),
        timing.for_latency(conf.network_latency_ms),
        keyring=tls_contexts.Keyring(paths.STATE_DIR / cert_files.DIRECTORY, conf.controller_id),
    )
    for pause_seconds in PAUSES_SECONDS:
        await asyncio.sleep(pause_seconds)
        for controller_id in natural_order.sort(receivers.keys() & addresses.keys()):
            try:
                answer = await dialer.ask(addresses[controller_id])
                dialer.caller = dial.Caller(conf.cluster_uuid, answer.epoch, conf.controller_id)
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
