"""After any order of commands, the model settles, and the status and every unit's view are correct."""

import contextlib
import json
import random

import pytest

from clusters import pulse_run
from localjuju.client import Client, ClientError

FAILING = ("", "config-changed", "stop", "db-cluster-relation-departed", "update-status")
VERBS = (
    *("add", "add", "remove", "force", "kill", "pause", "resume", "cut", "heal"),
    *("reboot", "restart-all", "config", "config", "fail", "run"),
)


def _one(client: Client, rng: random.Random, step: int) -> list[str]:
    """Type something. Returns the units it made."""
    units = list(client.units("controller"))
    verb = rng.choice(VERBS)
    if verb == "add" and len(units) < 4:
        return client.call("add-unit", app="controller")["units"]
    if verb == "restart-all":
        client.call(verb)
    elif verb == "heal":
        client.call(verb, units=[])
    elif verb == "config":
        client.call(verb, app="controller", changes={"greeting": f"step {step}"})
    elif verb == "fail":
        client.call("config", app="controller", changes={"fail-hook": rng.choice(FAILING)})
    elif units and verb in ("remove", "force"):
        some = rng.sample(units, rng.randint(1, min(2, len(units))))
        client.call("remove-unit", units=some, force=verb == "force", no_wait=verb == "force" and step % 2 == 0)
    elif units and verb == "cut":
        client.call(verb, units=[rng.choice(units)])
    elif units and verb == "run":
        client.call(verb, unit=rng.choice(units), action="echo", wait_seconds=1)
    elif units and verb in ("kill", "pause", "resume", "reboot"):
        client.call(verb, unit=rng.choice(units))
    return []


@pytest.mark.long
@pytest.mark.timeout(280)
@pytest.mark.parametrize("seed", [2, 5])
def test_any_order_of_commands_settles_with_a_correct_status(tmp_path, seed):
    rng = random.Random(seed)
    with pulse_run.pulse_run(tmp_path) as run:
        client = run.client
        client.call("model-config", changes={"retry-most": "2"})
        client.call("deploy", path=str(pulse_run.CHARM), name="controller", units=2)
        known = {"controller/0", "controller/1"}
        for step in range(25):
            with contextlib.suppress(ClientError):  # A refusal with its reason is an honest answer.
                new = set(_one(client, rng, step))
                assert not new & known, "a number came back"
                known |= new
            rng.random() < 0.5 or client.call("status")  # Sometimes at once, sometimes a moment later.

        client.call("config", app="controller", changes={"fail-hook": "", "greeting": "last"})
        client.call("heal", units=[])
        for unit in client.units("controller"):
            with contextlib.suppress(ClientError):  # Nothing runs on it, so nothing is paused.
                client.call("resume", unit=unit)
        client.call("add-unit", app="controller")
        client.wait_settled(200)

        units = client.units("controller")
        assert {u: s["workload-status"]["current"] for u, s in units.items()} == dict.fromkeys(units, "active")
        assert sum(bool(s.get("leader")) for s in units.values()) == 1
        for unit in units:
            (relation,) = client.call("show-unit", unit=unit)[unit]["relation-info"]
            assert json.loads(relation["application-data"]["members"]) == sorted(units)
            assert relation["local-unit"]["data"]["greeting"] == "last"
            assert client.exec(unit, ["systemctl", "is-active", "pulse"]).stdout == "active\n"
        assert "Traceback" not in client.home.log.read_text()
