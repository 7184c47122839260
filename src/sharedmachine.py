"""Handles all events of a unit whose machine another unit already uses. This unit changes nothing on that machine.

It does not even use controllerd's sockets, which are the other unit's. It only publishes that it runs no controller.
"""

from __future__ import annotations

import logging

import ops

import dbcluster
import hookfacts
import leader
from hookfacts import Facts
from hookstatus import HookStatus

logger = logging.getLogger(__name__)


class SharedMachine(ops.Object):
    """The charm's handler on a machine that `other_unit` uses."""

    def __init__(self, charm: ops.CharmBase, other_unit: str) -> None:
        super().__init__(charm, "shared-machine")
        self._charm = charm
        self._reason = f"{other_unit} uses this machine: remove {charm.unit.name}, and add a unit on another machine"
        for anything in charm.on.events().values():
            self.framework.observe(anything, self._on_event)

    def _on_event(self, event: ops.EventBase) -> None:
        if isinstance(event, ops.ActionEvent):
            event.fail(self._reason)
        elif isinstance(event, ops.CollectStatusEvent):
            event.add_status(ops.BlockedStatus(self._reason))
        elif not isinstance(event, ops.InstallEvent):
            self._publish(event)

    def _publish(self, event: ops.EventBase) -> None:
        """Publish that no controller runs for this unit. If the unit is the leader, publish its decisions, too."""
        charm = self._charm
        relation, goal = charm.model.get_relation(dbcluster.ENDPOINT), hookfacts.goal_state()
        if relation is None or hookfacts.leaving(charm, event, goal):
            return
        own = dbcluster.UnitBag(refused=True)
        dbcluster.write(relation.data[charm.unit], own.dump())
        if not charm.unit.is_leader():
            return
        try:
            app = dbcluster.AppBag.parse(relation.data[charm.app])
        except dbcluster.BadBag as error:
            logger.error("%s", error)
            return
        peers, wanted = hookfacts.peers(relation, charm.unit, goal), hookfacts.checked_options(charm)
        space = hookfacts.management(charm, wanted.space)
        now = Facts(charm.unit.name, hookfacts.Network(None), space, wanted, relation, app, peers=peers, goal=goal)
        leader.publish(charm, now, own, HookStatus())
