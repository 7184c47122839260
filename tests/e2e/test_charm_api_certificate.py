"""An external CA temporarily signs the API certificate, while clients and an agent keep using the API."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest

from clusters import charm_run, pulse_run
from clusters.agentd_process import LIB, Agentd
from clusters.outsider import Outsider
from localjuju.client import Client
from programs import api_load
from programs.api_load import LoadReport

SIGNER = Path(__file__).parents[1] / "support" / "charms" / "signer"
UNIT = f"{charm_run.APP}/0"
COMPANY = "CN=company"


def enrolled(client: Client, conf: Path) -> Path:
    """Write the first agent.conf of a new machine."""
    assert charm_run.hactl(client, UNIT, "add-machine", "--manual").returncode == 0
    conf.touch(mode=0o600)
    conf.write_text(charm_run.hactl(client, UNIT, "enrol-machine", "0").stdout)
    return conf


@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.long
def test_clients_and_agents_stay_connected_while_external_ca_changes(three_units: Client, tmp_path: Path):
    client, state = three_units, tmp_path / "load.json"
    her = Outsider(client, tmp_path / "hers")
    text = charm_run.hactl(client, UNIT, "registration").stdout
    done = her.hactl("register", "--name", "prod", stdin=f"{text.strip()}\ncorrect horse battery\n")
    assert done.returncode == 0, done

    def seen() -> LoadReport:
        return msgspec.json.decode(state.read_bytes(), type=LoadReport) if state.exists() else LoadReport()

    def until_all_are_signed(fact: Callable[[str], bool], what: str) -> None:
        def all_are() -> bool:
            signers = seen().authorities.values()
            return len(signers) == 3 and all(map(fact, signers))

        pulse_run.until(all_are, 60, f"{what}; last seen: {seen()}")

    with ExitStack() as stack:
        agent = stack.enter_context(Agentd(enrolled(client, tmp_path / "agent.conf"), client.inside([])))
        pulse_run.until(agent.controller, 30, "the agent is connected")
        trusted = agent.conf.read_text()
        line = client.inside([sys.executable, api_load.__file__, str(tmp_path / "hers"), str(state)])
        load = subprocess.Popen(line, env={**os.environ, "PYTHONPATH": str(LIB)})
        stack.callback(load.wait)
        stack.callback(load.kill)
        until_all_are_signed(lambda signer: signer != COMPANY, "the cluster's own authority")

        client.call("deploy", path=str(SIGNER), name="company")
        client.call("integrate", first=charm_run.APP, second="company")
        until_all_are_signed(lambda signer: signer == COMPANY, "the company's authority")
        client.wait_settled(60)
        client.call("remove-relation", first=charm_run.APP, second="company")
        until_all_are_signed(lambda signer: signer != COMPANY, "the cluster's own authority again")

        assert load.poll() is None
        last = seen()
        assert (last.problems, last.rounds > 5) == ([], True)
        assert agent.state()["caller"]["connections"] == 1, "the agent must never lose its connection"
        assert agent.conf.read_text() == trusted
    # Other tests go on with these units.
    assert charm_run.hactl(client, UNIT, "controller-config", f"{api_load.KEY}=").returncode == 0
    assert charm_run.hactl(client, UNIT, "remove-machine", "0").returncode == 0
    client.call("remove-application", app="company")
    client.wait_settled(60)
