"""After a quorum is permanently lost: which member continues alone, which waits, and which stays out."""

from __future__ import annotations

import contextlib
import json
import signal
import statistics
import time
from collections.abc import Iterable
from typing import Any

import pytest

from clusters.loopback import Cluster
from clusters.offline import hactl
from clusters.rows import read, write
from dbaccessor import errors, timing
from message_facts import has_facts
from system import crowding

# Addresses of clusters that run beside each other in one test.
BLOCKS = (91, 92, 93)
# The longest that the others may have been silent by a survivor's clock before it goes on alone.
HOLD_SECONDS = timing.for_latency(timing.LATENCY_DEFAULT_MS).hold_seconds


@pytest.mark.long
def test_last_survivor_continues_alone_and_old_members_stay_out(cluster):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=1)
    tag = cluster.status(0)["cluster"]["epoch"]["tag"]

    cluster.kill(1, 2)
    cluster.wait(lambda: cluster.state(0) == "waiting", "without quorum it waits, as both are still named")
    assert "no quorum" in cluster.status(0)["reason"]
    cluster.configure([0], departed=["1", "2"])
    took = cluster.wait(lambda: cluster.epoch(0) == 2 and cluster.serving(0), "it goes on alone")
    assert took < 10

    section = cluster.status(0)["cluster"]
    assert section["epoch"]["number"] == 2
    assert section["epoch"]["tag"] != tag
    assert sorted(section["dropped"]) == ["1", "2"]
    assert section["log-ended-at"] > 0
    write(cluster, 0, value=2)
    assert read(cluster, 0) == [1, 2]

    # They return with the old majority between them, and their own configuration has heard nothing.
    cluster.start(1, 2)
    for n in (1, 2):
        cluster.wait(lambda n=n: list((cluster.state_dir(n) / "aside").glob("dqlite-*")), "its data is put aside")
    cluster.wait(lambda: cluster.status(0)["cluster"]["dropped"] == [], "they met the new epoch")
    assert cluster.roles(0) == {0: "voter"}

    # Named again, they come back as fresh members.
    cluster.configure([0, 1, 2])
    cluster.wait(lambda: cluster.role_counts(0) == (3, 0, 0), "three voters again", 40)
    assert read(cluster, 0, 1, 2) == [1, 2]


@pytest.mark.long
def test_two_voters_of_a_superseded_epoch_form_no_quorum(cluster):
    """The third voter began epoch 2, reported it to its charm, and is gone. Its writes must not be ignored."""
    cluster.form(3)
    cluster.kill(0, 1, 2)
    cluster.configure(range(3), **{"db-epoch": 2})

    cluster.start(0, 1)

    for n in (0, 1):
        cluster.wait(lambda n=n: [w["for"] for w in cluster.status(n).get("waits", [])] == ["epoch"], "it waits")
        (wait,) = cluster.status(n)["waits"]
        assert has_facts(wait["reason"], "epoch 2", "elsewhere", "epoch 1")
        assert "hactl recover" in wait["remedy"]
        assert cluster.status(n)["cluster"]["leader"] in (None, "")

    cluster.configure(range(3), **{"db-epoch": 1})
    cluster.wait(lambda: cluster.serving(0, 1), "nothing else kept them from it")


def stays_out(cluster: Cluster, n: int, why: str) -> None:
    """Check that the survivor waits, gives the reason and names the tool, even after it had time to continue alone."""

    def says_so() -> bool:
        return any(w["for"] == "leader" and why in w["reason"] for w in cluster.status(n).get("waits", []))

    cluster.wait(says_so, f"it says: {why}", 30)
    time.sleep(1)  # The hold is over, and it decides four times a second.
    assert cluster.state(n) == "waiting"
    assert says_so()
    (wait,) = (w for w in cluster.status(n)["waits"] if w["for"] == "leader")
    assert "hactl recover" in json.dumps(wait)
    assert cluster.epoch(n) == 1


@pytest.mark.long
def test_surviving_spare_waits_and_names_hactl_recover(cluster):
    """A spare's log is empty: alone, it would serve an empty database."""
    cluster.form(7)  # Three voters, three stand-bys and a spare.
    write(cluster, *range(7), value=1)
    spares = []

    def has_informed_spare():
        # On a busy machine, any one status request may time out. A spare learns the roles later than the leader does.
        spares[:] = (n for n, role in cluster.roles(0).items() if role == "spare")
        return spares and (cluster.status(spares[0]).get("cluster") or {}).get("may-lose") == 1

    cluster.wait(has_informed_spare, "the spare knows what may be lost")
    (spare,) = spares
    gone = [n for n in range(7) if n != spare]

    cluster.kill(*gone)
    cluster.configure([spare], departed=[str(n) for n in gone])

    stays_out(cluster, spare, "so its log may be outdated or empty")


def told(cluster: Cluster, n: int, *, voters: int) -> dict[str, Any]:
    """Return what controller n reports to its charm once there are this many voters."""

    def state() -> dict[str, Any]:
        return cluster.request(n, "GET", "/db-state")[1]

    cluster.wait(lambda: len(state()["voters"]) == voters, f"the charm is told of {voters} voters")
    return state()


def advice(newest: dict[str, Any], voters: Iterable[int]) -> dict[str, Any]:
    """Return this state in the form used by a configuration, with different voters."""
    return {
        "db-voters": [str(n) for n in voters],
        "db-epoch": newest["epoch"]["number"],
        "db-last-term": newest["last-term"],
        "db-last-index": newest["last-index"],
    }


@pytest.mark.long
def test_survivor_with_log_newer_than_published_continues_alone(cluster):
    """The charm knows only the earlier voters. The survivor's log is newer than that report."""
    cluster.form(3)
    write(cluster, 0, 1, 2, value=0)
    before = told(cluster, 0, voters=3)
    for value in range(1, 4):
        write(cluster, 0, 1, 2, value=value)

    cluster.kill(1, 2)
    cluster.configure([0], departed=["1", "2"], **advice(before, [1, 2]))

    cluster.wait(lambda: cluster.epoch(0) == 2 and cluster.serving(0), "it goes on alone")
    assert read(cluster, 0) == [0, 1, 2, 3]


def test_survivor_with_outdated_log_waits_and_names_hactl_recover(cluster):
    """The survivor's log ends before the newest index that the members reported to the charm."""
    cluster.form(3)
    write(cluster, 0, 1, 2, value=0)
    leader = cluster.leader(0)
    behind, third = (n for n in range(3) if n != leader)
    known = told(cluster, leader, voters=3)["last-index"]
    cluster.kill(behind)  # Not frozen: what lies in its sockets would reach it yet.
    for value in range(1, 11):
        write(cluster, leader, third, value=value)
    newest = told(cluster, leader, voters=2)
    assert newest["last-index"] > known
    cluster.kill(leader, third)
    cluster.configure([behind], departed=[str(leader), str(third)], **advice(newest, [0, 1, 2]))
    cluster.start(behind)

    stays_out(
        cluster, behind, f"the newest known log ends at index {newest['last-index']} of term {newest['last-term']}"
    )
    assert "this node's log ends at" in cluster.status(behind)["reason"]


def insist(cluster: Cluster, n: int, value: int) -> None:
    """Retry until the write is confirmed. A leader that has just lost its followers leaves a write in doubt."""
    until = time.monotonic() + 20
    while True:
        try:
            return write(cluster, n, value=value)
        except errors.Indefinite:
            if time.monotonic() > until:
                raise


@pytest.mark.long
def test_survivor_of_two_kills_writes_within_five_seconds(tmp_path):
    """The median of three clusters counts. controller.conf changes at once, so the time includes the whole hold."""
    with contextlib.ExitStack() as stack:
        roots = [tmp_path / name for name in "abc"]
        made = [stack.enter_context(Cluster(root, block, tls=True)) for root, block in zip(roots, BLOCKS, strict=True)]
        for cluster in made:  # Side by side, which takes as long as one.
            cluster.configure([0])
            cluster.start(0)
        for cluster in made:
            cluster.wait(lambda cluster=cluster: cluster.serving(0), "the first one serves")
            cluster.configure(range(3))
            cluster.start(1, 2)
        for cluster in made:
            cluster.wait(lambda cluster=cluster: cluster.role_counts(0) == (3, 0, 0), "three voters", 60)

        took = []
        for survivor, cluster in enumerate(made):
            cluster.wait(lambda cluster=cluster: cluster.serving(0, 1, 2), "all serve")
            write(cluster, 0, 1, 2, value=0)
            gone = [n for n in range(3) if n != survivor]
            cluster.kill(*gone)
            began = time.monotonic()
            cluster.configure([survivor], departed=[str(n) for n in gone])
            insist(cluster, survivor, value=1)
            took.append(time.monotonic() - began)
            assert cluster.epoch(survivor) == 2
            assert read(cluster, survivor) == [0, 1]
            cluster.kill(survivor)

    print(f"writable after {', '.join(f'{seconds:.2f}' for seconds in sorted(took))} s")
    assert statistics.median(took) < HOLD_SECONDS + (5 - HOLD_SECONDS) * crowding.stretch()


@pytest.mark.long
def test_two_fresh_controllers_in_place_of_two_dead_ones_heal_the_cluster(cluster):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=1)

    cluster.kill(1, 2)
    cluster.configure([0, 3, 4], departed=["1", "2"])
    cluster.start(3, 4)

    healed = {0: "voter", 3: "voter", 4: "voter"}
    cluster.wait(lambda: cluster.roles(0) == healed, "the survivor and the two fresh ones are voters", 60)
    assert cluster.epoch(0) == 2
    assert read(cluster, 0, 3, 4) == [1]


@pytest.mark.long
def test_unjoined_new_controller_does_not_block_the_survivor(cluster):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=1)
    cluster.configure(range(4), told=[3])  # The leader's does not name it yet, and refuses it.
    cluster.start(3)
    cluster.wait(lambda: (cluster.state_dir(3) / "identity.json").exists(), "it begins to join")

    cluster.kill(1, 2)
    cluster.configure([0, 3], departed=["1", "2"])

    cluster.wait(lambda: cluster.roles(0) == {0: "voter", 3: "voter"}, "the survivor and the fresh one are voters", 60)
    assert cluster.epoch(0) == 2
    assert read(cluster, 0, 3) == [1]


@pytest.mark.long
@pytest.mark.parametrize("pauses", [1, pytest.param(5, marks=pytest.mark.long)])
def test_paused_survivor_does_not_count_pauses_as_peer_silence(cluster, pauses):
    cluster.form(3)
    cluster.signal(0, signal.SIGSTOP)
    cluster.wait(lambda: cluster.leader(1) in (1, 2), "the others go on")
    cluster.configure([0], departed=["1", "2"])  # A file that is wrong: the others live.
    time.sleep(HOLD_SECONDS + 0.2)
    cluster.signal(0, signal.SIGCONT)

    cluster.wait(lambda: cluster.leader(0) in (1, 2), "it follows the living quorum")
    assert cluster.epoch(0) == 1

    # It knows that file now, and has questions in flight when it is stopped.
    for _ in range(pauses):
        cluster.signal(0, signal.SIGSTOP)
        time.sleep(HOLD_SECONDS + 0.2)
        cluster.signal(0, signal.SIGCONT)
        time.sleep(0.3)
    cluster.wait(lambda: cluster.leader(1) is not None, "there is one leader")
    assert cluster.epoch(0) == 1


@pytest.mark.long
def test_outdated_majority_stays_out_after_the_survivor_is_gone(cluster):
    cluster.form(3)
    cluster.kill(1, 2)
    cluster.configure([0], departed=["1", "2"])
    cluster.wait(lambda: cluster.epoch(0) == 2 and cluster.serving(0), "0 goes on alone")
    cluster.configure([0, 3], departed=["1", "2"])
    cluster.start(3)
    cluster.wait(lambda: cluster.role_counts(3) == (2, 0, 0), "3 joins", 40)
    members = cluster.state_dir(3) / "members.json"
    cluster.wait(lambda: "controller-1" in members.read_text(), "3 inherits whom to watch for")
    cluster.kill(0)

    cluster.start(1, 2)  # With their configuration of before, and the old majority between them.

    for n in (1, 2):
        cluster.wait(lambda n=n: list((cluster.state_dir(n) / "aside").glob("dqlite-*")), f"{n} puts its data aside")


@pytest.mark.long
def test_surviving_stand_bys_advise_a_recovery_that_keeps_the_data(cluster):
    cluster.form(5)
    write(cluster, *range(5), value=1)
    voters = [n for n, role in cluster.roles(0).items() if role == "voter"]
    stand_bys = [n for n in range(5) if n not in voters]
    cluster.wait(lambda: all(m["lag"] == 0 for m in cluster.status(0)["cluster"]["members"]), "all have the row")
    cluster.kill(*voters)
    cluster.configure(stand_bys, departed=list(map(str, voters)), units={str(n): f"ha/{n}" for n in stand_bys})

    def commands() -> set[str]:
        return {cluster.status(n)["cluster"]["advice"] for n in stand_bys}

    cluster.wait(lambda: all("recover-cluster" in command for command in commands()), "both advise a recovery")
    (command,) = commands()
    (chosen,) = (n for n in stand_bys if command == f"juju run ha/{n} recover-cluster")
    cluster.terminate(chosen)
    recovery = hactl("recover", cluster.state_dir(chosen), "--apply")
    assert recovery.returncode == 0, recovery.stderr
    cluster.start(chosen)

    cluster.wait(lambda: cluster.role_counts(chosen) == (2, 0, 0), "both are voters")
    assert read(cluster, *stand_bys) == [1]
