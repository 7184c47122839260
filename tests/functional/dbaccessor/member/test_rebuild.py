"""rebuild-cluster on real controllers: it is refused while there is a quorum, and the others rejoin afterwards."""

from __future__ import annotations

import contextlib
import fcntl
import signal
from collections.abc import Iterator

import pytest

from clusters.loopback import Cluster
from clusters.rows import read, write
from message_facts import has_facts


def rebuild(cluster: Cluster, n: int, *, force: bool = False) -> tuple[bool, str]:
    status, answer = cluster.request(n, "POST", "/rebuild", 30, {"force": force})
    assert status == 200, answer
    return answer["done"], answer["reason"]


@contextlib.contextmanager
def not_startable(cluster: Cluster, *numbers: int) -> Iterator[None]:
    """Lock their nodes' data, so that controllerd runs and responds on them without a node."""
    with contextlib.ExitStack() as held:
        for n in numbers:
            lock = held.enter_context((cluster.state_dir(n) / "dqlite" / "dqlite-lock").open("a"))
            fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def test_rebuild_is_refused_while_there_is_a_quorum(cluster: Cluster):
    cluster.form(3)

    for n in range(3):
        done, reason = rebuild(cluster, n, force=True)
        assert not done
        assert "the cluster has a quorum" in reason
    assert cluster.epoch(0) == 1

    # Nor by one that was paused, and comes back to it.
    cluster.signal(1, signal.SIGSTOP)
    cluster.signal(1, signal.SIGCONT)
    done, reason = rebuild(cluster, 1, force=True)
    assert not done, reason
    assert cluster.epoch(1) == 1


@pytest.mark.long
def test_rebuild_restores_quorum_of_five_and_survivors_rejoin(cluster: Cluster):
    cluster.form(5)
    for value in range(5):
        write(cluster, *range(5), value=value)
    voters = sorted(n for n, role in cluster.roles(0).items() if role == "voter")
    standbys = sorted(n for n, role in cluster.roles(0).items() if role == "stand-by")
    survivor, gone = voters[0], voters[1:]

    cluster.kill(*gone)
    cluster.wait(lambda: cluster.state(survivor) == "waiting", "no quorum")
    cluster.wait(
        lambda: "repeat with force" in rebuild(cluster, survivor)[1], "every living one has told its log's end"
    )
    done, reason = rebuild(cluster, standbys[0], force=True)
    assert not done
    assert "cannot rebuild the cluster" in reason

    done, reason = rebuild(cluster, survivor, force=True)

    assert done, reason
    write(cluster, survivor, value=5)
    cluster.wait(lambda: cluster.role_counts(survivor) == (3, 0, 0), "the living stand-bys join again", 40)
    assert all(list((cluster.state_dir(n) / "aside").glob("dqlite-*")) for n in standbys)
    assert cluster.epoch(survivor) == 2
    assert read(cluster, survivor, *standbys) == list(range(6))

    cluster.start(*gone)
    cluster.wait(lambda: cluster.role_counts(survivor) == (3, 2, 0), "those that were off come back as new members", 40)
    assert read(cluster, *range(5)) == list(range(6))


def test_rebuild_on_one_of_two_voters_needs_force(cluster: Cluster):
    cluster.form(2)
    write(cluster, 0, 1, value=0)
    cluster.kill(0)
    cluster.wait(lambda: cluster.state(1) == "waiting", "no quorum")
    cluster.wait(lambda: "may have continued alone" in rebuild(cluster, 1)[1], "it asks for the operator's word")

    done, reason = rebuild(cluster, 1, force=True)

    assert done, reason
    write(cluster, 1, value=1)
    assert read(cluster, 1) == [0, 1]
    cluster.start(0)
    cluster.wait(lambda: cluster.role_counts(1) == (2, 0, 0), "the other joins again under a new id", 30)
    assert read(cluster, 0, 1) == [0, 1]


@pytest.mark.long
def test_rebuild_is_refused_if_stopped_nodes_hold_newer_data(cluster: Cluster):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=1)
    cluster.kill(0)
    for value in (2, 3, 4):
        write(cluster, 1, 2, value=value)
    cluster.kill(1, 2)

    with not_startable(cluster, 1, 2):
        cluster.start(0, 1, 2)
        cluster.wait(lambda: cluster.state(0) == "waiting", "no quorum")
        cluster.wait(lambda: "has a newer log" in rebuild(cluster, 0)[1], "the others have told where their logs end")

        for force in (False, True):
            done, reason = rebuild(cluster, 0, force=force)
            assert not done
            assert has_facts(reason, "node is not running")
        cluster.kill(1, 2)
    assert cluster.epoch(0) == 1
    cluster.start(1, 2)
    cluster.wait(lambda: cluster.serving(0, 1, 2), "all serve once their nodes run", 40)
    assert read(cluster, 0, 1, 2) == [1, 2, 3, 4]


@pytest.mark.long
def test_stopped_node_without_newer_data_does_not_block_rebuild(cluster: Cluster):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=1)
    cluster.kill(1)
    cluster.wait(lambda: cluster.leader(0) in (0, 2), "another leader")
    write(cluster, 0, 2, value=2)
    cluster.kill(2)

    with not_startable(cluster, 1):
        cluster.start(1)
        cluster.wait(lambda: cluster.state(0) == "waiting", "no quorum")
        cluster.wait(
            lambda: rebuild(cluster, 0, force=True)[0], "it is done once the other has told where its log ends"
        )
        write(cluster, 0, value=3)
        cluster.wait(lambda: cluster.epoch(1) != 1, "it hears of the new epoch, and gives up its data")
    cluster.start(2)
    cluster.wait(lambda: cluster.role_counts(0) == (3, 0, 0), "both join again", 40)
    assert read(cluster, 0, 1, 2) == [1, 2, 3]
