"""Real controllerd processes and libdqlite on loopback, with configurations written by the test."""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import signal
import socket
import time

import pytest

from clusters.loopback import Cluster
from clusters.rows import read, retry_transaction, write
from dbaccessor.client.aio.database import Database
from dbaccessor.modes import Mode
from message_facts import has_facts


def identity(cluster: Cluster, n: int) -> dict:
    return json.loads((cluster.state_dir(n) / "identity.json").read_text())


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory):
    with Cluster(tmp_path_factory.mktemp("three"), 79, tls=True) as made:
        made.form(3)
        yield made


@pytest.fixture
def three(shared: Cluster) -> Cluster:
    """Three controllers for tests that end with all of them serving."""
    shared.settled(3, steady_seconds=0.5)
    return shared


def test_controller_without_bind_address_waits_until_one_is_configured(cluster):
    cluster.start(0)
    cluster.wait(lambda: cluster.state(0) == "waiting", "it waits")
    (wait,) = cluster.status(0)["waits"]
    assert wait["for"] == "bind-address"
    assert wait["since"]

    cluster.configure([], told=[0])
    cluster.wait(
        lambda: "does not assign controller 0 an address" in cluster.status(0)["reason"], "the reason follows the file"
    )

    cluster.configure([0], bootstrapped=False)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    assert cluster.status(0)["waits"] == []


def test_segfault_is_written_to_the_log(cluster):
    cluster.start(0)
    cluster.wait(lambda: cluster.state(0) == "waiting", "it waits")

    cluster.signal(0, signal.SIGSEGV)
    cluster.wait(lambda: not cluster.alive(0), "it ends")

    assert "Segmentation fault" in (cluster.root / "0.log").read_text()


@pytest.mark.long
def test_killed_leader_is_replaced_and_rejoins_with_its_id(cluster):
    cluster.form(3)
    before = identity(cluster, 0)
    leader = cluster.leader(1)
    others = [n for n in range(3) if n != leader]

    cluster.kill(leader)
    cluster.wait(lambda: cluster.leader(others[0]) in others, "another leads")
    cluster.start(leader)
    cluster.wait(lambda: cluster.serving(leader) and cluster.role_counts(others[0]) == (3, 0, 0), "it is back")

    assert identity(cluster, 0)["dqlite-id"] == before["dqlite-id"]


@pytest.mark.long
@pytest.mark.parametrize("pause_seconds", [0.1, pytest.param(3.0, marks=pytest.mark.long)])
def test_wiped_bootstrap_controller_rejoins_with_a_new_id(cluster, pause_seconds):
    cluster.form(3)
    write(cluster, 0, 1, 2, value=1)
    before = identity(cluster, 0)

    cluster.kill(0)
    shutil.rmtree(cluster.state_dir(0) / "dqlite")
    # Conf files are older than "bootstrapped" may be: the founder is even told that it may found the cluster.
    cluster.configure(range(3), bootstrapped=False)
    time.sleep(pause_seconds)  # The two cases that differ inside the library.
    cluster.start(0)

    def ids() -> set[int]:
        return {m["dqlite-id"] for m in cluster.status(1)["cluster"]["members"]}

    cluster.wait(lambda: cluster.serving(0) and before["dqlite-id"] not in ids(), "it is a member again", 40)
    cluster.wait(lambda: cluster.role_counts(1) == (3, 0, 0), "there are three voters", 40)

    after = identity(cluster, 0)
    assert after["dqlite-id"] != before["dqlite-id"]
    assert after["cluster-uuid"] == before["cluster-uuid"]
    assert after["epoch"] == before["epoch"]
    write(cluster, 0, 1, 2, value=2)
    assert read(cluster, 0, 1, 2) == [1, 2]
    cluster.wait(lambda: cluster.leader(0) == cluster.leader(1) == cluster.leader(2) is not None, "all follow one")


def test_an_orderly_shrink_to_one_loses_nothing_and_keeps_the_epoch(cluster):
    cluster.form(3)
    for value in range(5):
        write(cluster, 0, 1, 2, value=value)

    # The leader among those that leave, and both at once.
    leaving = [n for n in range(3) if n != 0]
    for n in leaving:
        status, answer = cluster.request(n, "POST", "/leave", timeout_seconds=40)
        assert (status, answer["left"]) == (200, True), answer
        assert cluster.terminate(n) == 0
    cluster.configure([0], departed=["1", "2"])
    cluster.wait(lambda: cluster.roles(0) == {0: "voter"}, "one member")

    write(cluster, 0, value=5)
    assert read(cluster, 0) == list(range(6))
    assert cluster.status(0)["cluster"]["epoch"]["number"] == 1
    assert cluster.status(0)["cluster"]["health"] == "healthy"


def test_leader_and_follower_leave_at_the_same_time(cluster):
    cluster.form(3)
    leader = cluster.leader(0)
    survivor = (leader + 1) % 3
    leaving = [n for n in range(3) if n != survivor]

    async def both() -> list:
        return await asyncio.gather(*(asyncio.to_thread(cluster.request, n, "POST", "/leave", 40) for n in leaving))

    for status, answer in asyncio.run(both()):
        assert (status, answer["left"]) == (200, True), answer
    cluster.wait(lambda: cluster.roles(survivor) == {survivor: "voter"}, "one member")
    write(cluster, survivor, value=1)


def test_killed_departed_member_is_removed_within_ten_seconds(cluster):
    cluster.form(3)
    gone = cluster.leader(0)
    stay = [n for n in range(3) if n != gone]
    cluster.kill(gone)
    cluster.configure(stay, departed=[str(gone)])

    took = cluster.wait(
        lambda: all(cluster.roles(n) == dict.fromkeys(stay, "voter") for n in stay), "two members, as the file says"
    )

    assert took < 10
    assert cluster.epoch(stay[0]) == 1, "an ordinary removal keeps the epoch"
    write(cluster, *stay, value=1)


@pytest.mark.long
def test_leader_deletes_the_row_of_a_departed_member(cluster):
    """As if the leader had died after it removed the member from raft, and before it deleted the row."""
    cluster.form(3)
    node = identity(cluster, 2)
    status, answer = cluster.request(2, "POST", "/leave", timeout_seconds=40)
    assert (status, answer["left"]) == (200, True), answer
    assert cluster.terminate(2) == 0
    row = (node["controller-id"], str(node["dqlite-id"]), f"controller-2-{node['dqlite-id']}", cluster.address(2), 1)

    async def put_back() -> None:
        async def insert(tx):
            await tx.execute("INSERT OR IGNORE INTO controller_node VALUES (?, ?, ?, ?, ?, 0, 0)", row)

        with contextlib.closing(Database(cluster.connector(0, 1), "controller")) as where:
            await retry_transaction(where, insert)

    def rows() -> list[str]:
        question = {"sql": "SELECT controller_id FROM controller_node ORDER BY controller_id"}
        return [i for (i,) in cluster.request(0, "POST", "/sql", document=question)[1]["rows"]]

    asyncio.run(put_back())
    assert rows() == ["0", "1", "2"], "a controller that has not departed might be joining"
    cluster.configure([0, 1], departed=["2"])

    cluster.wait(lambda: rows() == ["0", "1"], "its row is gone, and no other")


@pytest.mark.parametrize("count", [2, pytest.param(3, marks=pytest.mark.long)])
def test_departed_leader_that_still_runs_is_deposed_and_removed(cluster, count):
    """Its unit was removed by force while its agent was down, so it gets no newer configuration."""
    cluster.form(count)
    gone = cluster.leader(0)
    stay = [n for n in range(count) if n != gone]
    write(cluster, *range(count), value=1)

    cluster.configure([*stay, 3], told=stay, departed=[str(gone)])
    took = cluster.wait(lambda: all(set(cluster.roles(n)) == set(stay) for n in stay), "it is no member any more")
    assert took < 10
    cluster.configure([*stay, 3], departed=[str(gone)])
    cluster.start(3)

    cluster.wait(lambda: cluster.serving(3), "one that came since is let in")
    cluster.wait(lambda: list((cluster.state_dir(gone) / "aside").glob("dqlite-*")), "its data is put aside")
    assert set(cluster.roles(3)) == {*stay, 3}
    assert (cluster.epoch(3), read(cluster, *stay, 3)) == (1, [1])


@pytest.mark.long
def test_leader_with_outdated_conf_admits_a_unit_by_its_certificate(cluster):
    """The agent of the leader's unit is down, so that no newer configuration is written there."""
    cluster.form(3)
    outdated = cluster.leader(0)
    write(cluster, 0, 1, 2, value=1)

    cluster.configure(range(4), told=[n for n in range(4) if n != outdated])
    cluster.start(3)

    cluster.wait(lambda: cluster.serving(3), "it is let in", 40)
    assert "join of controller-3" in (cluster.root / f"{outdated}.log").read_text()
    assert not any(has_facts((cluster.root / f"{n}.log").read_text(), "too old", "join") for n in range(3))
    assert (cluster.epoch(3), read(cluster, 0, 1, 2, 3)) == (1, [1])


def test_follower_reaches_a_leader_that_joined_without_its_knowledge(cluster):
    """No configuration lists the new unit, and the follower can only read its row through that unit."""
    cluster.form(3)
    leader = cluster.leader(0)
    absent = (leader + 1) % 3
    write(cluster, 0, 1, 2, value=1)
    cluster.terminate(absent)
    cluster.configure(range(3), told=[3], **{"provisional-address": cluster.address(3)})
    cluster.start(3)
    cluster.wait(lambda: cluster.serving(3) and cluster.roles(leader).get(3) == "voter", "the new unit votes")
    cluster.wait(lambda: cluster.request(leader, "POST", "/switchover", 20, {"to": "3"})[0] == 200, "a switchover")

    cluster.start(absent)

    cluster.wait(lambda: cluster.serving(absent) and cluster.leader(absent) == 3, "the follower serves", 30)
    assert (cluster.epoch(absent), read(cluster, 0, 1, 2, 3)) == (1, [1])


@pytest.mark.long
def test_leader_with_outdated_conf_hands_over_so_new_member_joins(cluster):
    cluster.mode = Mode.IN_PROCESS  # A certificate alone does not admit a member here.
    cluster.constants["dbaccessor.member.leader.duties._OUTDATED_SECONDS"] = 1.0
    cluster.form(3)
    outdated = cluster.leader(0)
    others = [n for n in range(3) if n != outdated]
    write(cluster, 0, 1, 2, value=1)

    cluster.configure(range(4), told=[*others, 3])
    cluster.start(3)

    cluster.wait(lambda: cluster.serving(3), "it is let in", 40)
    assert cluster.leader(3) in others
    logs = "".join((cluster.root / f"{n}.log").read_text() for n in others)
    assert has_facts(logs, "configuration", "too old", "join")
    assert (cluster.epoch(3), read(cluster, 0, 1, 2, 3)) == (1, [1])


@pytest.mark.parametrize("garbage", ["", "garbage: [", "\x00" * 100, "schema: 1\ngeneration: 1\n"])
def test_a_garbage_configuration_does_not_stop_a_running_node(cluster, garbage):
    cluster.form(1)
    cluster.write_conf(0, garbage)
    cluster.wait(lambda: cluster.status(0)["conf"]["problem"], "it is reported")

    assert cluster.serving(0)
    write(cluster, 0, value=1)
    cluster.generation += 1
    cluster.configure([0])
    cluster.wait(lambda: cluster.status(0)["conf"]["problem"] is None, "the good one is taken")


@pytest.mark.long
def test_data_of_another_controller_is_put_aside_and_never_started(cluster):
    cluster.form(3)
    cluster.kill(1, 2)
    shutil.rmtree(cluster.state_dir(1))
    shutil.copytree(cluster.state_dir(2), cluster.state_dir(1), ignore=shutil.ignore_patterns("*.socket", "tls"))
    (cluster.state_dir(1) / "controller.conf").unlink()
    cluster.start(2)
    cluster.wait(lambda: cluster.serving(0, 2), "quorum is back")
    cluster.configure(range(3))
    cluster.start(1)

    cluster.wait(lambda: cluster.serving(1) and cluster.role_counts(0) == (3, 0, 0), "it joins afresh", 40)
    assert list((cluster.state_dir(1) / "aside").glob("dqlite-*"))


def test_a_second_daemon_on_the_same_directory_refuses(cluster):
    cluster.form(1)
    first = cluster._processes[0]
    cluster.start(0)
    second = cluster._processes[0]

    assert second.wait(timeout=10) == 75
    assert first.poll() is None
    cluster._processes[0] = first


@pytest.mark.long
def test_a_planned_stop_hands_leadership_over(cluster):
    cluster.form(3)

    def stop_whoever_leads() -> int | None:
        """Stop the leader and return its number, or None if it was deposed first, as on an overloaded machine."""
        cluster.settled(3)
        leader = cluster.leader(0)
        assert leader is not None
        assert cluster.terminate(leader) == 0
        if "transferring leadership to" in (cluster.root / f"{leader}.log").read_text():
            return leader
        cluster.start(leader)
        return None

    leader = next(n for n in (stop_whoever_leads() for _ in range(4)) if n is not None)
    others = [n for n in range(3) if n != leader]
    cluster.wait(lambda: cluster.leader(others[0]) in others, "another leads", 5)


def test_an_address_that_cannot_be_bound_is_shown_and_does_not_stop_the_node(cluster):
    cluster.form(1)
    taken = cluster.address(9)
    with socket.create_server((taken, 17666)):
        cluster.configure([0], **{"db-bind-addresses": {"0": taken}})
        cluster.wait(lambda: cluster.status(0)["waits"], "the wait is shown")

        (wait,) = cluster.status(0)["waits"]
        assert wait["for"] == "listen"
        assert taken in wait["reason"]
        assert cluster.serving(0)
    cluster.configure([0])
    cluster.wait(lambda: not cluster.status(0)["waits"], "and it goes when the address is good")


def test_controllers_stopping_together_do_not_wait_for_each_other(three):
    for n in range(3):
        three.signal(n, signal.SIGTERM)
    three.wait(lambda: not any(three.alive(n) for n in range(3)), "all have ended", 15)

    late = [n for n in range(3) if "handover: too-late" in (three.root / f"{n}.log").read_text()]
    assert late == [], "no controller may wait for the time limit"
    three.start(0, 1, 2)
    three.wait(lambda: three.serving(0, 1, 2), "all serve again", 30)


def test_a_data_directory_that_is_missing_at_the_start_can_be_put_back(cluster):
    cluster.form(1)
    write(cluster, 0, value=1)
    cluster.kill(0)
    data, away = cluster.state_dir(0) / "dqlite", cluster.state_dir(0) / "not-mounted"
    data.rename(away)
    cluster.start(0)
    cluster.wait(lambda: "its data is missing from this controller" in cluster.status(0).get("reason", ""), "it waits")

    away.rename(data)

    assert read(cluster, 0) == [1]
    assert cluster.epoch(0) == 1


@pytest.mark.long
def test_wiped_bootstrap_controller_does_not_bootstrap_while_its_peers_are_down(three):
    """The worst case: "bootstrapped" was never published, and no peer can report that the cluster exists."""
    three.kill(0, 1, 2)
    shutil.rmtree(three.state_dir(0) / "dqlite")
    for named in ([0], [0, 1, 2]):
        three.configure(named, told=[0], bootstrapped=False)
        if not three.status(0):
            three.start(0)
        taken = three.generation
        three.wait(lambda taken=taken: three.status(0).get("conf", {}).get("generation") == taken, "it is taken")
        three.wait(lambda: three.state(0) == "waiting", "it waits")
        assert three.leader(0) is None
        time.sleep(1)  # It decides four times a second: it had every chance to do the wrong thing.
        assert three.state(0) == "waiting"

    three.start(1, 2)
    three.wait(lambda: three.serving(0, 1, 2), "it joins when they are back", 40)
