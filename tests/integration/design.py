"""The steps of Juju's high availability design, shared by test_charm.py and test_design.py.

Those tests deploy, scale and configure with their own tools. Each step here waits for the result and checks it.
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
    """The steps for one deployment. As a context manager, it stops the agent and the writers on exit."""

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
        """Check that each unit's controller.conf has one address per unit, and that all are in the same cluster."""
        self.deployment.settle(units)
        addresses = self._addresses()
        for unit in addresses:
            shared = self._bind_addresses(unit)
            assert [len(shared & unit_addresses) for unit_addresses in addresses.values()] == [1] * len(shared)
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
        """Add a unit with two addresses and check that it blocks. Return the subnet that it shares with the others."""
        before = self._addresses()
        self.agent.wait_for(set().union(*before.values()))  # A later step checks that it has learnt of the new unit.
        shared = self._bind_addresses(min(before))
        self.deployment.machines.add_unit_with_two_networks(APP)
        self._has_ambiguous_unit = True
        (new_unit,) = self.deployment.units().keys() - before.keys()
        self.deployment.wait("the remedy", lambda units: "juju bind" in units[new_unit].workload_status.message)

        status = self.deployment.units()[new_unit].workload_status
        interfaces = [interface for interface in self._interfaces(new_unit) if interface.version == 4]
        assert (status.current, [str(interface.ip) in status.message for interface in interfaces]) == (
            "blocked",
            [True, True],
        )
        assert self._bind_addresses(min(before)) == shared
        return next(
            str(interface.network) for interface in interfaces if ipaddress.ip_address(min(shared)) in interface.network
        )

    def require_ambiguous_unit(self) -> None:
        if not self._has_ambiguous_unit:
            pytest.fail("this test continues test_an_ambiguous_address_needs_a_binding: select that test too")

    def check_agent_conf(self, units: int) -> None:
        self.deployment.settle(units)
        self.agent.wait_for(set().union(*self._addresses().values()))

    def check_management_space(self) -> None:
        """Check that agents get only the addresses in the management space, while clients get all addresses.

        The management space must be the space of `db-cluster`, and one unit must have an address outside it.
        """
        addresses = self._addresses()
        all_addresses = set().union(*addresses.values())
        space_addresses = self._bind_addresses(min(addresses))
        assert space_addresses < all_addresses

        self.agent.wait_for(space_addresses)

        self.client.log_in()
        assert set(self.client.stored()) == all_addresses

    def check_last_good_address(self) -> None:
        addresses = self._addresses()
        first = self.client.log_in()
        unit = next(name for name, unit_addresses in addresses.items() if first in unit_addresses)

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
        """Check that the client's next login stores the addresses of the units added since its last one."""
        before = set(self.client.stored())

        assert self.sync_client() > before, "the client must have registered before the units were added"

    def power_off_all_but_one(self) -> list[str]:
        """Power off all units except one that is not the leader unit. Return the names of those powered off."""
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
        """Check that the survivor continues the cluster `before` in the next epoch, with every acknowledged row."""
        self.deployment.settle(1)
        (cluster,) = self.clusters()
        assert [member["role"] for member in cluster["members"]] == ["voter"]
        assert (cluster["uuid"], cluster["epoch"]["number"]) == (before["uuid"], before["epoch"]["number"] + 1)
        self.deployment.resume_writing()
        self.deployment.check_rows()

    def check_provisioner_failover(self) -> None:
        """Freeze the provisioner's controller, and check that only one provisioner runs after it resumes."""
        units = set(self.deployment.units())
        self._check_rows()
        (holder,) = until("a provisioner", lambda: self._find_provisioners(units))

        self._signal(holder, "STOP")
        try:
            (successor,) = until("another provisioner", lambda: self._find_provisioners(units - {holder}))
            self.deployment.check_rows(successor)
        finally:
            self._signal(holder, "CONT")

        self.deployment.settle(len(units))
        assert len(until("a provisioner", lambda: self._find_provisioners(units))) == 1

    def clusters(self) -> list[dict[str, Any]]:
        """Return the cluster as each unit sees it."""
        return [self._query_hactl(unit, "status")["cluster"] for unit in self.deployment.units()]

    def _check_rows(self) -> None:
        self.deployment.check_rows() if self.deployment.writers.acknowledged else self.deployment.start_writing()

    def _find_provisioners(self, units: set[str]) -> list[str]:
        def runs_provisioner(unit: str) -> bool:
            report = self._query_hactl(unit, "engine")["manifolds"]["model-worker-manager"].get("report") or {}
            models = report.get("models", {}).values()
            return any(model["manifolds"]["compute-provisioner"]["state"] == "started" for model in models)

        return list(filter(runs_provisioner, units))

    def _signal(self, unit: str, name: str) -> None:
        self.deployment.on(unit, "systemctl", "kill", "--kill-whom=main", f"--signal={name}", SERVICE)

    def _query_hactl(self, unit: str, subcommand: str) -> dict[str, Any]:
        """Return the JSON output of a hactl subcommand. Ignore the exit status, which reports the cluster's health."""
        return json.loads(
            until(subcommand, lambda: self.deployment.try_on(unit, "hactl", subcommand, "--format", "json").stdout)
        )

    def _bind_addresses(self, unit: str) -> set[str]:
        conf = yaml.safe_load(self.deployment.on(unit, "cat", "/var/lib/ha-controller/controller.conf"))
        return set(conf["db-bind-addresses"].values())

    def _addresses(self) -> dict[str, set[str]]:
        return {unit: {str(interface.ip) for interface in self._interfaces(unit)} for unit in self.deployment.units()}

    def _interfaces(self, unit: str) -> list[ipaddress.IPv4Interface | ipaddress.IPv6Interface]:
        lines = self.deployment.on(unit, "ip", "-oneline", "address", "show", "scope", "global").splitlines()
        return [ipaddress.ip_interface(line.split()[3]) for line in lines]
