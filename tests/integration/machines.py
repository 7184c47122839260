"""Machine operations that Juju has no command for, implemented with `lxc` on an LXD cloud, or else with localjuju."""

from __future__ import annotations

import ipaddress
import json
import os
import subprocess
import time
from collections.abc import Sequence

import jubilant
import pytest

# `localjuju as-juju` sets it. Without it, the tests run on the Juju controller that you are logged in to.
ON_LOCALJUJU = "LOCALJUJU_HOME" in os.environ
SECOND_NETWORK = "ha-test0"


def lxc(*words: str) -> str:
    process = subprocess.run(
        ["lxc", *words], capture_output=True, text=True, timeout=120, stdin=subprocess.DEVNULL, check=False
    )
    assert process.returncode == 0, f"lxc {' '.join(words)}: {process.stderr}"
    return process.stdout


def spare_networks() -> dict[str, str]:
    """Return the IPv4 subnet of each LXD bridge that the default profile does not use, by name."""
    profiles = json.loads(lxc("profile", "list", "--format", "json"))
    (devices,) = (profile["devices"] for profile in profiles if profile["name"] == "default")
    used = {device.get("network") or device.get("parent") for device in devices.values()}
    return {
        network["name"]: str(ipaddress.ip_network(address, strict=False))
        for network in json.loads(lxc("network", "list", "--format", "json"))
        if network["type"] == "bridge"
        and network["name"] not in used
        and "/" in (address := network["config"].get("ipv4.address", "none"))
    }


def ensure_second_network() -> None:
    """Create a second LXD network if there is none. It is never deleted, because a kept model may still use it."""
    if not spare_networks():
        lxc("network", "create", SECOND_NETWORK, "ipv4.address=auto", "ipv4.nat=true", "ipv6.address=none")


class Containers:
    """The machines of a model on a real Juju. `learn` must have seen a unit before other methods can use it."""

    def __init__(self, juju: jubilant.Juju) -> None:
        self._juju = juju
        self._containers: dict[str, str] = {}
        self._numbers: dict[str, str] = {}

    def learn(self, status: jubilant.Status) -> None:
        for app in status.apps.values():
            for name, unit in app.units.items():
                if (machine := status.machines.get(unit.machine)) and machine.instance_id not in ("", "pending"):
                    self._containers[name], self._numbers[name] = machine.instance_id, unit.machine

    def command(self, unit: str, words: Sequence[str]) -> list[str]:
        """Return the command line that runs a program on the unit's machine as root, without Juju."""
        return ["lxc", "exec", self._containers[unit], "--", *words]

    def outside(self, words: Sequence[str]) -> list[str]:
        """Return the command line that runs a program on this machine, from which every unit is reachable."""
        return list(words)

    def power_off(self, *units: str) -> None:
        lxc("stop", "--force", *(self._containers[unit] for unit in units))

    def power_on(self, *units: str) -> None:
        lxc("start", *(self._containers[unit] for unit in units))

    def stop_juju(self, *units: str) -> None:
        """Prevent hooks from running until `start_juju`, even after a reboot.

        This stops the machine agents, because the Juju controller may be serving other models.
        """
        for unit in units:
            self._systemctl(unit, "disable")

    def start_juju(self, *units: str) -> None:
        for unit in units:
            self._systemctl(unit, "enable")

    def _systemctl(self, unit: str, verb: str) -> None:
        service = f"jujud-machine-{self._numbers[unit]}.service"
        lxc("exec", self._containers[unit], "--", "systemctl", verb, "--now", service)

    def deploy_with_two_networks(self, charm: os.PathLike[str], app: str, units: int) -> str:
        """Deploy the charm on machines with a second network card. Return that card's subnet."""
        subnet = self._add_second_card()
        self._juju.deploy(charm, app, num_units=units)
        return subnet

    def add_unit_with_two_networks(self, app: str) -> None:
        self._add_second_card()
        self._juju.add_unit(app)

    def _add_second_card(self) -> str:
        """Give the model's machines a second network card, and return its subnet. Only new machines configure it."""
        profiles = json.loads(lxc("profile", "list", "--format", "json"))
        (profile,) = (entry["name"] for entry in profiles if self._juju.show_model().short_name in entry["name"])
        juju_subnets = self._juju.cli("subnets")
        spare = spare_networks()
        for name, subnet in spare.items():
            if subnet in juju_subnets:
                lxc("profile", "device", "add", profile, "eth1", "nic", "name=eth1", f"network={name}")
                return subnet
        pytest.fail(
            f"model {self._juju.model} has no subnet of LXD's other networks ({', '.join(spare)}), probably because "
            "it is older than they are: run the tests in a new model"
        )


class Hosts:
    """The machines of a model on localjuju, with the same interface as `Containers`."""

    _SECOND_SUBNET = "10.78.0.0/24"

    def __init__(self, juju: jubilant.Juju) -> None:
        from localjuju.client import Client

        self._client = Client(f"{os.environ['LOCALJUJU_HOME']}/models/{juju.show_model().short_name}")

    def learn(self, status: jubilant.Status) -> None:
        """Do nothing: localjuju finds a host by its unit's name."""

    def command(self, unit: str, words: Sequence[str]) -> list[str]:
        return self._client.on_unit(unit, words)

    def outside(self, words: Sequence[str]) -> list[str]:
        return self._client.inside(words)

    def power_off(self, *units: str) -> None:
        """Freeze the services and cut the network, because a localjuju host reboots as soon as it is killed."""
        for unit in units:
            self._client.call("cut", units=[unit])
            self._client.call("pause", unit=unit, only_services=True)

    def power_on(self, *units: str) -> None:
        """Boot the hosts and, like `lxc start`, return once each has a new init process. Services start later."""
        before = {unit: self._init_pid(unit) for unit in units}
        for unit in units:
            self._client.call("reboot", unit=unit)
        self._client.call("heal", units=list(units))
        deadline = time.monotonic() + 120
        while down := [unit for unit in units if self._init_pid(unit) in (None, before[unit])]:
            assert time.monotonic() < deadline, f"the hosts of {down} have not booted"
            time.sleep(0.1)

    def _init_pid(self, unit: str) -> int | None:
        from localjuju.client import ClientError

        try:
            return self._client.call("enter", unit=unit)["pid"]
        except ClientError:
            return None

    def stop_juju(self, *_: str) -> None:
        self._client.call("stop-juju")

    def start_juju(self, *_: str) -> None:
        self._client.call("start-juju")

    def deploy_with_two_networks(self, charm: os.PathLike[str], app: str, units: int) -> str:
        self._client.call("deploy", path=str(charm), name=app, units=units, extra_address=[self._SECOND_SUBNET])
        return self._SECOND_SUBNET

    def add_unit_with_two_networks(self, app: str) -> None:
        self._client.call("add-unit", app=app, extra_address=[self._SECOND_SUBNET])
