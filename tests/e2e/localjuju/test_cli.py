"""localjuju's command line has the same subcommands, output and exit codes as Juju's."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from clusters import pulse_run
from localjuju.client import Client
from system import preloaded
from system.typed_commands import Terminal

ROOT = Path(__file__).parents[3]


@pytest.fixture
def juju(tmp_path):
    home = tmp_path / "home"
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tools")}

    def call(*words, code=0):
        done = preloaded.Run("localjuju.cli", ["--home", str(home), *words], environment).end(60)
        assert done.returncode == code, done
        return done.stdout if code == 0 else done.stderr

    client = Client(home)
    call.client = client
    yield call
    spaces = pulse_run.namespaces_of(client)
    call("destroy")
    pulse_run.assert_nothing_left(client, spaces)


def copy_files(terminal):
    """Type `juju scp` in its forms."""
    terminal.type("mkdir d && echo one >'d/a $b'", "juju scp -- -r d controller/0:", "rm -r d", "juju scp 0:'d/*' .")
    terminal.type("juju scp '0:d/a $b' controller/1:/tmp/copy", "juju scp 'a $b' root@controller/leader:~/")

    assert terminal.type("juju ssh 1 'cat /tmp/copy; sudo pwd'") == "one\n/home/ubuntu\n"
    assert terminal.type("juju ssh controller/leader cat '/root/a*'") == "one\n"
    assert "no-such: No such file" in terminal.type("! juju scp 0:no-such . 2>&1")
    assert "not a regular file" in terminal.type("! juju scp 0:d . 2>&1")
    assert "7 not found" in terminal.type("! juju scp 7:x . 2>&1")


@pytest.mark.long
def test_subcommands_match_jujus_output_and_exit_codes(juju, tmp_path):
    assert juju("status", code=1).startswith("ERROR localjuju is not running in ")

    juju("bootstrap", "--preload", "ops")
    juju("deploy", str(pulse_run.CHARM), "controller", "-n", "2", "--config", "greeting=moin")
    juju.client.wait_settled(180)

    shape = json.loads(juju("status", "--format", "json"))
    unit = shape["applications"]["controller"]["units"]["controller/0"]
    assert unit["workload-status"]["current"] == "active"
    assert unit["juju-status"]["current"] == "idle"
    assert (unit["machine"], unit["public-address"], unit["open-ports"]) == ("0", "10.77.0.10", ["9000/tcp"])
    assert shape["machines"]["1"]["ip-addresses"] == ["10.77.0.11"]
    text = juju("status")
    assert "controller/0" in text and "10.77.0.11" in text and "9000/tcp" in text
    assert text.count("*") == 1, "one leader"

    assert juju("config", "controller", "greeting") == "moin\n"
    juju("config", "controller", "--reset", "greeting")
    assert juju("config", "controller", "greeting") == "hello\n"
    assert "expected int" in juju("config", "controller", "count=many", code=1)

    result = json.loads(juju("run", "controller/leader", "echo", "words=hi", "--format", "json"))
    ((_, outcome),) = result.items()
    assert (outcome["status"], outcome["results"]["said"]) == ("completed", "hi")
    assert "as always" in juju("run", "controller/0", "refuse", code=1)

    shown = json.loads(juju("show-unit", "controller/1", "--format", "json"))["controller/1"]
    assert shown["relation-info"][0]["endpoint"] == "db-cluster"
    assert "unit-controller-0: " in juju("debug-log", "--include", "controller/0", "-n", "5")
    assert juju("exec", "--unit", "controller/1", "--", "hostname") == "juju-controller-1\n"
    assert "br0" in juju("shell", "--", "ip", "-brief", "link")
    copy_files(Terminal(juju.client, tmp_path))
    assert juju("shell", "--", "pwd") == f"{Path.cwd()}\n"
    assert "not found" in juju("remove-unit", "controller/7", code=1)
    assert "not in error" in juju("resolve", "controller/0", code=1)

    assert "--no-wait without --force" in juju("remove-unit", "controller/0", "--no-wait", code=1)
    juju("remove-unit", "controller/0", "--force", "--no-wait")
    assert "controller/0" not in juju("status")
    juju("remove-unit", "controller/1")
    juju.client.wait(lambda s: not s["applications"]["controller"]["units"], 30, "all units to be gone")
    assert "controller/" not in juju("status")


def test_deploy_bootstraps_and_refuses_a_path_without_a_charm(juju, tmp_path):
    (tmp_path / "empty").mkdir()

    assert "neither charmcraft.yaml nor metadata.yaml" in juju("deploy", str(tmp_path / "empty"), code=1)
    assert f"no such file or directory: {tmp_path}/nowhere\n" in juju("deploy", str(tmp_path / "nowhere"), code=1)
    assert juju.client.status()["applications"] == {}


@pytest.mark.long
def test_run_survives_a_killed_cli(juju):
    juju("bootstrap")
    command = [sys.executable, "-m", "localjuju.cli", "--home", str(juju.client.home.path), "debug-log", "--tail"]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.DEVNULL) as tail:
        juju("deploy", str(pulse_run.CHARM), "controller")
        os.kill(tail.pid, signal.SIGKILL)

    juju.client.wait_settled(180)
    assert "active" in juju("status")


def test_script_prints_help():
    done = subprocess.run([ROOT / "scripts/localjuju", "--help"], capture_output=True, text=True, timeout=100)

    assert done.returncode == 0
    verbs = "bootstrap destroy deploy add-unit remove-unit bind config run status show-unit debug-log exec resolve"
    for verb in verbs.split():
        assert verb in done.stdout
