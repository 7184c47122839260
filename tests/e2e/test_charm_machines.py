"""Real charm units start machines in localjuju's cloud, and agentd runs on them."""

from __future__ import annotations

import json
import subprocess
from typing import Any

from clusters import charm_run, pulse_run
from localjuju.client import Client
from localjuju.provider import cloud_log

UNIT = "controller/0"


def hactl(client: Client, *words: str) -> Any:
    done = charm_run.hactl(client, UNIT, *words, "--format", "json")
    assert done.returncode == 0, done
    return json.loads(done.stdout)


def on(client: Client, instance: str, *argv: str) -> str:
    done = subprocess.run(client.on_instance(instance, argv), capture_output=True, text=True, timeout=30)
    assert done.returncode == 0, done
    return done.stdout


def test_added_machines_run_agentd_and_are_removed_completely(one_unit: Client):
    client = one_unit
    hactl(client, "controller-config", f"local-provider={client.call('cloud')['endpoint']}")

    hactl(client, "add-machine", "-n", "2")

    def started() -> bool:
        return [m["state"] for m in hactl(client, "machines")["machines"]] == ["started", "started"]

    pulse_run.until(started, 30, "both machines")
    first, second = hactl(client, "machines")["machines"]
    agent = "/var/lib/ha-agent/agentd.json"
    pulse_run.until(lambda: on(client, first["instance"], "sh", "-c", f"cat {agent} || true"), 20, "its agent")
    told = json.loads(on(client, first["instance"], "cat", agent))
    assert (told["uuid"], told["hostname"]) == (first["uuid"], "machine-0")
    assert first["address"] in on(client, first["instance"], "ip", "-br", "address")

    # It finds the controller, and makes a password of its own.
    state = ["sh", "-c", "cat /var/lib/ha-agent/agentd-state.json || true"]

    def connected() -> bool:
        text = on(client, first["instance"], *state)
        return bool(text) and json.loads(text)["caller"]["connected"]

    pulse_run.until(connected, 30, "the agent to be connected")
    conf = on(client, first["instance"], "cat", "/var/lib/ha-agent/agent.conf")
    assert 'tag: "machine-0"' in conf
    assert 'apipassword: ""' not in conf

    # Supervised: killed, it is there again as the same machine.
    on(client, first["instance"], "kill", "-9", str(told["pid"]))

    def again() -> bool:
        now = json.loads(on(client, first["instance"], "cat", agent))
        return now["pid"] != told["pid"] and now["uuid"] == first["uuid"]

    pulse_run.until(again, 20, "the agent to be back")

    hactl(client, "remove-machine", "0")
    pulse_run.until(lambda: [m["number"] for m in hactl(client, "machines")["machines"]] == [1], 30, "one to be left")
    assert [i["uuid"] for i in client.call("cloud")["instances"]] == [second["uuid"]]
    log = list(cloud_log.read(client.home.cloud_log))
    assert [e["event"] for e in log if e["uuid"] == first["uuid"] and not e["event"].startswith("asked")] == [
        *("start", "running", "stop", "stopped"),
    ]
    assert all(e["by"].startswith("controller 0, token ") for e in log if e["event"].startswith("asked"))
