"""SIGKILL at every durable step of a multi-step change: the next start ends in a healthy state."""

from __future__ import annotations

import json
from pathlib import Path

import msgspec
import pytest

from clusters.loopback import Cluster
from controller.unit import unix_http
from dbaccessor.dqlite.workarounds import data_copy
from dbaccessor.state.identity import Epoch, Journal
from dbaccessor.state.store import Store
from injection.stepwise import at_steps, enumerate_steps


def crashes(cluster: Cluster, n: int) -> bool:
    """Wait until controller n killed itself (True) or serves (False)."""
    cluster.wait(lambda: not cluster.alive(n) or cluster.serving(n), "it crashed, or came through", 60)
    return not cluster.alive(n)


def bootstrap_and_be_killed(cluster: Cluster, step: int) -> bool:
    cluster.configure([0])
    cluster.start(0, crash=("journal.json", step))
    if not crashes(cluster, 0):
        return False
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), f"it serves after a kill at step {step}", 60)
    assert list(cluster.roles(0).values()) == ["voter"]
    assert not (cluster.state_dir(0) / "journal.json").exists()
    return True


def test_bootstrap_killed_at_even_steps_creates_one_cluster_on_restart(tmp_path: Path):
    assert at_steps(tmp_path, bootstrap_and_be_killed, (2, 4, 6)) == [True] * 3


@pytest.mark.long
def test_bootstrap_killed_at_any_step_creates_one_cluster_on_restart(tmp_path: Path):
    assert enumerate_steps(tmp_path, bootstrap_and_be_killed) > 6, "the steps of a bootstrap were counted"


@pytest.mark.long
@pytest.mark.parametrize("min_bytes", [data_copy.MIN_BYTES, 1], ids=["empty", "with a copy of the data"])
def test_a_join_killed_at_any_step_ends_as_one_member_at_the_next_start(tmp_path: Path, min_bytes: int):
    def run(cluster: Cluster, step: int) -> bool:
        cluster.constants["dbaccessor.dqlite.workarounds.data_copy.MIN_BYTES"] = min_bytes
        cluster.form(1)
        cluster.configure([0, 1])
        cluster.start(1, crash=("identity", step))
        if not crashes(cluster, 1):
            return False
        cluster.start(1)
        cluster.wait(
            lambda: cluster.serving(1) and cluster.role_counts(0) == (2, 0, 0), f"a member, killed at step {step}", 60
        )
        assert sorted(cluster.roles(0)) == [0, 1]
        return True

    assert enumerate_steps(tmp_path, run) > 4, "the steps of a join were counted"


def become_single_member_and_be_killed(cluster: Cluster, step: int) -> bool:
    cluster.form(2)
    cluster.kill(0, 1)
    cluster.configure([0], departed=["1"])
    cluster.start(0, crash=("journal.json", step))
    if not crashes(cluster, 0):
        return False
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), f"it serves after a kill at step {step}", 60)
    assert list(cluster.roles(0)) == [0]
    epoch = cluster.status(0)["cluster"]["epoch"]
    assert epoch["number"] == 2
    assert json.loads((cluster.state_dir(0) / "identity.json").read_text())["epoch"] == epoch
    assert not (cluster.state_dir(0) / "journal.json").exists()
    return True


@pytest.mark.long
def test_reconfiguration_killed_at_any_step_ends_alone_in_one_new_epoch(tmp_path: Path):
    assert enumerate_steps(tmp_path, become_single_member_and_be_killed) > 4, "the steps of going on alone were counted"


def test_reconfiguration_refused_by_libdqlite_is_reported_and_retried(
    cluster: Cluster,
):
    """The process is killed after the point of no return, and its log is unreadable for a while."""
    cluster.constants["dbaccessor.member.executor._NEW_PROCESS_SECONDS"] = 1.0
    cluster.form(1)
    cluster.kill(0)
    store = Store(cluster.state_dir(0))
    before = store.identity()
    assert before is not None
    store.save_journal(Journal(operation="reconfigure", dqlite_id=before.dqlite_id, epoch=Epoch(2, "bb")))
    store.save_identity(msgspec.structs.replace(before, epoch=Epoch(2, "bb")))
    segment = min(store.data_dir.glob("open-*"))
    whole = segment.read_bytes()
    segment.write_bytes(b"\xff" * 8 + whole[8:])

    cluster.start(0)

    sentence = f"{segment.name} does not have a valid segment header"
    cluster.wait(
        lambda: any(sentence in w["reason"] for w in cluster.status(0).get("waits", [])), "it says what is refused"
    )
    cluster.wait(lambda: not cluster.alive(0), "it ends, as only a new process can go on", 30)
    assert store.journal() is not None
    segment.write_bytes(whole)
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    assert cluster.epoch(0) == 2
    assert store.journal() is None


@pytest.mark.long
def test_leave_killed_at_any_step_can_be_repeated_after_restart(tmp_path: Path):
    def run(cluster: Cluster, step: int) -> bool:
        cluster.form(2)
        assert cluster.terminate(1) == 0
        # It is a member already: the next time its identity is written is when it has left.
        cluster.start(1, crash=("identity.json", step))
        cluster.wait(lambda: cluster.serving(0, 1) and cluster.role_counts(0) == (2, 0, 0), "it is back", 60)
        cluster.wait(lambda: leaves(cluster, 1) or not cluster.alive(1), "it left, or crashed", 60)
        if cluster.alive(1):
            return False
        cluster.start(1)
        cluster.wait(lambda: leaves(cluster, 1), f"its goodbye is heard, killed at step {step}", 60)
        assert cluster.terminate(1) == 0
        cluster.configure([0], departed=["1"])
        cluster.wait(lambda: cluster.serving(0) and cluster.roles(0) == {0: "voter"}, "one voter", 60)
        return True

    assert enumerate_steps(tmp_path, run) > 2, "the steps of a leave were counted"


def leaves(cluster: Cluster, n: int) -> bool:
    """Ask controller n to leave. Return False if that failed or the controller is not running."""
    try:
        _, answer = cluster.request(n, "POST", "/leave", timeout_seconds=40)
    except (unix_http.NoSocket, unix_http.SocketTimeout, OSError, ValueError):
        return False
    return bool(answer.get("left"))
