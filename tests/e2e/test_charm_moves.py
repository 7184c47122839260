"""Units of the real charm move to another subnet or machine, and an operator's action rebuilds a lost quorum."""

import json
from pathlib import Path
from typing import Any

import pytest

from localjuju.client import Client, ClientError

ROOT = Path(__file__).parents[2]
APP = "controller"
UNITS = [f"{APP}/{n}" for n in range(3)]


def seen_from(client: Client, unit: str) -> dict[str, Any]:
    """The cluster as this unit's controllerd tells it; {} while it does not answer."""
    try:
        done = client.exec(unit, ["hactl", "status", "--format", "json"])
    except ClientError:  # Its host is not up yet.
        return {}
    return (json.loads(done.stdout)["cluster"] or {}) if done.stdout else {}


def three_voters(client: Client, subnet: str) -> bool:
    """Whether every unit sees three voters that answer at addresses of this subnet."""
    for unit in UNITS:
        members = seen_from(client, unit).get("members", [])
        good = [m for m in members if m["role"] == "voter" and m["answers"] and m["address"].startswith(subnet)]
        if len(good) != 3 or len(members) != 3:
            return False
    return True


def rebuild(client: Client, unit: str, **params: str) -> dict[str, Any]:
    return client.call("run", unit=unit, action="rebuild-cluster", params=params)[unit]


@pytest.mark.long
def test_lone_unit_is_rebound_and_hands_data_to_its_replacement(client: Client):
    subnet = "10.78.0.0/24"
    ports = {"dqlite-port": "7001", "api-port": "7002"}
    client.call("deploy", path=str(ROOT), name=APP, extra_address=[subnet], storage={"data": "lxd,1G"}, config=ports)
    status = client.wait(lambda status: workload(status)["current"] == "blocked", 60, "a blocked unit")
    assert f"juju bind {APP} db-cluster=" in workload(status)["message"]

    client.call("add-space", name="internal", cidr=subnet)
    client.call("bind", app=APP, bindings={"db-cluster": "internal"})

    client.wait(lambda status: workload(status)["current"] == "active", 60, "an active unit, without another word")
    assert [member["address"] for member in seen_from(client, UNITS[0])["members"]] == ["10.78.0.10:7001"]

    written = client.exec(UNITS[0], ["hactl", "sql", "--write", "--yes", "CREATE TABLE kept AS SELECT 42 AS answer"])
    assert written.returncode == 0, written.stderr
    client.call("remove-unit", units=[UNITS[0]])
    client.wait(lambda status: not status["applications"][APP]["units"], 60, "the end of the last unit")
    client.call("add-unit", app=APP, extra_address=[subnet], attach_storage=["data/0"])
    client.wait(lambda status: workload(status, UNITS[1])["current"] == "active", 60, "an active unit again")

    assert "42" in client.exec(UNITS[1], ["hactl", "sql", "SELECT answer FROM kept"]).stdout
    assert [member["address"] for member in seen_from(client, UNITS[1])["members"]] == ["10.78.0.11:7001"]


def workload(status: dict[str, Any], unit: str = UNITS[0]) -> dict[str, str]:
    found: dict[str, str] = status["applications"][APP]["units"][unit]["workload-status"]
    return found


@pytest.mark.long
@pytest.mark.timeout(280)
def test_units_move_to_another_subnet_and_a_lost_quorum_is_rebuilt(client: Client):
    client.call("deploy", path=str(ROOT), name=APP, units=3)
    client.wait(lambda _: three_voters(client, "10.77.0."), 120, "three voters")
    client.wait_settled(180)
    before = seen_from(client, UNITS[0])

    client.call("add-space", name="backend", cidr="10.99.0.0/24")
    for unit in UNITS:
        client.call("add-address", unit=unit, cidr="10.99.0.0/24")
    client.call("bind", app=APP, bindings={"db-cluster": "backend"})
    client.wait(lambda _: three_voters(client, "10.99.0."), 90, "three voters in the other subnet")

    after = seen_from(client, UNITS[0])
    assert {m["dqlite-id"] for m in after["members"]} == {m["dqlite-id"] for m in before["members"]}
    assert after["epoch"] == before["epoch"]

    client.wait_settled(180)
    for unit in UNITS[1:]:
        client.call("pause", unit=unit)
    client.wait(lambda _: seen_from(client, UNITS[0])["health"] == "no-quorum", 30, "no quorum")
    client.wait(lambda _: "force" in rebuild(client, UNITS[0])["message"], 30, "a refusal that says how to insist")
    done = rebuild(client, UNITS[0], force="true")

    assert done["status"] == "completed", done
    assert seen_from(client, UNITS[0])["epoch"]["number"] == before["epoch"]["number"] + 1
    for unit in UNITS[1:]:
        client.call("resume", unit=unit)
    client.wait(lambda _: three_voters(client, "10.99.0."), 60, "the others to have joined again")
    assert seen_from(client, UNITS[0])["dropped"] == []
