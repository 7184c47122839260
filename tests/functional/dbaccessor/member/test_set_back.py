"""Controllers whose machines were rolled back to an old snapshot. All of them end up with the leader's rows."""

from __future__ import annotations

import asyncio
import contextlib
import re
import signal

import pytest

from clusters.loopback import Cluster
from clusters.offline import database, hactl, insert, lead, rows
from controller.unit import unix_http
from dbaccessor import errors
from dbaccessor.dqlite.raft import disk_log, log_comparison
from dbaccessor.modes import Mode
from dbaccessor.state import commit_record
from dbaccessor.state.store import Store
from system.typed_commands import block

pytestmark = pytest.mark.long


def whole(cluster: Cluster) -> bool:
    return cluster.serving(0, 1, 2) and all(cluster.role_counts(n) == (3, 0, 0) for n in range(3))


def reports_lost_writes(cluster: Cluster, n: int) -> bool:
    shown = cluster.status(n).get("cluster") or {}
    return shown.get("health") == "degraded" and any(p["code"] == "writes-rolled-back" for p in shown["problems"])


def is_healthy(cluster: Cluster, n: int) -> bool:
    return (cluster.status(n).get("cluster") or {}).get("health") == "healthy"


@pytest.mark.parametrize("returns", ["the leader", "a follower"])
def test_returning_member_takes_the_rows_of_two_rolled_back_members(cluster: Cluster, returns: str):
    cluster.form(3)
    insert(cluster, range(3), [1])
    leader = cluster.leader(0)
    last = leader if returns == "the leader" else next(n for n in range(3) if n != leader)
    others = [n for n in range(3) if n != last]
    cluster.kill(0, 1, 2)
    for n in others:
        cluster.snapshot(n)
    cluster.start(0, 1, 2)
    cluster.wait(lambda: whole(cluster), "all serve again")
    insert(cluster, range(3), range(10, 20))
    cluster.kill(0, 1, 2)
    for n in others:
        cluster.set_back(n)
    cluster.start(*others)
    cluster.wait(lambda: cluster.serving(*others), "the two continue")
    insert(cluster, others, [2, 3, 4])

    cluster.start(last)

    cluster.wait(lambda: whole(cluster), "it has its vote again")
    cluster.kill(next(n for n in others if n == cluster.leader(last)))
    assert rows(cluster, [n for n in range(3) if cluster.alive(n)]) == [1, 2, 3, 4]
    # What only this member had can still become the data of all.
    (kept,) = (cluster.state_dir(last) / "aside").iterdir()
    assert cluster.terminate(last) == 0
    command = block("recover", "Roll back a disk").replace("OLD", f"DIR/aside/{kept.name}")
    done = hactl(*command.replace("DIR", str(cluster.state_dir(last))).split()[1:])
    assert done.returncode == 0, done.stdout + done.stderr
    cluster.start(*(n for n in range(3) if not cluster.alive(n)))
    cluster.wait(lambda: whole(cluster) and cluster.epoch(0) == 2, "the others have joined it")
    assert rows(cluster, range(3)) == [1, *range(10, 20)]
    cluster.wait(lambda: all(is_healthy(cluster, n) for n in range(3)), "the recovery has ended the loss")


@pytest.mark.parametrize("frozen", ["the leader", "a follower"])
def test_frozen_member_takes_the_rows_of_two_rolled_back_members(cluster: Cluster, frozen: str):
    """The two elect a leader in a term that the third one knows already. Raft alone would mix the logs."""
    cluster.form(3)
    insert(cluster, range(3), [1])
    cluster.kill(0, 1, 2)
    for n in range(3):
        cluster.snapshot(n)
    cluster.start(0, 1, 2)
    cluster.wait(lambda: whole(cluster), "all serve again")
    leader = cluster.leader(0)
    third = leader if frozen == "the leader" else next(n for n in range(3) if n != leader)
    others = [n for n in range(3) if n != third]
    insert(cluster, range(3), range(100, 200))
    cluster.freeze(third)
    cluster.kill(*others)
    for n in others:
        cluster.set_back(n)
    cluster.start(*others)
    cluster.wait(lambda: cluster.serving(*others), "the two continue")
    insert(cluster, others, range(2, 20))

    cluster.signal(third, signal.SIGCONT)

    cluster.wait(lambda: list(cluster.state_dir(third).glob("aside/*")), "it has put its log aside")
    cluster.wait(lambda: whole(cluster), "it has its vote again")
    assert reports_lost_writes(cluster, third)
    for n in range(3):
        asyncio.run(lead(cluster, n))
        assert rows(cluster, range(3)) == list(range(1, 20)), f"controller {n} leads"


def recorded_index(cluster: Cluster, n: int) -> int:
    return commit_record.read(cluster.state_dir(n), Store(cluster.state_dir(n)).identity()).index


def commit_after_snapshots(cluster: Cluster) -> None:
    """Form a cluster with the rows 1 and 2. The snapshots of controllers 0 and 1 have only row 1."""
    cluster.form(3)
    insert(cluster, range(3), [1])
    for n in (0, 1):
        cluster.snapshot(n)
    cluster.wait(lambda: whole(cluster), "all serve again")
    insert(cluster, range(3), [2])
    log = cluster.state_dir(2) / "dqlite"
    cluster.wait(lambda: recorded_index(cluster, 2) == disk_log.last_entry_on_disk(log).index, "the commit is recorded")


def lose_a_commit(cluster: Cluster) -> None:
    """Stop all three controllers, and roll 0 and 1 back so that only controller 2 has row 2."""
    commit_after_snapshots(cluster)
    cluster.kill(0, 1, 2)
    for n in (0, 1):
        cluster.set_back(n)


@pytest.mark.parametrize("starts", ["after the election", "before the election"])
def test_single_commit_that_two_rolled_back_members_lack_is_put_aside(cluster: Cluster, starts: str):
    lose_a_commit(cluster)
    if starts == "before the election":  # Its node is then running, and has had no leader to compare its log with.
        (cluster.root / "2.log").unlink()
        cluster.start(2)
        cluster.wait(lambda: re.search(r"node \S+ is running", (cluster.root / "2.log").read_text()), "its node runs")
        cluster.freeze(2)
    cluster.start(0, 1)
    cluster.wait(lambda: cluster.serving(0, 1), "the two continue")

    if starts == "before the election":
        cluster.signal(2, signal.SIGCONT)
    else:
        cluster.start(2)

    cluster.wait(lambda: whole(cluster), "it has its vote again")
    assert rows(cluster, range(3)) == [1]
    assert reports_lost_writes(cluster, 2)
    (kept,) = (cluster.state_dir(2) / "aside").iterdir()
    cluster.kill(0, 1, 2)
    command = block("recover", "Roll back a disk").replace("OLD", f"DIR/aside/{kept.name}")
    done = hactl(*command.replace("DIR", str(cluster.state_dir(2))).split()[1:])
    assert done.returncode == 0, done.stdout + done.stderr
    cluster.start(2)
    assert rows(cluster, [2]) == [1, 2]


def test_cluster_is_degraded_until_the_lost_writes_are_moved_away(cluster: Cluster):
    lose_a_commit(cluster)
    cluster.start(0, 1)
    cluster.wait(lambda: cluster.serving(0, 1), "the two continue")
    cluster.start(2)
    cluster.wait(lambda: whole(cluster), "it has its vote again")
    cluster.kill(2)

    cluster.start(2)

    cluster.wait(lambda: all(reports_lost_writes(cluster, n) for n in range(3)), "all still report the loss")
    (kept,) = (cluster.state_dir(2) / "aside").iterdir()
    assert str(kept) in cluster.status(2)["cluster"]["advice"]
    metrics = unix_http.request(cluster.state_dir(2) / "control.socket", "GET", "/metrics")[1]
    assert b"ha_controller_db_data_lost 1.0" in metrics
    kept.rename(cluster.root / "kept")
    cluster.wait(lambda: all(is_healthy(cluster, n) for n in range(3)), "the loss is accepted")


def compact(cluster: Cluster, numbers: list[int], index: int) -> None:
    """Write until these controllers have the entry with this index only in a snapshot."""

    async def write() -> None:
        with contextlib.closing(database(cluster, numbers)) as db:
            await db.execute("CREATE TABLE filler (id INTEGER PRIMARY KEY, body)")
            for _ in range(3000):
                await db.execute("REPLACE INTO filler VALUES (1, randomblob(200000))")
                if not any(log_comparison.find(cluster.state_dir(n) / "dqlite", index) for n in numbers):
                    return
        pytest.fail("the logs were never compacted")

    asyncio.run(write())


@pytest.mark.parametrize("absence", ["stopped", "frozen"])
@pytest.mark.parametrize("is_rolled_back", [True, False], ids=["rollback", "power cut"])
def test_late_member_puts_its_data_aside_only_after_a_rollback(cluster: Cluster, is_rolled_back: bool, absence: str):
    commit_after_snapshots(cluster)
    index = recorded_index(cluster, 2)
    if absence == "frozen":
        cluster.freeze(2)
    else:
        cluster.kill(2)
    cluster.kill(0, 1)
    for n in (0, 1) if is_rolled_back else ():
        cluster.set_back(n)
    cluster.start(0, 1)
    cluster.wait(lambda: cluster.serving(0, 1), "the two continue")
    compact(cluster, [0, 1], index + 100)

    if absence == "frozen":
        cluster.signal(2, signal.SIGCONT)
    else:
        cluster.start(2)

    check = reports_lost_writes if is_rolled_back else is_healthy
    cluster.wait(lambda: whole(cluster) and all(check(cluster, n) for n in range(3)), "it has its vote again")
    assert (cluster.state_dir(2) / "aside").exists() is is_rolled_back
    assert rows(cluster, range(3)) == ([1] if is_rolled_back else [1, 2])


@pytest.mark.parametrize("has_uncommitted_entry", [False, True])
def test_power_cut_under_load_puts_nothing_aside(cluster: Cluster, has_uncommitted_entry: bool):
    cluster.form(3)
    insert(cluster, range(3), [0])
    leader = cluster.leader(0)
    followers = [n for n in range(3) if n != leader]
    acknowledged = [0]

    async def write() -> None:
        with contextlib.closing(database(cluster, range(3))) as db, contextlib.suppress(errors.DbAccessorError):
            for value in range(1, 1_000_000):
                await db.execute("INSERT INTO t VALUES (?)", (value,), deadline_seconds=3)
                acknowledged.append(value)

    def cut_power() -> None:
        before = recorded_index(cluster, leader)
        cluster.wait(lambda: recorded_index(cluster, leader) > before + 20, "rows are being written")
        if has_uncommitted_entry:
            for n in followers:
                cluster.freeze(n)
            logs = [cluster.state_dir(n) / "dqlite" for n in (leader, *followers)]

            def is_leader_ahead() -> bool:
                own, *others = (disk_log.last_entry_on_disk(log).index for log in logs)
                return recorded_index(cluster, leader) + 1 >= own > max(others)

            with contextlib.suppress(AssertionError):  # A follower may have been frozen just after storing the entry.
                cluster.wait(is_leader_ahead, "only the leader has the last entry", 2)
        cluster.kill(0, 1, 2)

    async def story() -> None:
        await asyncio.gather(write(), asyncio.to_thread(cut_power))

    asyncio.run(story())
    identities = [Store(cluster.state_dir(n)).identity() for n in range(3)]
    cluster.start(*followers)
    cluster.wait(lambda: cluster.serving(*followers), "the followers continue")

    cluster.start(leader)

    cluster.wait(lambda: whole(cluster), "all serve again")
    assert [Store(cluster.state_dir(n)).identity() for n in range(3)] == identities
    assert not list(cluster.root.glob("*/aside"))
    assert set(acknowledged) <= set(rows(cluster, range(3)))


def test_first_member_rolled_back_to_single_member_state_rejoins(cluster: Cluster):
    cluster.form(1)
    cluster.snapshot(0)
    cluster.configure(range(3))
    cluster.start(1, 2)
    cluster.wait(lambda: whole(cluster), "the cluster has grown")
    cluster.kill(0)
    insert(cluster, [1, 2], [1, 2, 3])
    cluster.set_back(0)
    cluster.configure(range(3))

    cluster.start(0)

    cluster.wait(lambda: whole(cluster), "it has its vote again")
    assert "its log lists no other voter" in (cluster.root / "0.log").read_text(), "the founder must never lead alone"
    assert rows(cluster, range(3)) == [1, 2, 3]
    cluster.wait(lambda: is_healthy(cluster, 0), "the data that it has put aside is harmless")


def test_status_names_members_running_on_replaced_disks_and_its_remedy_works(tmp_path):
    with Cluster(tmp_path, mode=Mode.IN_PROCESS) as cluster:
        cluster.form(3)
        for n in (1, 2):
            cluster.terminate(n)
            cluster.state_dir(n).rename(tmp_path / f"old-{n}")
            cluster.configure(range(3))
            cluster.start(n)
            cluster.settled(3)
        insert(cluster, range(3), [1, 2])
        cluster.kill(1, 2)
        for n in (1, 2):
            cluster.state_dir(n).rename(tmp_path / f"new-{n}")
            (tmp_path / f"old-{n}").rename(cluster.state_dir(n))
        cluster.start(1, 2)

        def is_named(n: int) -> bool:
            shown = cluster.status(n).get("cluster") or {}
            return "data on controllers 1, 2" in shown.get("problem", "") and "on controller 0" in shown["advice"]

        cluster.wait(lambda: all(map(is_named, range(3))), "every status names them")
        cluster.kill(1, 2)
        cluster.wait(lambda: cluster.request(0, "POST", "/rebuild", 30, {"force": True})[1]["done"], "the rebuild")
        cluster.start(1, 2)
        cluster.wait(lambda: whole(cluster), "they have rejoined")
        assert rows(cluster, range(3)) == [1, 2]
