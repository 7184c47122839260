"""The order and environment of hooks, and the rollback of a failed hook's writes.

The tests marked `long` repeat on real hosts what tests/unit/localjuju checks without them.
"""

import contextlib
import os
import signal

import pytest

from clusters import pulse_run
from localjuju.client import ClientError


@pytest.fixture
def run(tmp_path):
    with pulse_run.pulse_run(tmp_path) as run:
        yield run


def _host_pid(run, number, inner):
    """A pid inside a unit, as this machine numbers it."""
    spaces = pulse_run.namespaces_of(run.client).holders()
    for pid in spaces:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # Another process may have ended since.
            with open(f"/proc/{pid}/status") as status:
                line = next(words.split()[1:] for words in status if words.startswith("NSpid:"))
            with open(f"/proc/{pid}/cmdline", "rb") as cmdline:
                if len(line) == 3 and line[-1] == str(inner) and b"charm.py" in cmdline.read():
                    return pid
    raise AssertionError(f"no process {inner} on unit {number}")


def test_hook_order_from_deploy_to_removal(run):
    # One unit alone.
    run.deploy()
    assert run.hook_names(0) == ["install", "created", "leader-elected", "config-changed", "start", "changed"]
    first = run.hooks(0)[0]
    assert first["members"] is None, "a peer relation is not there before its -created"

    # A second one: both learn of each other, and the newcomer of what the leader wrote before.
    before = len(run.hook_names(0))
    run.add_unit()
    assert run.hook_names(0, before)[:2] == ["joined 1", "changed 1"]
    assert set(run.hook_names(0, before)[2:]) <= {"changed", "changed 1"}, "for its own write, and the newcomer's"
    newcomer = run.hook_names(1)
    assert newcomer[:5] == ["install", "created", "leader-settings-changed", "config-changed", "start"]
    assert newcomer[5:8] == ["changed", "joined 0", "changed 0"], "the application's bag comes first"
    assert set(newcomer[8:]) <= {"changed", "changed 0"}
    first = run.hooks(1)[5]["environment"]
    assert (first["JUJU_REMOTE_UNIT"], first["JUJU_REMOTE_APP"]) == ("", "controller")
    assert run.bags(1)["app"]["members"] == '["controller/0", "controller/1"]'

    # The leader leaves in order: its peer is told at once, and no event follows when it is gone.
    after_0, after_1 = len(run.hook_names(0)), len(run.hook_names(1))
    hold = run.disk(0) / "var/lib/pulse/hold"
    hold.write_text("remove")
    run.client.call("remove-unit", units=["controller/0"])
    run.wait_held(0)
    pulse_run.until(lambda: "departed 0" in run.hook_names(1, after_1), 20, "the peer to be told")
    leaving = run.hook_names(0, after_0)
    goodbye = run.hooks(0)[after_0:]
    hold.unlink()
    assert leaving == ["departed 1", "stop", "remove"]
    assert goodbye[0]["departing"] == "controller/0"
    assert goodbye[0]["planned"] == 1, "goal-state shows the leaver as dying"
    assert goodbye[0]["leader"] is True, "it keeps its lease until it is gone"
    run.client.wait(lambda s: "controller/0" not in s["applications"]["controller"]["units"], 30, "unit 0 to be gone")
    assert not run.disk(0).exists()
    run.client.wait(lambda s: run.leader() == "controller/1", 30, "the other to lead")
    run.settle()
    told = run.hook_names(1, after_1)
    assert [t for t in told if t != "changed"] == ["departed 0", "leader-elected"]
    departed = next(h for h in run.hooks(1)[after_1:] if h["hook"].endswith("departed"))
    assert (departed["departing"], departed["members"]) == ("controller/0", [])

    # Down to none and up again: a number never comes back.
    run.client.call("remove-unit", units=["controller/1"])
    run.client.wait(lambda s: not s["applications"]["controller"]["units"], 30, "no unit to be left")
    run.add_unit()
    assert list(run.client.units("controller")) == ["controller/2"]
    assert run.leader() == "controller/2"
    assert run.hook_names(2) == ["install", "created", "leader-elected", "config-changed", "start", "changed"]


def test_forced_removal_gives_a_running_unit_its_hooks_for_a_limited_time(run):
    run.deploy(units=2)
    run.client.call("pause", unit="controller/1")
    run.client.call("resume", unit="controller/1")
    run.hold(1, "remove")

    run.client.call("remove-unit", units=["controller/1"], force=True)
    run.wait_held(1)
    assert run.hook_names(1)[-3:] == ["departed 0", "stop", "remove"]
    assert run.client.units("controller")["controller/1"]["juju-status"]["life"] == "dying"
    run.let_go(1)
    run.client.wait(lambda _: len(run.client.units("controller")) == 1, 20, "the removal, long before its deadline")

    # The operator forces out a unit whose normal removal hangs.
    run.hold(0, "stop")
    run.client.call("remove-unit", units=["controller/0"])
    run.wait_held(0)
    run.client.call("model-config", changes={"forced-hooks": "0.5"})
    run.client.call("remove-unit", units=["controller/0"], force=True)
    run.client.wait(lambda _: not run.client.units("controller"), 20, "the removal in the middle of the hook")
    assert not run.disk(0).exists()
    assert "--force" in str(run.client.call("debug-log", unit="controller/0", level="WARNING"))

    # The deadline doesn't apply to a new unit with the same name.
    run.client.call("remove-application", app="controller")
    run.client.wait(lambda status: not status["applications"], 20, "the application's removal")
    run.deploy()
    assert list(run.client.units("controller")) == ["controller/0"]


@pytest.mark.long
def test_forced_removal_kills_a_paused_host_without_hooks(run):
    run.deploy(units=2)
    leader = int(run.leader().partition("/")[2])
    other = 1 - leader
    run.hold(leader, "update-status")
    run.client.call("update-status", unit=f"controller/{leader}")
    run.wait_held(leader)  # Even in the middle of a hook.
    since = len(run.hook_names(other))

    run.client.call("pause", unit=f"controller/{leader}")
    run.client.call("model-config", changes={"forced-removal": "4"})
    run.client.call("remove-unit", units=[f"controller/{leader}"], force=True)

    assert run.client.units("controller")[f"controller/{leader}"]["juju-status"]["life"] == "dying"
    assert not run.disk(leader).exists()
    run.client.wait(lambda s: run.leader() == f"controller/{other}", 10, "the lease of the dead leader to run out")
    run.settle()
    assert list(run.client.units("controller")) == [f"controller/{other}"]
    assert run.hook_names(other, since) == [f"departed {leader}", "leader-elected", "changed"], (
        "the last for its own write"
    )
    assert run.hooks(other)[since]["departing"] == f"controller/{leader}"

    run.client.call("remove-unit", units=[f"controller/{other}"], force=True, no_wait=True)
    assert run.client.units("controller") == {}


@pytest.mark.long
def test_hook_has_no_time_limit_unless_one_is_set(run):
    run.deploy()
    assert not run.client.call("model-config")["hook-timeout"]

    # A command from `juju exec` has its own limit, so it cannot block the unit's hooks forever.
    run.client.call("exec", unit="controller/0", command="sleep 600", wait_seconds=0.5)
    run.client.wait_settled(20)

    run.client.call("model-config", changes={"hook-timeout": "1"})
    run.hold(0, "update-status")
    run.client.call("update-status", unit="controller/0")
    run.client.wait(lambda _: run.workload(0)[0] == "error", 20, "the held hook to be killed")


def test_resolve_retries_the_hook_and_no_retry_skips_it(run):
    run.client.call("model-config", changes={"retry-most": "1000"})
    run.client.call("deploy", path=str(pulse_run.CHARM), name="controller", config={"fail-hook": "start"})
    run.client.wait(lambda s: run.workload(0)[0] == "error", 30, "start to fail")
    with pytest.raises(ClientError, match="not found"):
        run.client.call("resolve", unit="controller/9")

    tries = run.hook_names(0).count("start")
    run.client.call("resolve", unit="controller/0")
    pulse_run.until(lambda: run.hook_names(0).count("start") > tries, 30, "another start")
    run.client.wait(lambda s: run.workload(0)[0] == "error", 30, "it to fail again")
    pulse_run.until(lambda: not _resolve(run, retry=False), 10, "the hook to be given up")
    run.settle()

    assert run.workload(0)[0] == "active"
    with pytest.raises(ClientError, match="not in error"):
        run.client.call("resolve", unit="controller/0")


def _resolve(run, *, retry):
    """Whether it was refused: the unit may be in the middle of a try just now."""
    try:
        run.client.call("resolve", unit="controller/0", retry=retry)
    except ClientError:
        return True
    return False


@pytest.mark.long
def test_killed_hook_fails_and_is_retried(run):
    run.deploy(units=2)
    follower = 1 - int(run.leader().partition("/")[2])
    run.hold(follower, "config-changed")
    run.client.call("config", app="controller", changes={"greeting": "killed"})
    pid = run.wait_held(follower)
    assert run.bags(follower)["unit"]["greeting"] == "hello"

    os.kill(_host_pid(run, follower, pid), signal.SIGKILL)
    run.client.wait(lambda s: run.workload(follower)[0] == "error", 10, "the killed hook to show as failed")
    assert run.bags(follower)["unit"]["greeting"] == "hello"
    run.let_go(follower)

    run.settle()
    assert run.hook_names(follower).count("config-changed") >= 3, "at deploy, killed, again"
    assert run.bags(follower)["unit"]["greeting"] == "killed"


@pytest.mark.long
def test_writes_of_a_leader_killed_in_a_hook_are_discarded(run):
    run.deploy(units=3)
    leader = int(run.leader().partition("/")[2])
    rest = [n for n in range(3) if n != leader]
    run.client.call("remove-unit", units=[f"controller/{rest[0]}"])
    run.hold(leader, "db-cluster-relation-departed")
    run.wait_held(leader)
    before = run.bags(rest[1])["app"]

    run.client.call("remove-unit", units=[f"controller/{leader}"], force=True, no_wait=True)
    run.client.wait(lambda s: run.leader() == f"controller/{rest[1]}", 30, "the last one to lead")
    run.settle()

    assert before["members"] == '["controller/0", "controller/1", "controller/2"]'
    assert run.bags(rest[1])["app"]["members"] == f'["controller/{rest[1]}"]'


@pytest.mark.long
def test_model_is_not_settled_until_a_new_leader_is_elected(run):
    run.client.call("model-config", changes={"leadership-lease": "4"})
    run.deploy(units=2)
    leader = int(run.leader().partition("/")[2])

    run.client.call("remove-unit", units=[f"controller/{leader}"], force=True, no_wait=True)
    waits_for = run.client.call("busy")["controller"]
    before = run.bags(1 - leader)["app"]["members"]
    run.add_unit()

    assert before == '["controller/0", "controller/1"]'
    assert f"controller/{leader}" in waits_for
    assert run.leader() == f"controller/{1 - leader}"
    assert run.bags(2)["app"]["members"] == f'["controller/{1 - leader}", "controller/2"]'


@pytest.mark.long
def test_databag_changes_merge_into_one_relation_changed(run):
    run.deploy(units=2)
    leader = int(run.leader().partition("/")[2])
    follower = 1 - leader
    run.hold(leader, "update-status")
    run.client.call("update-status", unit=f"controller/{leader}")
    run.wait_held(leader)  # While the leader is busy, the follower's bag changes twice.
    since = len(run.hook_names(leader))
    for greeting in ("one", "two"):
        run.client.call("config", app="controller", changes={"greeting": greeting})
        run.client.wait(
            lambda s, g=greeting: run.bags(follower)["unit"]["greeting"] == g, 30, "the follower to write its bag"
        )

    run.let_go(leader)
    run.settle()

    assert run.hook_names(leader, since) == ["config-changed", f"changed {follower}"]


@pytest.mark.long
def test_hook_interrupted_by_a_power_cut_runs_first_after_boot(run):
    run.client.call("model-config", changes={"leadership-lease": "60"})  # Its leader is to stay leader.
    run.deploy()
    run.hold(0, "update-status")
    run.client.call("update-status", unit="controller/0")
    run.wait_held(0)
    since = len(run.hook_names(0))

    run.client.call("restart-all")
    run.wait_held(0)
    run.let_go(0)
    pulse_run.until(lambda: len(run.hook_names(0)) >= since + 2, 30, "the hooks after the boot")
    run.settle()

    assert run.hook_names(0, since) == ["update-status", "start"]


@pytest.mark.long
def test_update_status_runs_periodically_and_on_demand(tmp_path):
    with pulse_run.pulse_run(tmp_path, update_status_interval=1.0) as run:
        run.deploy()
        pulse_run.until(lambda: run.hook_names(0).count("update-status") >= 2, 30, "two update-status hooks")

        run.client.call("model-config", changes={"update-status-hook-interval": "3600"})
        run.settle()
        since = len(run.hook_names(0))
        run.client.call("update-status", unit="controller/0")
        pulse_run.until(lambda: run.hook_names(0, since) == ["update-status"], 30, "the one that was asked for")


@pytest.mark.long
def test_new_secret_revision_runs_secret_changed_on_readers(run):
    run.deploy(units=2)
    leader = int(run.leader().partition("/")[2])
    follower = 1 - leader

    def secret(number, **params):
        result = run.client.call("run", unit=f"controller/{number}", action="secret", params=params)
        return result[f"controller/{number}"]["results"]

    assert secret(leader, do="add")["id"].startswith("secret:")
    assert secret(follower, do="get")["value"] == "one"
    since = len(run.hook_names(follower))
    secret(leader, do="set", value="two")
    pulse_run.until(lambda: "secret-changed" in run.hook_names(follower, since), 30, "secret-changed")
    assert secret(follower, do="get")["value"] == "one", "the old revision is tracked until it is refreshed"
    assert secret(follower, do="refresh")["value"] == "two"
    assert secret(follower, do="get")["value"] == "two"
