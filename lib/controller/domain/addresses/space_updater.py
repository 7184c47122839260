"""Copies the charm's management space into the database, on the primary controller.

The updater always compares the entire management space in controller.conf with the database, so it can safely miss
intermediate changes. Each unit has its own controller.conf. If the rows came from another unit's newer file, the
updater leaves them alone, because the charm will soon update this unit's file too. hactl and the API can change any
space except the one that the charm has set (`CharmSpace`).

The charm and hactl write the same rows, so that no reader has to choose between two values.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from typing import Any, Final

import msgspec

from controller.domain.addresses import tables
from controller.domain.addresses.tables import MANAGEMENT_SPACE
from controller.poller import DEADLINE_SECONDS, Poller
from controller.transactor import Transactor
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.conf import ControllerConf, ManagementSpace
from dbaccessor.support import decoding

log = logging.getLogger(__name__)

# How often to compare the database with controller.conf, even if the file has not changed.
_CONFIRM_SECONDS = 10.0
# The key under which the settings table stores the CharmSpace. It is internal: hactl and the API cannot show or set it.
_KEY: Final = "charm-space"


class CharmSpace(msgspec.Struct, frozen=True, rename="kebab"):
    """The management space last set by the charm, or "". The other fields identify the controller.conf it came from.

    `generation` keeps an older file from overwriting newer rows, because changing the space always increases it.
    `cluster_uuid` lets us ignore a generation that was restored from another cluster's backup.
    """

    space: str = ""
    generation: int = 0
    cluster_uuid: str = ""
    application: str = ""

    @property
    def set_space(self) -> str:
        return f"run `juju config {self.application or '<application>'} {MANAGEMENT_SPACE}=…`"

    @property
    def set_subnets(self) -> str:
        bind = f"juju bind {self.application or '<application>'} management=<space>"
        return f"{self.set_space}; to change its subnets, run `{bind}`"


async def charm_space(tx: Transaction) -> CharmSpace:
    """Return the management space that the charm set last. If the charm has never set one, `space` is ""."""
    return decoding.from_json(await tables.setting(tx, _KEY) or "{}", CharmSpace)


async def refuse_setting(tx: Transaction) -> None:
    """Raise Refused if the charm manages the management space setting."""
    charm = await charm_space(tx)
    if charm.space:
        raise errors.Refused(
            f"{MANAGEMENT_SPACE} is {charm.space}, and is managed by the charm's {MANAGEMENT_SPACE} option: "
            f"{charm.set_space}"
        )


async def refuse_space(tx: Transaction, name: str, subnets: Iterable[str] = ()) -> None:
    """Raise Refused if `name` is the charm's space, or that space contains one of `subnets`. May raise BadSpace."""
    charm = await charm_space(tx)
    if not charm.space:
        return
    if name == charm.space:
        raise errors.Refused(f"the charm's {MANAGEMENT_SPACE} option manages space {name}: {charm.set_subnets}")
    overlapping = (await tables.spaces(tx)).within(charm.space, tables.networks(subnets))
    if overlapping:
        raise errors.Refused(
            f"{overlapping[0]} is in space {charm.space}, which the charm's {MANAGEMENT_SPACE} option manages: "
            f"{charm.set_subnets}"
        )


class SpaceUpdater(Poller):
    """Keeps the stored management space in sync with controller.conf, whose current contents `conf` returns."""

    without = "cannot copy the charm's management space to the database"

    def __init__(self, database: Transactor, conf: Callable[[], ControllerConf | None]) -> None:
        self._database = database
        self._conf = conf
        self._applied_conf: ControllerConf | None = None
        self._confirm_at = 0.0
        self._changes = 0

    async def poll(self) -> bool:
        """Apply controller.conf if it has changed, or if a periodic check is due. Return whether any row changed."""
        conf = self._conf()
        now = asyncio.get_running_loop().time()
        if conf is None or (conf == self._applied_conf and now < self._confirm_at):
            return False
        changed = await self._database.run(lambda tx: apply(tx, conf), deadline_seconds=DEADLINE_SECONDS)
        self._applied_conf, self._confirm_at = conf, now + _CONFIRM_SECONDS
        if changed:
            self._changes += 1
            log.info("the charm's management space is now %s", _describe_space(conf.management_space))
        return changed

    def report(self) -> dict[str, Any]:
        space = self._applied_conf.management_space if self._applied_conf is not None else None
        return {"space": _describe_space(space), "changes": self._changes, "problem": self.problem}


async def apply(tx: Transaction, conf: ControllerConf) -> bool:
    """Store the management space of `conf`, unless the stored one is from a newer file. Return whether rows changed."""
    before = await charm_space(tx)
    space = conf.management_space
    name = "" if space is None else space.name
    new = CharmSpace(name, conf.generation, conf.cluster_uuid, conf.application)
    if before == CharmSpace() and space is None:
        return False  # The charm has never set a space, so leave the operator's spaces alone.
    if before.cluster_uuid == conf.cluster_uuid and before.generation > conf.generation:
        return False
    changed = before != new
    if before.space and before.space != name:
        await tables.remove_space(tx, before.space)
    if space is not None:
        changed |= await tables.set_space(tx, name, space.subnets)
        # An address belongs to the narrowest subnet that contains it, so remove any narrower subnets of other spaces.
        # They would otherwise take addresses away from this space.
        for subnet in (await tables.spaces(tx)).overriding(name):
            await tables.remove_subnet(tx, subnet)
            changed = True
    if (name or before.space) and await tables.setting(tx, MANAGEMENT_SPACE) != name:
        await tables.put_setting(tx, MANAGEMENT_SPACE, name)
        changed = True
    if changed:
        await tables.put_setting(tx, _KEY, msgspec.json.encode(new).decode())
    return changed


def _describe_space(space: ManagementSpace | None) -> str:
    return "not set" if space is None else f"{space.name} ({', '.join(space.subnets) or 'no subnet'})"
