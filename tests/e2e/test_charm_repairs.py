"""Stops, restores and recovers real units with the commands from the how-to guides."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from clusters import charm_run
from localjuju.client import Client
from system.typed_commands import Terminal, commands

APP = "controller"
UNITS = [f"{APP}/{n}" for n in range(3)]


class Operator:
    """Maintains the units. `terminal` is where the commands of the pages are typed."""

    def __init__(self, client: Client, folder: Path) -> None:
        self._client = client
        self.terminal = Terminal(client, folder)

    def run(self, unit: str, action: str, **params: str) -> dict[str, Any]:
        done = self._client.call(
            "run", unit=unit, action=action, params=params, wait_seconds=100, deadline_seconds=110
        )[unit]
        assert done["status"] == "completed", done
        results: dict[str, Any] = done["results"]
        return results

    def hactl(self, unit: str, *words: str) -> str:
        done = self._client.exec(unit, ["hactl", *words])
        assert done.returncode == 0, done.stderr
        return done.stdout

    def write(self, unit: str, number: int) -> None:
        self.hactl(unit, "sql", "--write", "--yes", f"INSERT INTO story VALUES ({number})")

    def numbers(self, unit: str) -> str:
        return self.hactl(unit, "sql", "--format", "json", "SELECT n FROM story ORDER BY n").replace("\n", "")

    def has(self, unit: str, *numbers: int) -> bool:
        rows = ",".join(f"[{n}]" for n in numbers)
        return f'"rows":[{rows}]' in self.numbers(unit).replace(" ", "")

    def message(self, unit: str) -> str:
        status = self._client.units(APP)[unit]["workload-status"]
        return f"{status['current']}: {status['message']}"

    def wait_for_three_voters(self) -> None:
        def settled(status: dict[str, Any]) -> bool:
            app = status["applications"][APP]
            active = all(unit["workload-status"]["current"] == "active" for unit in app["units"].values())
            return active and app["application-status"]["message"].startswith("3 voters; may lose 1")

        self._client.wait(settled, 120, "three voters")
        self._client.wait_settled(180)


@pytest.fixture
def operator(three_units: Client, tmp_path: Path) -> Iterator[Operator]:
    """Three units with a table, in which is the number 1. Afterwards, the data that was put aside is removed."""
    operator = Operator(three_units, tmp_path)
    operator.wait_for_three_voters()
    operator.hactl(UNITS[1], "sql", "--write", "--yes", "DROP TABLE IF EXISTS story")
    operator.hactl(UNITS[1], "sql", "--write", "--yes", "CREATE TABLE story (n INTEGER PRIMARY KEY)")
    operator.write(UNITS[0], 1)
    yield operator
    for unit in UNITS:
        assert three_units.exec(unit, ["rm", "-rf", "/var/lib/ha-controller/aside"]).returncode == 0
        three_units.call("update-status", unit=unit)


@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.long
def test_stop_service_survives_reboot_and_unit_rejoins_after_restore(three_units: Client, operator: Operator):
    client = three_units
    operator.terminal.add_ssh_key()
    operator.terminal.type(*commands("backup", "Download a backup"))
    operator.write(UNITS[0], 2)

    operator.run(UNITS[2], "stop-service")
    client.call("reboot", unit=UNITS[2])
    client.call("update-status", unit=UNITS[2])
    client.wait_settled(180)
    assert client.exec(UNITS[2], ["systemctl", "start", "ha-controller"]).returncode != 0
    assert client.exec(UNITS[2], ["systemctl", "is-active", "ha-controller"]).stdout.strip() != "active"
    assert operator.message(UNITS[2]).startswith("maintenance: controllerd was stopped on purpose")

    # The other two have a leader. Their data yields to the backup.
    *plan, restore = commands("backup", "Restore")
    said = operator.terminal.type(*plan)
    assert operator.has(UNITS[1], 1, 2), "a dry run changes nothing"
    proposed = said.partition("next: |\n")[2].splitlines()[0].split()
    assert sorted(proposed) == sorted(restore.partition("#")[0].split())
    operator.terminal.type(restore)
    operator.run(UNITS[2], "start-service")
    operator.wait_for_three_voters()
    assert all(operator.has(unit, 1) for unit in UNITS)


@pytest.mark.long
@pytest.mark.timeout(280)
def test_stopped_units_rejoin_after_recover_cluster(operator: Operator):
    for unit in UNITS[1:]:
        operator.run(unit, "stop-service")
    assert "continue with the data in" in operator.run(UNITS[0], "recover-cluster")["would-do"]

    operator.run(UNITS[0], "recover-cluster", apply=UNITS[0])
    operator.write(UNITS[0], 2)
    for unit in UNITS[1:]:
        operator.run(unit, "start-service")

    operator.wait_for_three_voters()
    assert all(operator.has(unit, 1, 2) for unit in UNITS)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_documented_restore_and_recover_commands_work_repeatedly(three_units: Client, operator: Operator):
    terminal = operator.terminal
    terminal.add_ssh_key()
    for n in range(3):
        terminal.type(*commands("backup", "Download a backup"))
        operator.write(UNITS[0], 10 + n)
        terminal.type(*commands("backup", "Restore"))
        operator.wait_for_three_voters()
        assert all(operator.has(unit, *range(1, 2 + n)) for unit in UNITS)

        # Two units are lost, and one of them has its disk left.
        operator.write(UNITS[0], 2 + n)
        three_units.call("pause", unit=UNITS[2])
        terminal.type(*commands("recover", "Compare the data of several units"))
        terminal.type(*commands("recover", "Recover on a unit"))
        assert operator.has(UNITS[0], *range(1, 3 + n))
        terminal.type("rm ha.tar 1.tar", f"juju run {UNITS[1]} start-service", f"juju ssh {UNITS[0]} rm -r /root/1")
        three_units.call("resume", unit=UNITS[2])
        operator.wait_for_three_voters()
        assert all(operator.has(unit, *range(1, 3 + n)) for unit in UNITS)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_survivor_names_the_stuck_replacement_and_continues_after_its_removal(client: Client, tmp_path: Path):
    operator = Operator(client, tmp_path)
    client.call("deploy", path=str(charm_run.ROOT), name=APP, units=2)
    client.wait(lambda status: charm_run.has_voters(status, 2), 120, "two voters")
    client.wait_settled(180)
    client.call("cut", units=[UNITS[1]])
    client.call("pause", unit=UNITS[1], only_services=True)
    client.call("model-config", changes={"provisioning-delay": "3600"})
    client.call("add-unit", app=APP)
    client.call("remove-unit", units=[UNITS[1]], force=True)

    remedy = f"writes resume when {UNITS[2]} has started"
    client.wait(lambda _: remedy in operator.message(UNITS[0]), 120, "the status names the replacement")
    assert "revive" not in operator.message(UNITS[0])
    assert remedy in client.exec(UNITS[0], ["hactl", "status"]).stdout

    client.call("remove-unit", units=[UNITS[2]], force=True)
    client.wait(lambda _: operator.message(UNITS[0]).startswith("active: leader, 1/1"), 120, "it continues alone")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_documented_commands_recover_an_old_machines_data_after_a_total_loss(client: Client, tmp_path: Path):
    operator = Operator(client, tmp_path)
    terminal = operator.terminal
    terminal.add_ssh_key()
    client.call("deploy", path=str(charm_run.ROOT), name=APP)
    client.wait(lambda status: charm_run.has_voters(status, 1), 120, "one voter")
    operator.hactl(UNITS[0], "sql", "--write", "--yes", "CREATE TABLE story AS SELECT 1 AS n")
    archive, *upload = commands("recover", "After losing every unit", 1)
    operator.run(UNITS[0], "stop-service")
    terminal.type_on(UNITS[0], f"cd /home/ubuntu && {archive} && chown ubuntu: old.tar")
    terminal.type(f"juju scp {UNITS[0]}:/home/ubuntu/old.tar .")
    client.call("remove-unit", units=[UNITS[0]], force=True, no_wait=True)
    client.wait(lambda status: not status["applications"][APP].get("units"), 60, "no unit")
    client.call("add-unit", app=APP, units=2)
    new_units = UNITS[1:]

    def have_two_voters(epoch: int) -> bool:
        outputs = (client.exec(unit, ["hactl", "status", "--format", "json"]).stdout for unit in new_units)
        clusters = [json.loads(output)["cluster"] if output else None for output in outputs]
        return all(
            cluster and cluster["epoch"]["number"] == epoch and [m["role"] for m in cluster["members"]] == ["voter"] * 2
            for cluster in clusters
        )

    client.wait(lambda status: "data lost" in str(status), 120, "a new cluster")
    client.wait_settled(180)
    client.wait(lambda _: have_two_voters(epoch=1), 120, "two voters")

    *upload, dry_run = (line.replace(f"{APP}/3", UNITS[1]) for line in upload)
    terminal.type(*upload)
    assert "force=true" in operator.run(UNITS[1], "recover-cluster", **{"from": "/root/old"})["careful"]
    terminal.type(dry_run, f"{dry_run} apply={UNITS[1]}")

    client.wait(lambda _: have_two_voters(epoch=2), 120, "the other unit has rejoined")
    for unit in new_units:
        assert operator.has(unit, 1)
        client.call("update-status", unit=unit)
    client.wait(lambda status: charm_run.has_voters(status, 2) and "lost" not in str(status), 120, "no loss is shown")
    assert "dropped" not in str(client.status())


@pytest.mark.long
@pytest.mark.timeout(280)
def test_recover_cluster_goes_back_to_superseded_data_in_the_way_that_its_refusal_names(
    three_units: Client, operator: Operator
):
    operator.run(UNITS[0], "recover-cluster", force="true", apply=UNITS[0])
    three_units.wait(lambda _: "aside" in operator.message(UNITS[1]), 120, "another unit reports its old data")
    operator.wait_for_three_voters()
    operator.write(UNITS[0], 2)
    oldest, *_ = three_units.exec(UNITS[1], ["sh", "-c", "ls -d /var/lib/ha-controller/aside/*"]).stdout.split()
    params = {"from": oldest}

    refusal = three_units.call("run", unit=UNITS[1], action="recover-cluster", params=params, wait_seconds=25)
    assert "force=true" in refusal[UNITS[1]]["message"]
    operator.run(UNITS[1], "recover-cluster", force="true", apply=UNITS[1], **params)

    three_units.wait(lambda _: operator.has(UNITS[1], 1), 60, "the old data is served")
    operator.wait_for_three_voters()
