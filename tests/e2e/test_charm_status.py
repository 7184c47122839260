"""`juju status` reports a fault on real units, and the recovery from it, without relying on update-status."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

import pytest

from clusters import charm_run
from localjuju.client import Client

UNITS = [f"{charm_run.APP}/{n}" for n in range(3)]
# On an idle machine it takes less than ten seconds.
SOON_SECONDS = 25

Says = Mapping[str, str]


def says(client: Client) -> dict[str, str]:
    """The status and the message of the application and of each unit."""
    app = client.status()["applications"][charm_run.APP]
    shown = {charm_run.APP: app["application-status"], **{n: u["workload-status"] for n, u in app["units"].items()}}
    return {name: f"{status['current']}: {status['message']}" for name, status in shown.items()}


def all_is_well(shown: Says) -> bool:
    roles = sorted(shown[unit] for unit in UNITS)
    return (
        roles == ["active: leader, 3/3 nodes", *["active: voter, 3/3 nodes"] * 2]
        and shown[charm_run.APP] == "active: 3 voters; may lose 1"
    )


@dataclass(frozen=True)
class Fault:
    """What happens to controller/0, and what is then shown. `application`: if this unit leads the application."""

    begin: Callable[[Client], object]
    end: Callable[[Client], object]
    itself: str
    application: str
    others: str = f"{UNITS[0]} is not responding"


def sh(client: Client, line: str) -> str:
    done = client.exec(UNITS[0], ["sh", "-c", f"PATH=$PATH:/usr/sbin:/sbin; {line}"])
    assert done.returncode == 0, done.stderr
    return done.stdout


def signal(client: Client, name: str) -> None:
    sh(client, f"systemctl kill --kill-whom=main --signal=SIG{name} ha-controller")


def move(client: Client, old: str, new: str) -> None:
    sh(client, f"ip address delete {old}/24 dev eth0 && ip address add {new}/24 dev eth0")


def fill(client: Client) -> None:
    sh(client, "dd if=/dev/zero of=/var/lib/ha-controller/filler bs=64k || true")


def change_disk(client: Client, line: str) -> None:
    """The unit then joins again: its data is not there, or old."""
    sh(client, f"systemctl stop ha-controller; {line}")
    client.call("update-status", unit=UNITS[0])
    client.wait_settled(180)


FAULTS = {
    "frozen": Fault(
        lambda client: signal(client, "STOP"),
        lambda client: signal(client, "CONT"),
        "waiting: controllerd is not responding yet",
        "waiting: see the units' status: the leader unit has no report from its own controllerd yet",
    ),
    "cut off": Fault(
        lambda client: client.call("cut", units=[UNITS[0]]),
        lambda client: client.call("heal", units=[]),
        f"blocked: no quorum: {UNITS[1]}, {UNITS[2]} are not responding",
        f"blocked: no quorum: {UNITS[1]}, {UNITS[2]} are not responding",
    ),
    "without its address": Fault(
        lambda client: move(client, "10.77.0.10", "10.77.0.99"),
        lambda client: move(client, "10.77.0.99", "10.77.0.10"),
        "blocked: the address 10.77.0.10 is not on this machine",
        "blocked: the address 10.77.0.10 is not on this machine",
    ),
    "full disk": Fault(
        fill,
        lambda client: sh(client, "rm /var/lib/ha-controller/filler"),
        "blocked: the disk that holds /var/lib/ha-controller is full",
        f"{UNITS[0]}: the disk that holds /var/lib/ha-controller is full",
        others="3/3 nodes",
    ),
}


@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.parametrize(
    "name", [name if name == "frozen" else pytest.param(name, marks=pytest.mark.long) for name in FAULTS]
)
def test_unit_and_app_status_report_a_fault_and_its_end(three_units: Client, name: str):
    client, fault = three_units, FAULTS[name]
    if name == "full disk":
        change_disk(client, "mount -t tmpfs -o size=100m,mode=0700 tmpfs /var/lib/ha-controller")
    client.wait(lambda _: all_is_well(says(client)), 60, "three voters")
    client.wait_settled(180)

    def is_told(_: object) -> bool:
        shown, leads = says(client), client.units(charm_run.APP)[UNITS[0]].get("leader", False)
        return (
            shown[UNITS[0]].startswith(fault.itself)
            and all(fault.others in shown[unit] for unit in UNITS[1:])
            and (fault.application if leads else UNITS[0]) in shown[charm_run.APP]
        )

    fault.begin(client)
    try:
        client.wait(is_told, SOON_SECONDS, "juju status tells of it")
    finally:
        fault.end(client)

    client.wait(lambda _: all_is_well(says(client)), SOON_SECONDS, "juju status tells that all is well")
    if name == "full disk":
        change_disk(client, "umount --lazy /var/lib/ha-controller")
