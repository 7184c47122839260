"""The steps of Juju's design for high availability, which test_charm.py and test_design.py share.

Those tests deploy, scale and configure with their own tools. Each step here waits for the result, and checks it.
"""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import json
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
import yaml
from deployment import APP, Deployment, until
from outside import Agent, Client

SPACE = "inner"
SERVICE = "ha-controller.service"


class Design(contextlib.ExitStack):
    """A context manager, which ends the agent and the writers."""

    def __init__(self, deployment: Deployment, folder: Path) -> None:
        super().__init__()
        self.deployment = deployment
        self._folder = folder
        self._has_ambiguous_unit = False
        self.callback(deployment.stop_writing)

    @functools.cached_property
    def agent(self) -> Agent:
        return self.enter_context(Agent(self.deployment, self._folder))

    @functools.cached_property
    def client(self) -> Client:
        return Client(self.deployment, self._folder)

    def check_single_controller(self) -> None:
        self.deployment.settle(1)
        (cluster,) = self.clusters()
        assert (len(cluster["members"]), cluster["ha"]) == (1, False)
        assert cluster["epoch"]["number"] == 1  # Units leave in order, so no reconfiguration is forced.
        until("the application's warning", lambda: "not HA" in self.deployment.message())
        self._check_rows()

    def check_one_cluster(self, units: int) -> None:
        """Every unit's configuration file has one address of each unit, and all are members of the same cluster."""
        self.deployment.settle(units)
        addresses = self._addresses()
        for unit in addresses:
            shared = self._bind_addresses(unit)
            assert [len(shared & own) for own in addresses.values()] == [1] * len(shared)
        assert len({cluster["uuid"] for cluster in self.clusters()}) == 1
        self._check_rows()

    def check_roles(self, roles: dict[str, int]) -> None:
        def agree() -> bool:
            clusters = self.clusters()
            return len({cluster["leader"] for cluster in clusters}) == 1 and all(map(has_roles, clusters))

        def has_roles(cluster: dict[str, Any]) -> bool:
            is_available = (cluster["ha"], cluster["may-lose"], cluster["health"]) == (True, 1, "healthy")
            return is_available and Counter(member["role"] for member in cluster["members"]) == roles

        until(f"one leader, and {roles}", agree)

    def add_ambiguous_unit(self) -> str:
        """Add a unit with two addresses, which must not guess. Return the subnet that it shares with the others."""
        before = self._addresses()
        self.agent.wait_for(set().union(*before.values()))  # A later step checks that it has learnt of the new unit.
        shared = self._bind_addresses(min(before))
        self.deployment.machines.add_unit_with_two_networks(APP)
        self._has_ambiguous_unit = True
        (new,) = self.deployment.units().keys() - before.keys()
        self.deployment.wait("the remedy", lambda units: "juju bind" in units[new].workload_status.message)

        status = self.deployment.units()[new].workload_status
        own = [each for each in self._interfaces(new) if each.version == 4]
        assert (status.current, [str(each.ip) in status.message for each in own]) == ("blocked", [True, True])
        assert self._bind_addresses(min(before)) == shared
        return next(str(each.network) for each in own if ipaddress.ip_address(min(shared)) in each.network)

    def require_ambiguous_unit(self) -> None:
        if not self._has_ambiguous_unit:
            pytest.fail("this test continues test_an_ambiguous_address_needs_a_binding: select that test too")

    def check_agent_conf(self, units: int) -> None:
        self.deployment.settle(units)
        self.agent.wait_for(set().union(*self._addresses().values()))

    def check_management_space(self) -> None:
        """The management space is that of `db-cluster`, and one unit has another address."""
        addresses = self._addresses()
        everything = set().union(*addresses.values())
        inside = self._bind_addresses(min(addresses))
        assert inside < everything

        self.agent.wait_for(inside)

        self.client.log_in()
        assert set(self.client.stored()) == everything

    def check_last_good_address(self) -> None:
        addresses = self._addresses()
        first = self.client.log_in()
        unit = next(name for name, own in addresses.items() if first in own)

        self.deployment.action(unit, "stop-service")
        second = self.client.log_in()
        self.deployment.action(unit, "start-service")
        self.deployment.settle(len(addresses))

        assert second not in addresses[unit]
        assert self.client.stored()[0] == second
        # The dials overlap, so on a busy machine another address sometimes wins.
        assert sum(self.client.stored()[0] == self.client.log_in() for _ in range(6)) >= 4

    def sync_client(self) -> set[str]:
        """Log in until the client's file has exactly the units' addresses, and return them."""
        addresses = set().union(*self._addresses().values())
        until(
            f"{addresses} in the client's file", lambda: self.client.log_in() and {*self.client.stored()} == addresses
        )
        return addresses

    def check_client_learns_new_addresses(self) -> None:
        """Units have been added since the client's last login, and the next login must store their addresses."""
        before = set(self.client.stored())

        assert self.sync_client() > before, "the client must have registered before the units were added"

    def power_off_all_but_one(self) -> list[str]:
        """Power off all units but one, which is not Juju's leader. Return their names."""
        units = set(self.deployment.units())
        survivor = max(units - {self.deployment.leader_unit()})
        lost = sorted(units - {survivor})
        self._check_rows()
        # Losing the majority can lose the latest writes, so let the survivor catch up first.
        self.deployment.stop_writing()
        self.deployment.rows(survivor)

        self.deployment.machines.power_off(*lost)
        return lost

    def check_forced_reconfiguration(self, before: dict[str, Any]) -> None:
        """The survivor continues the cluster `before` in the next epoch, with every acknowledged row."""
        self.deployment.settle(1)
        (cluster,) = self.clusters()
        assert [member["role"] for member in cluster["members"]] == ["voter"]
        assert (cluster["uuid"], cluster["epoch"]["number"]) == (before["uuid"], before["epoch"]["number"] + 1)
        self.deployment.resume_writing()
        self.deployment.check_rows()

    def check_provisioner_failover(self) -> None:
        """Freeze the provisioner's controller, which must not take its work up again when it wakes."""
        units = set(self.deployment.units())
        self._check_rows()
        (holder,) = until("a provisioner", lambda: self._provisioners(units))

        self._signal(holder, "STOP")
        try:
            (successor,) = until("another provisioner", lambda: self._provisioners(units - {holder}))
            self.deployment.check_rows(successor)
        finally:
            self._signal(holder, "CONT")

        self.deployment.settle(len(units))
        assert len(until("a provisioner", lambda: self._provisioners(units))) == 1

    def clusters(self) -> list[dict[str, Any]]:
        """Return the cluster as each unit sees it."""
        return [self._ask(unit, "status")["cluster"] for unit in self.deployment.units()]

    def _check_rows(self) -> None:
        self.deployment.check_rows() if self.deployment.writers.acknowledged else self.deployment.start_writing()

    def _provisioners(self, units: set[str]) -> list[str]:
        def runs_one(unit: str) -> bool:
            report = self._ask(unit, "engine")["manifolds"]["model-worker-manager"].get("report") or {}
            models = report.get("models", {}).values()
            return any(model["manifolds"]["compute-provisioner"]["state"] == "started" for model in models)

        return list(filter(runs_one, units))

    def _signal(self, unit: str, name: str) -> None:
        self.deployment.on(unit, "systemctl", "kill", "--kill-whom=main", f"--signal={name}", SERVICE)

    def _ask(self, unit: str, verb: str) -> dict[str, Any]:
        """hactl's exit status is ignored, because it reports the cluster's health."""
        return json.loads(until(verb, lambda: self.deployment.try_on(unit, "hactl", verb, "--format", "json").stdout))

    def _bind_addresses(self, unit: str) -> set[str]:
        conf = yaml.safe_load(self.deployment.on(unit, "cat", "/var/lib/ha-controller/controller.conf"))
        return set(conf["db-bind-addresses"].values())

    def _addresses(self) -> dict[str, set[str]]:
        return {unit: {str(each.ip) for each in self._interfaces(unit)} for unit in self.deployment.units()}

    def _interfaces(self, unit: str) -> list[ipaddress.IPv4Interface | ipaddress.IPv6Interface]:
        lines = self.deployment.on(unit, "ip", "-oneline", "address", "show", "scope", "global").splitlines()
        return [ipaddress.ip_interface(line.split()[3]) for line in lines]
