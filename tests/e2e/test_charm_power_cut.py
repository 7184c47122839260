"""All units lose power while Juju's API is unavailable, so that no hook can run."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator

import pytest

from clusters import charm_run
from localjuju.client import Client, ClientError

UNITS = [f"{charm_run.APP}/{n}" for n in range(3)]


def has_three_voters(status: dict[str, object]) -> bool:
    return charm_run.has_voters(status, 3)


@pytest.fixture
def client(three_units: Client) -> Iterator[Client]:
    """Three voters with an empty table, without Juju's API until the end of the test."""
    three_units.wait(has_three_voters, 120, "three voters")
    three_units.wait_settled(180)
    for statement in ("DROP TABLE IF EXISTS power", "CREATE TABLE power (n INTEGER PRIMARY KEY)"):
        done = charm_run.hactl(three_units, UNITS[0], "sql", "--write", "--yes", statement)
        assert done.returncode == 0, done.stderr
    three_units.call("stop-juju")
    yield three_units
    three_units.call("heal", units=[])
    three_units.call("start-juju")
    three_units.wait(has_three_voters, 120, "three voters again")
    three_units.wait_settled(180)


def writes(client: Client, unit: str) -> bool:
    try:
        return (
            charm_run.hactl(client, unit, "sql", "--write", "--yes", "INSERT INTO power DEFAULT VALUES").returncode == 0
        )
    except (ClientError, OSError):  # Its host is down.
        return False


def waits_for(client: Client, unit: str) -> str:
    """Return the units whose answer the unit's node waits for, "" for none."""
    try:
        status = json.loads(charm_run.hactl(client, unit, "status", "--format", "json").stdout)
    except (ClientError, OSError, ValueError):
        return ""
    return "".join(w["reason"].partition("a response from ")[2] for w in status["waits"] if w["for"] == "start")


def until(fact: Callable[[], bool], seconds: float, what: str) -> None:
    deadline = time.monotonic() + seconds
    while not fact():
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.1)


@pytest.mark.slow
@pytest.mark.timeout(200)
def test_three_units_write_again_after_a_power_cut_although_no_hook_can_run(client: Client):
    client.call("restart-all")

    until(lambda: writes(client, UNITS[1]), 15, "a row is written")

    waiting = client.call("busy")
    assert [waiting[unit] for unit in UNITS] == ["start is next"] * 3


@pytest.mark.long
@pytest.mark.timeout(280)
def test_two_units_refuse_writes_after_power_cut_until_recovered(client: Client):
    """Controller 0 may have continued alone meanwhile."""
    client.call("cut", units=[UNITS[0]])
    client.call("restart-all")
    until(lambda: waits_for(client, UNITS[0]) == ", ".join(UNITS[1:]), 30, "controller 0 waits for the others")
    until(lambda: [waits_for(client, unit) for unit in UNITS[1:]] == [UNITS[0]] * 2, 30, "the others wait for it")
    assert not writes(client, UNITS[1])

    recovered = client.exec(UNITS[1], ["hactl", "recover", "--apply"])
    assert recovered.returncode == 0, recovered.stderr

    until(lambda: writes(client, UNITS[1]), 30, "a row is written")
    until(lambda: writes(client, UNITS[2]), 30, "controller 2 has joined the other one")
    client.call("heal", units=[])
    until(lambda: writes(client, UNITS[0]), 60, "so has controller 0, which was out of reach")
