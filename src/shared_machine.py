"""Handles all events for a unit whose machine is already used by another unit, without changing the machine.

It does not even use controllerd's sockets, which belong to the other unit. It only publishes that it runs no
controller.
"""

from __future__ import annotations

import logging

import ops

import db_cluster
import hook_facts
import leader
import unit_status
from dbaccessor.problems.catalogue import Code
from hook_facts import Facts
from hook_status import HookStatus

logger = logging.getLogger(__name__)


class SharedMachine(ops.Object):
    """The charm's handler on a machine that `other_unit` uses."""

    def __init__(self, charm: ops.CharmBase, other_unit: str) -> None:
        super().__init__(charm, "shared-machine")
        self._charm = charm
        self._problem = Code.SHARED_MACHINE(other=other_unit, unit=charm.unit.name)
        for bound_event in charm.on.events().values():
            self.framework.observe(bound_event, self._on_event)

    def _on_event(self, event: ops.EventBase) -> None:
        if isinstance(event, ops.ActionEvent):
            event.fail(str(self._problem))
        elif isinstance(event, ops.CollectStatusEvent):
            event.add_status(unit_status.of(self._problem))
        elif not isinstance(event, ops.InstallEvent):
            self._publish(event)

    def _publish(self, event: ops.EventBase) -> None:
        """Publish that this unit runs no controller. If it is the leader unit, also publish the topology."""
        charm = self._charm
        relation = charm.model.get_relation(db_cluster.ENDPOINT)
        goal = hook_facts.goal_state()
        if relation is None or hook_facts.is_unit_leaving(charm, event, goal):
            return
        own_bag = db_cluster.UnitBag(refused=True)
        db_cluster.write(relation.data[charm.unit], own_bag.dump())
        if not charm.unit.is_leader():
            return
        try:
            app = db_cluster.AppBag.parse(relation.data[charm.app])
        except db_cluster.InvalidDatabag as error:
            logger.error("%s", error)
            return
        peers = hook_facts.peers(relation, charm.unit, goal)
        options = hook_facts.checked_options(charm)
        space = hook_facts.management(charm, options.space)
        facts = Facts(charm.unit.name, hook_facts.Network(None), space, options, relation, app, peers=peers, goal=goal)
        leader.publish(charm, facts, own_bag, HookStatus())
