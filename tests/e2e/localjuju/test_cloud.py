"""localjuju's cloud starts real hosts by UUID, which are reachable from every unit and stop with the run."""

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import uuid
from pathlib import Path

import pytest

from clusters import pulse_run
from localjuju.provider import cloud_log
from system import network_of, preloaded

ROOT = Path(__file__).parents[3]
PATHS = os.pathsep.join(str(ROOT / folder) for folder in ("lib", "tests/support", "tools"))
SERVICE = (
    "[Service]\nExecStart=/var/lib/cloud/python3 -c 'import time, yaml; time.sleep(4714)'\nRestart=always\n"
    "[Install]\nWantedBy=multi-user.target\n"
)


@pytest.fixture
def run(tmp_path):
    with pulse_run.pulse_run(tmp_path, preload=()) as run:
        yield run


def ask(run, method, target, document=None, unit=None):
    """One request, from the run's own namespace or from a unit."""
    endpoint = run.client.call("cloud")["endpoint"].removeprefix("http://")

    def request():
        with contextlib.closing(http.client.HTTPConnection(endpoint, timeout=30)) as connection:
            connection.request(method, f"/v1/instances{target}", json.dumps(document or {}))
            return json.loads(connection.getresponse().read())

    return network_of.ask(run.process(unit), request)


def on(run, instance, *argv):
    done = subprocess.run(run.client.on_instance(instance, argv), capture_output=True, text=True, timeout=30)
    assert done.returncode == 0, done
    return done.stdout


def log(run):
    return list(cloud_log.read(run.client.home.cloud_log))


def test_the_local_provider_keeps_its_contract_with_real_hosts(run):
    endpoint = run.client.call("cloud")["endpoint"]
    line = ["env", f"PYTHONPATH={PATHS}", sys.executable, "-m", "contracts.provider_contract", endpoint]

    done = subprocess.run(run.client.inside(line), capture_output=True, text=True, timeout=100)

    assert done.returncode == 0, done.stderr
    assert "stopped_instance_cannot_be_started_again" in done.stdout


def test_instance_is_reachable_from_units_and_is_cleaned_up(run):
    run.deploy()
    one, other = str(uuid.uuid4()), str(uuid.uuid4())
    spec = {
        "hostname": "m-1",
        "tags": {"model": "a"},
        "files": [
            {"path": "/etc/systemd/system/agent.service", "text": SERVICE},
            {"path": "/var/lib/agent/id", "text": one, "mode": 0o600},
        ],
        "services": ["agent.service"],
    }

    made = ask(run, "PUT", f"/{one}", spec, unit=0)
    ask(run, "PUT", f"/{other}", {"hostname": "m-2"})

    assert (made["state"], made["address"], made["instance"]) == ("running", "10.77.0.100", "i-1")
    assert ask(run, "GET", "?model=a", unit=0)["instances"] == [made]
    assert on(run, "i-1", "hostname") == "m-1\n"
    assert on(run, "i-1", "cat", "/var/lib/agent/id") == one
    assert "10.77.0.100/24" in on(run, "i-1", "ip", "-br", "address")
    assert on(run, "i-2", "ls", "/var/lib/cloud") == "python3\n"
    # Its service is supervised; the Python of the image has the project's packages.
    pulse_run.until(lambda: on(run, "i-1", "systemctl", "is-active", "agent") == "active\n", 10, "the service")
    first = on(run, "i-1", "systemctl", "show", "agent", "-p", "MainPID", "--value")
    on(run, "i-1", "kill", "-9", first.strip())
    again = lambda: on(run, "i-1", "systemctl", "show", "agent", "-p", "MainPID", "--value")  # noqa: E731
    pulse_run.until(lambda: again().strip() not in ("0", first.strip()), 10, "the service to be back")
    # Units and instances reach each other.
    with pytest.raises(ConnectionRefusedError):
        network_of.ask(run.process(0), lambda: socket.create_connection(("10.77.0.100", 9), timeout=5))

    words = ["--home", str(run.client.home.path), "cloud"]
    text = preloaded.Run("localjuju.cli", words, {**os.environ, "PYTHONPATH": str(ROOT / "tools")}).end(60).stdout
    assert text.startswith("http://10.77.0.1:17999\n") and "i-2" in text and one in text

    spaces = pulse_run.Spaces()
    pid = run.client.call("enter-instance", instance="i-1")["pid"]
    spaces.add(Path(f"/proc/{run.client.home.read_run().init}/root/proc/{pid}"))
    assert spaces.holders()
    ask(run, "DELETE", f"/{one}", unit=0)
    assert [i["instance"] for i in ask(run, "GET", "")["instances"]] == ["i-2"]
    assert not (run.client.home.machines / "1000").exists()
    assert spaces.holders() == []
    assert ask(run, "PUT", f"/{one}", spec)["error"] == "Gone"
    assert [e["event"] for e in log(run) if e["uuid"] == one and e["event"][:5] != "asked"] == [
        *("start", "running", "stop", "stopped"),
    ]


def test_dead_instance_is_logged_as_lost_and_frees_its_address(run):
    one = str(uuid.uuid4())
    ask(run, "PUT", f"/{one}", {"hostname": "m-1"})
    pid = run.client.call("enter-instance", instance="i-1")["pid"]

    subprocess.run(run.client.inside(["kill", "-9", str(pid)]), check=True)

    pulse_run.until(lambda: log(run)[-1]["event"] == "lost", 10, "the cloud to notice")
    assert ask(run, "PUT", f"/{one}", {"hostname": "m-1"})["error"] == "Gone"
    assert ask(run, "PUT", f"/{uuid.uuid4()}", {"hostname": "m-2"})["address"] == "10.77.0.100"


def test_bad_spec_is_refused_and_leaves_no_instance(run):
    for wrong in (
        {"files": [{"path": "/usr/bin/x"}]},
        {"files": [{"path": "/var/lib/../../x"}]},
        {"files": ["x"]},
        {"archives": [{"folder": "/var/lib/x", "base64": "AAAA"}]},
        {"services": ["../x"]},
    ):
        answer = ask(run, "PUT", f"/{uuid.uuid4()}", {"hostname": "m", **wrong})

        assert answer["error"] == "BadSpec" and answer["reason"], wrong
        assert ask(run, "GET", "")["instances"] == []
        assert list(run.client.home.machines.iterdir()) == []


def test_instances_end_with_the_daemon_and_the_log_can_be_kept(tmp_path):
    with pulse_run.pulse_run(tmp_path, keep_logs=tmp_path / "kept") as run:
        for n in range(3):
            ask(run, "PUT", f"/{uuid.uuid4()}", {"hostname": f"m-{n}"})
        spaces = pulse_run.namespaces_of(run.client)
        init = run.client.home.read_run().init
        children = Path(f"/proc/{init}/task/{init}/children").read_text().split()
        daemon = next(int(p) for p in children if b"localjuju" in Path(f"/proc/{p}/cmdline").read_bytes())

        os.kill(daemon, signal.SIGKILL)

        pulse_run.until(lambda: not spaces.holders(), 10, "everything of the run to end")
    kept = list(cloud_log.read(tmp_path / "kept" / "cloud.log"))
    assert [e["event"] for e in kept].count("running") == 3
