"""The commands of docs/tutorial/first-cluster.md run as typed, and do what the page says."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters import charm_run
from clusters.pulse_run import until
from localjuju.client import Client
from system.typed_commands import ROOT, Terminal, block, commands

PAGE = "tutorial/first-cluster"


@pytest.fixture
def client(tmp_path: Path) -> Iterator[Client]:
    """The client of the run that the tutorial starts."""
    client = Client(tmp_path / "run")
    yield client
    client.destroy()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_first_cluster(client: Client, tmp_path: Path):
    terminal = Terminal(client, tmp_path)

    def type_in_clone(*lines: str) -> str:
        return terminal.type(*(f"cd {ROOT} && {line}" for line in lines))

    def repeat(line: str, pattern: str) -> None:
        """Type the line until its output matches. hactl's exit status is not 0 while the cluster is degraded."""
        until(lambda: re.search(pattern, type_in_clone(f"{line} || true")), 120, f"{line} prints {pattern}")

    *deploy, hactl_status = commands(PAGE, "Deploy one controller")
    type_in_clone(*deploy)
    client.wait(lambda status: charm_run.has_voters(status, 1), 180, "one voter")
    assert block(PAGE, "Deploy one controller", 1) in type_in_clone(hactl_status)

    *grow, hactl_status = commands(PAGE, "Grow to three")
    type_in_clone(*grow)
    client.wait(lambda status: charm_run.has_voters(status, 3), 240, "three voters")
    assert "may lose 1 of 3 voters" in type_in_clone(hactl_status)

    type_in_clone(*commands(PAGE, "Store a row"))
    kill, hactl_status = commands(PAGE, "Kill the leader")
    type_in_clone(kill)
    repeat(hactl_status, r"controller/[12] .*online, leader")
    assert "42" in type_in_clone(*commands(PAGE, "Kill the leader", 1)).split()
    repeat(hactl_status, "cluster healthy")

    *add_machines, machines = commands(PAGE, "Create machines")
    assert "http://10.77.0.1:17999" in type_in_clone(*add_machines)
    repeat(machines, r"(?s)( started .*){3}")

    add_unit, status = commands(PAGE, "Add a unit with two addresses")
    type_in_clone(add_unit)
    repeat(status, r"controller/3 +blocked .*10\.99\.0\.14")
    *bind, status = commands(PAGE, "Add a unit with two addresses", 1)
    type_in_clone(*bind)
    repeat(status, r"controller/3 +active .*stand-by")

    type_in_clone(*commands(PAGE, "Remove units, and clean up"))
    client.wait(lambda status: charm_run.has_voters(status, 3), 180, "controller/0 is gone")
    remove, hactl_status = commands(PAGE, "Remove units, and clean up", 1)
    type_in_clone(remove)
    repeat(hactl_status, "cluster healthy, not HA: may lose 0 of 2 voters")

    type_in_clone(*commands(PAGE, "Remove units, and clean up", 2))
    assert client.home.read_run() is None
