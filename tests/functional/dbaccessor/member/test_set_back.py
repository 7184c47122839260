"""Controllers whose machines were rolled back to an old snapshot. All of them end up with the leader's rows."""

from __future__ import annotations

import asyncio
import signal

import pytest

from clusters.loopback import Cluster
from clusters.offline import hactl, insert, lead, rows
from dbaccessor.modes import Mode
from system.typed_commands import block

pytestmark = pytest.mark.long


def whole(cluster: Cluster) -> bool:
    return cluster.serving(0, 1, 2) and all(cluster.role_counts(n) == (3, 0, 0) for n in range(3))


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
    cluster.wait(lambda: cluster.serving(*others), "the two go on")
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
    cluster.wait(lambda: cluster.serving(*others), "the two go on")
    insert(cluster, others, range(2, 20))

    cluster.signal(third, signal.SIGCONT)

    cluster.wait(lambda: list(cluster.state_dir(third).glob("aside/*")), "it has put its log aside")
    cluster.wait(lambda: whole(cluster), "it has its vote again")
    for n in range(3):
        asyncio.run(lead(cluster, n))
        assert rows(cluster, range(3)) == list(range(1, 20)), f"controller {n} leads"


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
