"""Real hooks bootstrap exactly one cluster even if they are killed at any point, and change nothing when replayed."""

import json
import random
import time
from typing import Any

import pytest

from clusters.charm_run import APP, ROOT, has_voters
from localjuju.client import Client

UNITS = [f"{APP}/{n}" for n in range(3)]
# What the charm may change on a unit's host: its files, with content and time of change.
WATCHED = "stat -c '%n %Y %i' /etc/systemd/system/ha-controller.service /usr/local/bin/hactl"
# The brackets keep the pattern from finding the very shell that looks for it.
KILL_HOOK = r'for p in /proc/[0-9]*; do grep -qs "src/[c]harm\.py" $p/cmdline && kill -9 ${p#/proc/} && echo $p; done'
CONF = "/var/lib/ha-controller/controller.conf"
_KILLS = 6


def has_three_voters(status: dict[str, Any]) -> bool:
    return has_voters(status, 3)


def hosts_are_up(status: dict[str, Any]) -> bool:
    return all(machine["machine-status"]["current"] == "running" for machine in status["machines"].values())


def kill_hook(client: Client, unit: str) -> int:
    """SIGKILL the charm process of the unit's hook, if one runs. A host sees no processes but its own."""
    done = client.exec(unit, ["sh", "-c", KILL_HOOK])
    return len(done.stdout.split())


def read(client: Client, unit: str, path: str) -> str:
    done = client.exec(unit, ["cat", path])
    assert done.returncode == 0, done.stderr
    return done.stdout


def seen(client: Client) -> dict[str, object]:
    """Every databag and every file of the charm, on every unit."""
    return {
        unit: (
            client.call("show-unit", unit=unit),
            read(client, unit, CONF),
            client.exec(unit, ["sh", "-c", f"{WATCHED} {CONF}"]).stdout,
        )
        for unit in UNITS
    }


@pytest.mark.slow
@pytest.mark.long
def test_killed_and_retried_hooks_bootstrap_one_cluster(client: Client):
    chance = random.Random(20261122)
    killed = 0
    client.call("model-config", changes={"retry-most": "0.2"})
    client.call("deploy", path=str(ROOT), name=APP, units=3)
    client.wait(hosts_are_up, 60, "the hosts to be up")

    deadline = time.monotonic() + 60
    while killed < _KILLS:
        assert time.monotonic() < deadline, f"only {killed} hooks could be killed"
        unit = chance.choice(UNITS)
        client.call("update-status", unit=unit)  # So that there is a hook to kill, even if the cluster is complete.
        time.sleep(chance.uniform(0, 0.4))  # Anywhere in the life of a hook.
        killed += kill_hook(client, unit)
    client.wait(has_three_voters, 180, "three voters after all those kills")

    identities = [json.loads(read(client, unit, "/var/lib/ha-controller/identity.json")) for unit in UNITS]
    assert len({identity["cluster-uuid"] for identity in identities}) == 1
    assert {identity["epoch"]["number"] for identity in identities} == {1}
    for unit in UNITS:  # Nobody had founded another cluster, whose data would lie here.
        assert client.exec(unit, ["test", "-e", "/var/lib/ha-controller/aside"]).returncode == 1


def voters_of(client: Client) -> list[str]:
    """What the charm was told of the voters, and when. The cluster may change them by itself, on a slow machine."""
    return [line for unit in UNITS for line in read(client, unit, CONF).splitlines() if line.startswith("db-last-")]


def but_for_voters(shown: Any) -> Any:
    """The same without what tells of the voters."""
    if isinstance(shown, dict):
        return {key: but_for_voters(value) for key, value in shown.items() if key != "db-state"}
    return [but_for_voters(each) for each in shown] if isinstance(shown, list) else shown


@pytest.mark.slow
def test_replaying_real_hooks_changes_no_file_and_no_databag(three_units: Client):
    client = three_units
    for _ in range(4):
        told, before = voters_of(client), seen(client)
        for unit in UNITS:
            client.call("update-status", unit=unit)
            client.wait_settled()
        after = seen(client)
        if voters_of(client) == told:
            break

    assert after == before


@pytest.mark.slow
def test_reboot_changes_only_voters_in_databags_and_conf(three_units: Client):
    client = three_units

    def databags() -> Any:
        return [but_for_voters(client.call("show-unit", unit=unit)) for unit in UNITS]

    def configurations() -> list[list[str]]:
        told = ("db-last-", "db-voters")
        return [[x for x in read(client, unit, CONF).splitlines() if not x.startswith(told)] for unit in UNITS]

    before = databags(), configurations()

    client.call("reboot", unit=UNITS[1])  # config-changed and start.
    client.wait(has_three_voters, 120, "three voters again")
    client.wait_settled()

    # While it was away, the databags said so.
    client.wait(lambda _: (databags(), configurations()) == before, 30, "the same databags and files as before")
