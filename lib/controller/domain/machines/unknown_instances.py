"""Decides when the provisioner may stop instances that have no row in the table `machine`.

`controller.domain.machines.compute_provisioner` finds these instances, and stops them. After a restore, it first waits
for a grace period, because the restore may have lost their rows.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from controller.domain.machines import tables
from controller.domain.providers.interface import Instance
from controller.domain.providers.lxd import provider as lxd
from controller.transactor import Transactor

log = logging.getLogger(__name__)

_SPARED = (
    "instance %s (%s) belongs to no machine. The cluster may have lost its row before epoch %d, so the instance "
    "is deleted only in %d s. To keep it running, unset the provider: %s"
)
_UNSET_LOCAL = "hactl controller-config local-provider="
_UNSET_LXD = "reset the charm's option lxd-url"


class UnknownInstances:
    """Lets instances without a machine row run on for `spare_seconds` in a new epoch. `spared` has these instances."""

    def __init__(self, database: Transactor, epoch: Callable[[], int], spare_seconds: float) -> None:
        self.spared: dict[str, Instance] = {}
        self._database = database
        self._epoch = epoch
        self._spare_seconds = spare_seconds
        # ((provider, epoch), end of the grace period). Until that time, the provider's instances without a row keep
        # running, because their rows may have been lost when the epoch began.
        self._not_trusted_until: tuple[tuple[str, int], float] | None = None

    def begin_anew(self) -> None:
        """Reset the grace period. Called while no provider is set, so that the period starts again once one is set."""
        self._not_trusted_until, self.spared = None, {}

    async def may_be_stopped(self, provider: str, unknown: dict[str, Instance]) -> bool:
        """Return whether these instances, which have no machine row, may be stopped.

        A new epoch may have lost their rows. So during its grace period, log the instances and return False.
        """
        epoch = self._epoch()
        if epoch <= 1:
            return True
        if epoch <= await self._database.run(lambda tx: tables.swept_epoch(tx, provider), read_only=True):
            return True
        now = asyncio.get_running_loop().time()
        if self._not_trusted_until is None or self._not_trusted_until[0] != (provider, epoch):
            self._not_trusted_until = (provider, epoch), now + self._spare_seconds
        left = self._not_trusted_until[1] - now
        if unknown and left > 0:
            is_lxd = provider.startswith(lxd.NAME_PREFIX)
            for uuid in unknown.keys() - self.spared.keys():
                log.warning(_SPARED, unknown[uuid].id, uuid, epoch, left, _UNSET_LXD if is_lxd else _UNSET_LOCAL)
            self.spared = unknown
            return False
        await self._database.run(lambda tx: tables.note_swept(tx, provider, epoch))
        self.spared = {}
        return True
