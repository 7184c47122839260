"""State directories that were copied while their controllers were stopped. The cluster continues with every row."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import msgspec
import pytest

from clusters.loopback import Cluster
from clusters.offline import hactl, insert, rows
from dbaccessor.modes import Mode
from dbaccessor.state.store import Store
from samples.raft_logs import zeroed


def copy(source: Path, target: Path) -> None:
    """Replace `target` with a copy, like the one that `cp -a` or `rsync -a` makes."""
    if target.exists():
        target.rename(target.with_name(f"{target.name}.before"))
    subprocess.run(["cp", "-a", source, target], check=True)


def move(cluster: Cluster, *numbers: int) -> None:
    """Move these state directories to another place on the disk."""
    for n in numbers:
        copy(cluster.state_dir(n), cluster.root / "moved")
        shutil.rmtree(cluster.state_dir(n))
        (cluster.root / "moved").rename(cluster.state_dir(n))


def wait_reason(cluster: Cluster, n: int) -> str:
    return " ".join(f"{w['reason']}: {w['remedy']}" for w in cluster.status(n).get("waits", []) if w["for"] == "data")


@pytest.mark.long
@pytest.mark.parametrize("moved", [(0, 1, 2), (1,), (0, 1)])
def test_stopped_members_whose_directories_were_moved_continue_with_every_row(cluster, moved):
    """Member 2 was down before the others: alone, or with an older copy, it would lose the last rows."""
    cluster.form(3)
    insert(cluster, range(3), range(5))
    cluster.kill(2)
    insert(cluster, range(2), range(5, 10))
    cluster.kill(0, 1)
    move(cluster, *moved)

    cluster.start(0, 1, 2)

    cluster.wait(lambda: cluster.serving(0, 1, 2) and cluster.role_counts(0) == (3, 0, 0), "all serve again")
    assert rows(cluster, range(3)) == list(range(10))


@pytest.mark.long
def test_members_that_were_moved_before_they_had_recorded_each_other_stay_one_cluster(tmp_path):
    with Cluster(tmp_path, mode=Mode.IN_PROCESS) as cluster:
        cluster.form(3)
        insert(cluster, range(3), range(5))
        cluster.kill(0, 1, 2)
        stores = [Store(cluster.state_dir(n)) for n in range(3)]
        cluster_id = stores[0].identity().epoch.cluster_id
        for n, store in enumerate(stores):
            recorded = store.recorded_members()
            local = tuple(known for known in recorded.known if known.controller_id == str(n))
            store.save_members(msgspec.structs.replace(recorded, known=local))
        move(cluster, 0, 1, 2)

        cluster.start(0, 1, 2)

        cluster.wait(lambda: cluster.serving(0, 1, 2) and cluster.role_counts(0) == (3, 0, 0), "all serve again")
        assert {store.identity().epoch.cluster_id for store in stores} == {cluster_id}
        assert rows(cluster, range(3)) == list(range(5))


def test_a_lone_controller_whose_directory_was_moved_continues_with_every_row(cluster):
    cluster.form(1)
    insert(cluster, [0], range(5))
    cluster.kill(0)
    move(cluster, 0)

    cluster.start(0)

    cluster.wait(lambda: cluster.serving(0), "it continues with its copy")
    assert rows(cluster, [0]) == list(range(5))


@pytest.mark.long
def test_members_with_old_and_newest_log_continue_without_the_copy(cluster):
    cluster.form(3)
    insert(cluster, range(3), range(5))
    cluster.kill(0)
    insert(cluster, (1, 2), range(5, 10))
    copied = next(n for n in (1, 2) if n != cluster.leader(1))
    cluster.kill(1, 2)
    move(cluster, copied)

    cluster.start(0, 1, 2)

    cluster.wait(lambda: cluster.serving(0, 1, 2) and cluster.role_counts(0) == (3, 0, 0), "all serve again")
    assert rows(cluster, range(3)) == list(range(10))


@pytest.mark.long
def test_old_copy_does_not_supersede_the_cluster_grown_from_it(cluster):
    cluster.form(1)
    insert(cluster, [0], [1])
    assert cluster.terminate(0) == 0
    move(cluster, 0)
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it continues with its copy")
    assert cluster.terminate(0) == 0
    copy(cluster.state_dir(0), cluster.root / "backup")
    cluster.start(0)
    cluster.configure(range(3))
    cluster.start(1, 2)
    cluster.wait(lambda: cluster.role_counts(0) == (3, 0, 0), "the cluster has grown")
    insert(cluster, range(3), [2])
    cluster.kill(0)
    copy(cluster.root / "backup", cluster.state_dir(0))

    cluster.start(0)

    cluster.wait(lambda: "does not list controllers 1, 2" in wait_reason(cluster, 0), "its configuration is old too")
    cluster.configure(range(3))
    cluster.wait(lambda: cluster.serving(0, 1, 2) and cluster.role_counts(1) == (3, 0, 0), "it is a member again")
    assert rows(cluster, range(3)) == [1, 2]


@pytest.mark.long
def test_damaged_copy_names_the_command_that_keeps_its_rows(cluster):
    cluster.form(1)
    insert(cluster, [0], range(10))
    assert cluster.terminate(0) == 0
    move(cluster, 0)
    zeroed(cluster.state_dir(0) / "dqlite" / "metadata1")
    cluster.start(0)
    cluster.wait(lambda: "use hactl recover --salvage" in wait_reason(cluster, 0), "it says what to type")
    assert cluster.terminate(0) == 0

    done = hactl("recover", cluster.state_dir(0), "--salvage", "--apply")

    assert done.returncode == 0, done.stdout + done.stderr
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    assert rows(cluster, [0]) == list(range(10))


@pytest.mark.long
def test_copies_without_third_member_wait_for_hactl_recover(cluster):
    cluster.form(3)
    insert(cluster, range(3), range(10))
    cluster.kill(0, 1, 2)
    move(cluster, 0, 1)
    cluster.start(0, 1)
    for n in (0, 1):
        cluster.wait(lambda n=n: "no response from controller 2" in wait_reason(cluster, n), "it names the missing one")
        assert "hactl recover" in wait_reason(cluster, n)
    for n in (0, 1):
        assert cluster.terminate(n) == 0

    done = hactl("recover", cluster.state_dir(0), cluster.state_dir(1), "--apply")

    assert done.returncode == 0, done.stdout + done.stderr
    cluster.start(0, 1)
    cluster.wait(lambda: cluster.serving(0, 1), "both serve")
    assert rows(cluster, range(2)) == list(range(10))
