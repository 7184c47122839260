"""The hosts of two units, as a charm and an operator see them. The tests share the units, and must restore them."""

import concurrent.futures
import contextlib
import os
import subprocess
from pathlib import Path

import pytest

from clusters import pulse_run
from localjuju.client import ClientError
from system.typed_commands import Terminal


@pytest.fixture(scope="module")
def two_units(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("JUJU_OF_OURS", "1")
        patch.setenv("OPERATOR_DISPATCH", "1")  # With this in its environment, ops runs no hook at all.
        with pulse_run.pulse_run(tmp_path_factory.mktemp("two")) as run:
            patch.undo()
            # With such a lease, a unit that reboots stays the leader.
            run.client.call("model-config", changes={"leadership-lease": "60", "retry-most": "1"})
            run.deploy(units=2)
            yield run


@pytest.fixture
def run(two_units):
    two_units.settle()
    return two_units


def test_run_and_each_unit_have_separate_namespaces(run):
    spaces = pulse_run.namespaces_of(run.client)

    # Net, pid, uts and ipc: of the run, and of two units. The other tests' checks would be empty without them.
    assert len(spaces) >= 12
    assert spaces.holders()


def test_the_namespace_has_no_route_out(run):
    routes = subprocess.run(
        run.client.inside(["ip", "route", "show", "default"]), capture_output=True, text=True, check=True
    )
    assert routes.stdout == ""
    assert run.exec(0, "ip", "route", "show", "default") == ""


def test_a_second_bootstrap_is_refused_and_harms_nothing(run):
    with pytest.raises(ClientError, match="already running"):
        run.client.bootstrap()

    assert len(run.client.units("controller")) == 2


def test_killing_exec_kills_its_command(run):
    line = run.client.on_unit("controller/0", ["sleep", "4711"])
    with subprocess.Popen(line) as runner:
        seen = lambda: "sleep 4711" in run.exec(0, "ps", "axo", "args")  # noqa: E731
        pulse_run.until(seen, 10, "the command to run on the unit")

        runner.kill()
        runner.wait()

    pulse_run.until(lambda: not seen(), 10, "the command to be gone")


def test_hook_environment_has_only_jujus_variables(run):
    environment = next(h for h in run.hooks(0) if h["hook"].endswith("joined"))["environment"]

    assert "JUJU_OF_OURS" not in environment
    expected = {
        "JUJU_DISPATCH_PATH": "hooks/db-cluster-relation-joined",
        "JUJU_HOOK_NAME": "db-cluster-relation-joined",
        "JUJU_UNIT_NAME": "controller/0",
        "JUJU_RELATION": "db-cluster",
        "JUJU_RELATION_ID": "db-cluster:0",
        "JUJU_REMOTE_APP": "controller",
        "JUJU_REMOTE_UNIT": "controller/1",
        "JUJU_MACHINE_ID": "0",
        "JUJU_CHARM_DIR": "/var/lib/juju/agents/unit-controller-0/charm",
    }
    assert {k: environment.get(k) for k in expected} == expected


def test_failed_hook_discards_writes_shows_in_status_and_is_retried(run):
    follower = 1 - int(run.leader().partition("/")[2])

    run.client.call("config", app="controller", changes={"greeting": "hi", "fail-hook": "config-changed"})
    run.client.wait(lambda s: run.workload(follower)[0] == "error", 30, "the unit to show the failed hook")
    assert run.workload(follower) == ("error", 'hook failed: "config-changed"')
    assert run.bags(follower)["unit"]["greeting"] == "hello", "what a failed hook wrote is dropped"
    failures = run.hook_names(follower).count("config-changed")
    pulse_run.until(lambda: run.hook_names(follower).count("config-changed") > failures, 30, "a retry")

    run.client.call("config", app="controller", changes={"fail-hook": ""})
    run.client.wait(lambda s: run.workload(follower)[0] == "active", 30, "the retry to succeed")
    run.settle()
    assert run.bags(follower)["unit"]["greeting"] == "hi"


def test_juju_exec_has_a_hook_context_and_is_serialised_with_hooks(run):
    unit = run.leader()
    number = int(unit.partition("/")[2])
    run.hold(number, "update-status")
    run.client.call("update-status", unit=unit)
    run.wait_held(number)
    line = run.client.on_unit(unit, ["juju-exec", "-u", unit, "is-leader; echo $JUJU_UNIT_NAME"])
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as command:
        with pytest.raises(subprocess.TimeoutExpired):
            command.wait(timeout=1)  # The held hook is first.
        run.let_go(number)
        out, _ = command.communicate(timeout=30)
    assert out == f"True\n{unit}\n"

    # The form that a workload uses to ask for a hook of its own, writes included.
    since = len(run.hook_names(number))
    run.exec(number, "juju-exec", "-u", unit, "JUJU_DISPATCH_PATH=hooks/update-status", "$JUJU_CHARM_DIR/dispatch")
    assert run.hook_names(number, since) == ["update-status"]

    written = ["juju-exec", "-u", unit, "relation-set -r db-cluster:0 note=yes; exit 3"]
    assert run.client.exec(unit, written).returncode == 3
    assert run.bags(number)["unit"]["note"] == "yes", "what it wrote stays, whatever its exit status is"


def test_hook_commands_work_only_in_the_running_hook(run):
    tools = "/var/lib/juju/tools/unit-controller-0"

    stale = run.client.exec("controller/0", ["env", "JUJU_CONTEXT_ID=old", f"{tools}/config-get"])

    assert stale.returncode == 1
    assert "unknown context" in stale.stderr


def test_actions_return_results_failures_and_reasons(run):
    def act(action, **params):
        (done,) = run.client.call("run", unit="controller/leader", action=action, params=params).values()
        return done

    done = act("echo", words="hi", times="2")
    assert (done["status"], done["results"]["said"], done["results"]["deep"]) == ("completed", "hi hi", {"er": "yes"})
    assert done["log"] == ["echoing"]
    failed = act("refuse")
    assert (failed["status"], failed["message"]) == ("failed", "as always")
    for action, params, reason in (
        ("nothing", {}, "not defined"),
        ("echo", {"loud": "yes"}, "does not take"),
        ("echo", {"times": "often"}, "must be integer"),
        ("secret", {}, "needs do"),
    ):
        with pytest.raises(ClientError, match=reason):
            act(action, **params)


def test_unit_has_a_read_only_root_and_private_directories(run):
    script = """
        for f in /usr/bin /boot /var/cache /var/lib/dpkg; do
            [ ! -d $f ] || ! touch $f/localjuju-probe 2>/dev/null || echo "$f is writable"
        done
        for f in /etc /usr/local/bin /opt /root /home/ubuntu /var/log /var/lib /run /tmp /var/tmp /dev/shm; do
            touch $f/localjuju-probe || echo "$f is not writable"
        done
        hostname
    """
    assert run.exec(0, "sh", "-c", script) == "juju-controller-0\n"

    places = ["/etc", "/usr/local/bin", "/opt", "/var/log", "/var/lib", "/run", "/tmp", "/var/tmp", "/dev/shm"]
    assert [p for p in places if Path(p, "localjuju-probe").exists()] == []
    assert run.client.exec("controller/1", ["sh", "-c", "ls /*/localjuju-probe /var/*/localjuju-probe"]).stdout == ""
    assert run.exec(0, "sh", "-c", "ps axo args | grep -c '[c]ontroller-1'; true") == "0\n"
    data = run.disk(0) / "var/lib/localjuju-probe"
    assert os.stat(data).st_dev == os.stat(run.client.home.path).st_dev, "data are on the home's disk: fsync is real"


def test_renaming_the_data_directory_is_an_ordinary_rename(run):
    run.exec(0, "sh", "-c", "mkdir /var/lib/ha-controller && mv /var/lib/ha-controller /var/lib/ha-controller.aside")

    assert (run.disk(0) / "var/lib/ha-controller.aside").is_dir()


def test_a_boot_starts_what_is_enabled_and_nothing_else(run):
    folder = run.disk(0) / "etc/systemd/system"
    for name in ("enabled", "disabled"):
        text = "[Service]\nExecStart=/bin/sleep 4713\n[Install]\nWantedBy=multi-user.target\n"
        (folder / f"{name}.service").write_text(text)
    run.exec(0, "systemctl", "enable", "enabled")
    # A hook that the reboot interrupts is the first one after it, before the charm's own start hook does anything.
    run.hold(0, "update-status")
    run.client.call("update-status", unit="controller/0")
    run.wait_held(0)

    run.client.call("reboot", unit="controller/0")
    run.wait_held(0)

    states = [run.client.exec("controller/0", ["systemctl", "is-active", n]).stdout for n in ("enabled", "disabled")]
    assert states == ["active\n", "inactive\n"]
    assert run.client.exec("controller/0", ["systemctl", "is-active", "pulse"]).stdout == "inactive\n"
    run.let_go(0)
    run.settle()
    assert run.client.exec("controller/0", ["systemctl", "is-active", "pulse"]).stdout == "active\n"


def test_services_are_supervised_as_systemd_does(run):
    first = _service(run, 0)
    assert (first["ActiveState"], first["NRestarts"]) == ("active", "0")

    # Killed: another process of it comes up by itself. Paused: it is there and does not answer.
    run.client.call("kill", unit="controller/0")
    pulse_run.until(lambda: _service(run, 0)["ActiveState"] == "active", 10, "the service to be back")
    second = _service(run, 0)
    assert (second["NRestarts"], second["MainPID"] != first["MainPID"]) == ("1", True)
    run.client.call("pause", unit="controller/0")
    assert _service(run, 0)["FreezerState"] == "frozen"
    assert run.exec(0, "cut", "-d ", "-f3", f"/proc/{second['MainPID']}/stat") == "T\n"
    run.client.call("resume", unit="controller/0")
    assert run.exec(0, "cut", "-d ", "-f3", f"/proc/{second['MainPID']}/stat") in ("S\n", "R\n")

    # Stopped means stopped; exit codes are systemctl's.
    ask = lambda *words: run.client.exec("controller/0", ["systemctl", *words])  # noqa: E731
    assert ask("stop", "pulse").returncode == 0
    assert (ask("is-active", "pulse").returncode, ask("is-active", "pulse").stdout) == (3, "inactive\n")
    assert ask("is-failed", "pulse").returncode == 1
    assert ask("start", "nothing").returncode == 5
    assert ask("is-enabled", "pulse").stdout == "disabled\n"
    assert ask("enable", "--now", "pulse").returncode == 0
    assert (ask("is-enabled", "pulse").stdout, ask("is-active", "pulse").stdout) == ("enabled\n", "active\n")
    assert ask("mask", "other").returncode == 0
    assert "masked" in ask("start", "other").stderr
    assert ask("unmask", "other").returncode == 0

    # A service that fails at once, again and again, ends as failed with the reason.
    unit = "[Service]\nExecStart=/bin/false\nRestart=always\nRestartSec=10ms\n"
    (run.disk(0) / "etc/systemd/system/bad.service").write_text(unit)
    ask("start", "bad")
    pulse_run.until(lambda: ask("is-failed", "bad").returncode == 0, 20, "systemd to give up")
    assert ask("show", "bad", "-p", "Result", "--value").stdout == "start-limit-hit\n"
    assert ask("reset-failed", "bad").returncode == 0
    assert ask("is-failed", "bad").returncode == 1

    # TimeoutStopSec: a process that will not go is killed, with all it started.
    stubborn = (
        "[Service]\nExecStart=/bin/bash -c \"trap '' TERM; sleep 4712 & wait; wait; sleep 4712\"\n"
        "TimeoutStopSec=1\nNice=-3\n"
    )
    (run.disk(0) / "etc/systemd/system/stubborn.service").write_text(stubborn)
    assert ask("start", "stubborn").returncode == 0
    pid = ask("show", "stubborn", "-p", "MainPID", "--value").stdout.strip()
    assert run.exec(0, "ps", "-o", "ni=", "-p", pid).strip() == "-3"
    assert ask("stop", "stubborn").returncode == 0
    assert "4712" not in run.exec(0, "ps", "axo", "args")


def _service(run, number, properties="MainPID,NRestarts,ActiveState,FreezerState"):
    lines = run.exec(number, "systemctl", "show", "pulse", "-p", properties).splitlines()
    return dict(line.split("=", 1) for line in lines)


def test_host_going_down_fails_running_action_and_queued_action_runs_after_boot(run):
    def act(action):
        return run.client.call("run", unit="controller/0", action=action, wait_seconds=50, deadline_seconds=55)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        running = pool.submit(act, "dawdle")
        run.client.wait(lambda s: "dawdle" in _doing(s), 20, "the action to run")
        waiting = pool.submit(act, "echo")
        run.client.call("reboot", unit="controller/0")

        assert running.result(30)["controller/0"]["results"]["stderr"] == "ERROR controller/0 went down\n"
        assert waiting.result(60)["controller/0"]["status"] == "completed"


def _doing(status):
    return status["applications"]["controller"]["units"]["controller/0"]["juju-status"].get("message", "")


@pytest.mark.parametrize("is_running", [True, False], ids=["running", "due"])
def test_hook_on_a_dying_host_runs_after_boot_without_an_error(run, is_running):
    since = run.client.call("debug-log")["last"]
    hook_count = len(run.hook_names(0))

    def warnings():
        return run.client.call("debug-log", since=since, unit="controller/0", level="WARNING")["lines"]

    if is_running:
        run.hold(0, "update-status")
        run.client.call("update-status", unit="controller/0")
        run.wait_held(0)
    with _dying_host(run, 0):
        if not is_running:
            run.client.call("update-status", unit="controller/0")
        pulse_run.until(warnings, 10, "the agent to notice that the hook has not finished")
        if is_running:
            run.let_go(0)
    run.settle()

    assert [line for line in warnings() if "failed" in line] == []
    assert run.hook_names(0, hook_count).count("update-status") == (2 if is_running else 1)


def test_command_that_cannot_enter_a_dying_host_reports_that_the_host_went_down(run):
    # The hooks of these units are forked. A command goes through nsenter instead, like a hook in a container.
    with _dying_host(run, 0):
        task = run.client.call("exec", unit="controller/0", command="true")["controller/0"]

    assert task["results"]["stderr"] == "ERROR controller/0 went down\n"


@contextlib.contextmanager
def _dying_host(run, number):
    """Kill a host, but keep it from exiting: its init process waits for a child that a stopped nsenter cannot reap."""
    unit = f"controller/{number}"
    mount_namespace = run.process(number) / "ns/mnt"
    command = ["setpriv", "--pdeathsig", "KILL", "--", *run.client.on_unit(unit, ["sh", "-c", "kill -STOP $$"])]
    with subprocess.Popen(command) as process:
        try:
            # Each nsenter stops after its child does, so the outermost one stops last.
            pulse_run.until(lambda: os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WNOHANG), 10, "nsenter to stop")
            assert os.path.exists(mount_namespace)
            run.client.call("reboot", unit=unit)
            pulse_run.until(lambda: not os.path.exists(mount_namespace), 10, "init to leave its namespaces")
            yield
        finally:
            process.kill()


def test_power_cut_runs_start_hook_and_keeps_data(run):
    run.exec(0, "sh", "-c", "echo kept > /var/lib/pulse/data; echo gone > /run/data")
    since = [len(run.hook_names(n)) for n in (0, 1)]
    boots = [_boot_id(run, n) for n in (0, 1)]

    run.client.call("restart-all")
    pulse_run.until(lambda: all(_boot_id(run, n) not in ("", boots[n]) for n in (0, 1)), 30, "both hosts to boot")
    pulse_run.until(lambda: all(len(run.hook_names(n)) > since[n] for n in (0, 1)), 30, "their hooks")
    run.settle()

    assert sorted(run.hook_names(n, since[n]) for n in (0, 1)) == [["start"], ["start", "leader-settings-changed"]]
    assert run.exec(0, "cat", "/var/lib/pulse/data") == "kept\n"
    assert run.exec(0, "ls", "/run") == "systemd\n"
    assert "active" in run.exec(0, "systemctl", "is-active", "pulse")


def _boot_id(run, number):
    """Differs from boot to boot; "" while the host is down."""
    try:
        pid = run.client.call("enter", unit=f"controller/{number}")["pid"]
    except ClientError:
        return ""
    return str(pid)


def test_status_shows_whether_an_application_is_exposed(run, tmp_path):
    terminal = Terminal(run.client, tmp_path)

    for command, exposed in (("expose", True), ("unexpose", False)):
        terminal.type(f"juju {command} controller")
        assert run.client.status()["applications"]["controller"]["exposed"] is exposed
