"""`dbaccessor add-member`, `remove-member`, `replace-member` and `rebuild` on real members."""

import asyncio
import concurrent.futures
import contextlib
import re
import shutil
import threading
import time

import msgspec
import pytest

import dbaccessor
from clusters import served_members
from clusters.embedded_members import Members
from dbaccessor import authority, dbapi, errors
from dbaccessor.cli import entry_point
from dbaccessor.standalone import command_socket
from dbaccessor.state.store import Store


class Cluster(Members):
    """Five addresses. The first `founders` of them are the member list for those members and for the client."""

    def __init__(self, root, capsys, founders=3):
        super().__init__(root, count=5, block=91)
        self.first = self.outside["members"] = self.addresses[:founders]
        self._capsys = capsys

    def found(self):
        self.boot(*range(len(self.first)))
        self.connect().executescript("CREATE TABLE t (n INTEGER PRIMARY KEY)")

    def boot(self, *numbers):
        for n in numbers:
            self.start(n, members=list(dict.fromkeys([*self.first, self.addresses[n]])))
        assert [self.said(n) for n in numbers] == ["ready"] * len(numbers)

    def serve(self, n, members):
        """Start a member with `dbaccessor serve`, and without a program."""
        self._directories[n], secret = self.root / str(n), self.arguments(n)["secret"]
        words = [self.root / str(n), "--address", self.addresses[n], "--members", members]
        self.processes[n] = served_members.serve(*words, "--secret", secret, is_preloaded=True)

    def run(self, command, n, *words, status=0):
        """Run a command on member `n`. An integer argument is replaced with that member's address."""
        words = [self.addresses[word] if isinstance(word, int) else str(word) for word in words]
        found = entry_point.main([command, str(self.root / str(n)), *words])
        said = self._capsys.readouterr()
        assert found == status, said
        return said.out + said.err

    def settle(self, n, *numbers):
        """Wait until member `n` lists exactly these members, and reports them all as healthy."""
        wanted = {self.addresses[i] for i in numbers}

        def settled(status):
            cluster = status["cluster"] or {"members": [], "health": ""}
            nodes = {member["controller-id"] for member in cluster["members"]}
            return nodes == wanted == set(status["conf"]["db-bind-addresses"]) and cluster["health"] == "healthy"

        self.wait_for_status(n, settled)

    def wait_until_silent(self, n, count=1):
        self.wait_for_status(n, lambda s: sum(not m["answers"] for m in s["cluster"]["members"]) == count)

    @contextlib.contextmanager
    def writing(self):
        """Write rows during the block. No acknowledged row may be lost, and no write may take 30 s."""
        acknowledged, done = set(), threading.Event()

        def write():
            with contextlib.closing(self.connect(autocommit=True)) as db:
                while not done.wait(0.05):
                    with contextlib.suppress(dbapi.CommitInDoubt):
                        acknowledged.add(db.execute("INSERT INTO t VALUES (NULL)").lastrowid)
                return {n for (n,) in db.execute("SELECT n FROM t")}

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            stored = pool.submit(write)
            try:
                yield
            finally:
                done.set()
        assert stored.result() >= acknowledged > set()


@pytest.fixture
def three(tmp_path, capsys):
    with Cluster(tmp_path, capsys) as cluster:
        cluster.found()
        cluster.settle(0, 0, 1, 2)
        yield cluster


@pytest.fixture
def one(tmp_path, capsys):
    with Cluster(tmp_path, capsys, founders=1) as cluster:
        cluster.found()
        yield cluster


def test_programs_on_a_removed_member_are_promptly_told_so(three):
    directory = three.root / "2"
    db, with_function = (dbaccessor.connect(directory, autocommit=True, wait_seconds=60) for _ in range(2))
    with_function.create_function("same", 1, lambda value: value)
    db.execute("INSERT INTO t VALUES (1)")

    async def with_asyncio(method, sql):
        async with await dbaccessor.connect_async(directory) as database:
            await getattr(database, method)(sql, deadline_seconds=60)

    def in_transaction():
        with db.transaction():
            db.execute("INSERT INTO t VALUES (2)")

    def is_rejected():
        with contextlib.suppress(dbapi.Error):
            return not db.execute("INSERT INTO t VALUES (NULL)")
        return True

    three.run("remove-member", 0, 2)
    three.wait_for_status(2, lambda status: "was removed" in status["reason"] and is_rejected())

    began_at = time.monotonic()
    for call in (
        lambda: db.execute("SELECT n FROM t"),
        lambda: db.execute("DELETE FROM t"),
        lambda: with_function.execute("SELECT same(n) FROM t"),
        in_transaction,
        lambda: asyncio.run(with_asyncio("read", "SELECT n FROM t")),
        lambda: asyncio.run(with_asyncio("execute", "DELETE FROM t")),
        lambda: dbaccessor.connect(**three.arguments(2) | {"members": three.first}),
    ):
        with pytest.raises((dbapi.OperationalError, errors.Refused), match=f"{three.addresses[2]} was removed"):
            call()
    assert "was removed" in three.run("sql", 2, "SELECT n FROM t", status=1)
    assert time.monotonic() - began_at < 30


@pytest.mark.long
def test_one_member_survives_mistakes_and_hands_everything_to_a_new_one(one):
    assert "is the last member" in one.run("remove-member", 0, 0, status=1)
    assert "is not a valid address" in one.run("add-member", 0, "10.0.0.1.", status=1)
    assert "the cluster has a quorum" in one.run("rebuild", 0, "--force", status=1)
    assert "can now join: start it" in one.run("add-member", 0, f"never={one.addresses[4]}")
    one.kill(0)
    one.boot(0)
    one.wait_for_status(0, lambda status: "never is listed but has not joined" in status["cluster"]["advice"])
    one.run("remove-member", 0, "never")

    with one.writing():
        one.run("add-member", 0, 1)
        one.boot(1)
        one.settle(1, 0, 1)
        assert "has been removed" in one.run("remove-member", 0, 0)
        one.settle(1, 1)

    one.kill(0, 1)
    one.start(0, members=one.first, start_seconds=1)
    one.wait_for_status(0, lambda status: "was removed from the cluster" in status["reason"])
    one.start(1, members=one.addresses[:2], database="new")
    assert one.said(1) == "ready"


def test_new_machine_on_a_new_address_needs_no_restart_of_the_survivors(tmp_path, capsys):
    with Cluster(tmp_path, capsys) as cluster:
        for n in range(3):
            cluster.serve(n, ",".join(cluster.first))
        cluster.settle(0, 0, 1, 2)
        cluster.wait_for_status(0, lambda _: entry_point.main(["ready", str(tmp_path / "0")]) == 0)
        cluster.run("sql", 0, "--write", "CREATE TABLE t (n INTEGER PRIMARY KEY)")

        with cluster.writing():
            cluster.kill(2)
            (members,) = re.findall(r"and the members (\S+)", cluster.run("replace-member", 1, 2, 3))
            cluster.serve(3, members)
            cluster.settle(3, 0, 1, 3)
            assert [cluster.processes[n].poll() for n in (0, 1)] == [None, None]
            cluster.kill(0)
            cluster.run("sql", 3, "--write", "INSERT INTO t VALUES (-1)")


@pytest.mark.long
def test_member_with_a_different_secret_reports_the_mismatch(one):
    authority.found(one.root / "other")

    one.start(1, members=one.addresses[:2], secret=str(one.root / "other"))

    status = one.wait_for_status(1, lambda status: "but a certificate was rejected" in status["reason"])
    assert all("the same authority.json" in wait["remedy"] for wait in status["waits"])


@pytest.mark.long
def test_corrected_list_is_accepted_after_a_typo(three):
    three.kill(1)
    three.start(1, members=[*three.addresses[:2], three.addresses[4]])
    assert three.said(1) == "ready"
    three.kill(1)

    three.boot(1)

    three.settle(1, 0, 1, 2)
    assert three.status(1)["conf"]["departed"] == []
    three.wait_for_status(1, lambda _: three.addresses[4] not in Store(three.root / "1").members().addresses)


@pytest.mark.long
def test_moved_member_rejoins_without_its_disk_under_its_first_id(three):
    moved = {"address": three.addresses[3], "members": three.addresses[1:4]}
    three.connect().executescript("INSERT INTO t VALUES (7)")
    three.kill(0)
    three.start(0, **moved)
    assert three.said(0) == "ready"
    for n in (1, 2):
        three.wait_for_status(n, lambda status: moved["address"] in status["conf"]["db-bind-addresses"].values())
    three.kill(0)
    shutil.rmtree(three.root / "0")

    three.start(0, **moved)

    assert three.said(0) == "ready"
    three.settle(0, 0, 1, 2)
    assert not (three.root / "0" / "aside").exists()
    three.kill(0, 1)
    three.start(0, **moved)
    assert three.said(0) == "ready"
    assert dbaccessor.connect(three.root / "0", wait_seconds=30).execute("SELECT n FROM t").fetchall() == [(7,)]


@pytest.mark.long
def test_dead_machine_is_replaced_and_stays_out_when_it_returns(three):
    with three.writing():
        assert "is still running" in three.run("replace-member", 0, 2, 3, status=1)
        three.kill(2)
        assert "writes would stop" in three.run("remove-member", 0, 1, status=1)
        three.run("replace-member", 1, 2, 3)
        three.boot(3)
        three.start(2, members=three.first)

        three.wait_for_status(2, lambda status: "was removed" in status["reason"])
        three.kill(0)
        three.boot(0)
        for n in (0, 1, 3):
            three.settle(n, 0, 1, 3)
        assert not (three.root / "2" / "aside").exists()

        three.run("add-member", 3, 2)
        three.settle(2, 0, 1, 2, 3)


@pytest.mark.long
def test_member_that_was_down_finds_a_cluster_of_members_that_it_has_never_known(three):
    with three.writing():
        three.kill(2)
        for new in (3, 4):
            three.run("add-member", 0, new)
            three.boot(new)
        three.wait_for_status(
            3, lambda s: sum(m["role"] == "voter" and m["answers"] for m in s["cluster"]["members"]) == 3
        )
        for old in (0, 1):
            three.run("remove-member", 3, old)
            three.kill(old)

        three.boot(2)

        three.settle(2, 2, 3, 4)
        three.kill(2)
        shutil.rmtree(three.root / "2")
        assert "can now join" in three.run("replace-member", 3, 2)
        three.start(2, members=three.addresses[1:4])
        three.settle(2, 2, 3, 4)


@pytest.mark.long
def test_concurrent_commands_leave_one_member_with_all_data(three):
    def remove(n):
        with contextlib.suppress(errors.Refused, errors.NotReady):
            return command_socket.ask(three.root / str(n), command_socket.Request("remove-member", three.addresses[n]))

    with three.writing(), concurrent.futures.ThreadPoolExecutor(3) as pool:
        (stays,) = [n for n, said in enumerate(pool.map(remove, range(3))) if said is None]

        three.settle(stays, stays)
        assert three.status(stays)["cluster"]["epoch"]["number"] == 1


@pytest.mark.long
def test_rebuild_needs_force_and_the_lost_members_are_then_removed(three):
    three.connect().executescript("INSERT INTO t VALUES (7)")
    survivor = three.leader()
    lost = [n for n in range(3) if n != survivor]
    three.kill(*lost)
    three.wait_for_status(survivor, lambda status: "dbaccessor rebuild" in status["cluster"]["advice"])

    assert "dbaccessor rebuild" in three.run("remove-member", survivor, lost[0], status=4)
    assert "repeat with --force" in three.run("rebuild", survivor, status=1)
    assert "now the only member" in three.run("rebuild", survivor, "--force")
    for n in lost:
        three.run("remove-member", survivor, n)

    three.settle(survivor, survivor)
    assert three.connect().execute("SELECT n FROM t").fetchall() == [(7,)]


@pytest.mark.long
@pytest.mark.parametrize("place", [1, 2], ids=["on a member", "on the removed member"])
def test_restore_of_an_older_backup_keeps_the_changes(three, place):
    three.run("backup", 0, three.root / "old.tar")
    three.run("add-member", 0, 3)
    three.boot(3)
    three.settle(3, 0, 1, 2, 3)
    three.run("remove-member", 0, 2)
    three.kill(0, 1, 2, 3)
    dbaccessor.close_all()

    three.run("restore", place, three.root / "old.tar", "--put-aside")
    three.boot(place)
    three.boot(*{0, 1, 3} - {place})

    three.settle(0, *{0, 1, 3, place})


@pytest.mark.long
def test_machine_with_other_data_or_another_id_is_not_added(one):
    one.start(1, members=one.addresses[1:2])
    one.start(2, members=[*one.first, f"c={one.addresses[2]}"])
    assert one.said(1) == "ready"
    one.wait_for_status(2, lambda status: status["waits"])

    assert "the data of another cluster" in one.run("add-member", 0, 1, status=1)
    assert "responded as member c" in one.run("add-member", 0, f"d={one.addresses[2]}", status=1)
    one.run("add-member", 0, 2)

    assert one.said(2) == "ready"


@pytest.mark.long
def test_new_member_learns_the_members_that_its_list_lacks(three):
    three.run("add-member", 0, 3)
    three.start(3, members=[three.addresses[0], three.addresses[3]])
    three.settle(3, 0, 1, 2, 3)

    three.run("remove-member", 1, 0)

    three.settle(3, 1, 2, 3)


@pytest.mark.long
def test_member_that_joins_with_a_different_id_survives_restarts_and_is_removed(one):
    def ids(status):
        nodes = {member["controller-id"] for member in (status["cluster"] or {"members": []})["members"]}
        return nodes == set(status["conf"]["db-bind-addresses"]) and nodes - {one.addresses[0]}

    one.run("add-member", 0, 1)
    one.start(1, members=[*one.first, f"b={one.addresses[1]}"])
    assert one.said(1) == "ready"
    one.kill(0)
    one.boot(0)
    one.wait_for_status(0, lambda status: ids(status) == {"b"} and status["cluster"]["health"] == "healthy")

    one.run("remove-member", 0, "b")

    one.settle(0, 0)


def grow_into_three(one):
    """Grow the cluster to three members, then kill member 0 and write a row that only the other two have."""
    for n in (1, 2):
        one.run("add-member", 0, n)
    one.boot(1, 2)
    for n in range(3):
        one.settle(n, 0, 1, 2)
    one.kill(0)
    one.connect(members=one.addresses[1:3]).executescript("INSERT INTO t VALUES (7)")


@pytest.mark.long
def test_member_that_lists_only_itself_does_not_continue_alone_without_its_conf(one):
    grow_into_three(one)
    one.kill(1, 2)
    (one.root / "0" / "controller.conf").unlink()

    one.start(0, members=one.first)

    status = one.wait_for_status(0, lambda s: s["state"] == "serving" or "no quorum" in s["reason"])
    assert status["state"] != "serving"
    one.boot(1, 2)
    one.settle(0, 0, 1, 2)
    assert one.connect().execute("SELECT n FROM t").fetchall() == [(7,)]


@pytest.mark.long
def test_member_that_lists_only_itself_joins_again_without_its_disk(one):
    grow_into_three(one)
    shutil.rmtree(one.root / "0")

    one.boot(0)

    assert dbaccessor.connect(one.root / "0", wait_seconds=30).execute("SELECT n FROM t").fetchall() == [(7,)]
    one.settle(0, 0, 1, 2)


def start_stray(cluster):
    """Give member 0 a new disk and a list without the others while they are down, and then start them."""
    cluster.kill(*list(cluster.processes))
    dbaccessor.close_all()
    shutil.rmtree(cluster.root / "0")
    cluster.start(0, members=cluster.addresses[:1])
    assert cluster.said(0) == "ready"
    cluster.run("sql", 0, "--write", "CREATE TABLE stray AS SELECT 8")
    cluster.boot(1, 2)
    cluster.wait_for_status(0, is_claimed)


def is_claimed(status):
    return status["state"] == "waiting" and "counts it as a member" in status["reason"]


@pytest.mark.long
def test_member_that_bootstrapped_during_an_outage_stops_until_it_rejoins(one):
    grow_into_three(one)

    start_stray(one)

    one.kill(0, 1, 2)
    one.start(0, members=one.first)
    one.wait_for_status(0, is_claimed)
    one.run("ready", 0, status=1)
    with pytest.raises(dbapi.OperationalError):
        dbaccessor.connect(one.root / "0", autocommit=True, wait_seconds=1).execute("INSERT INTO stray VALUES (9)")
    dbaccessor.close_all()
    one.kill(0)
    (one.root / "0").rename(one.root / "stray")
    one.start(0, members=one.addresses[:3])
    one.boot(1, 2)
    one.settle(0, 0, 1, 2)
    assert one.connect().execute("SELECT n FROM t").fetchall() == [(7,)]


@pytest.mark.long
def test_members_that_were_killed_before_they_remembered_each_other_serve_despite_a_stray_one(three):
    three.kill(0, 1, 2)
    for n, remembered in ((1, three.addresses[:2]), (2, ())):
        store = Store(three.root / str(n))
        known = tuple(k for k in store.members().known if k.controller_id in remembered)
        store.save_members(msgspec.structs.replace(store.members(), known=known))

    start_stray(three)

    assert dbaccessor.connect(three.root / "1").execute("SELECT n FROM t").fetchall() == []


@pytest.mark.long
def test_member_that_bootstrapped_during_an_outage_stops_until_it_is_recovered(three):
    start_stray(three)

    three.kill(0)
    three.run("recover", 0, "--apply")
    three.start(0, members=three.addresses[:1])

    assert three.said(0) == "ready"
    three.wait_for_status(1, lambda status: "the data of another cluster" in str(status["waits"]))
    assert dbaccessor.connect(three.root / "0").execute("SELECT * FROM stray").fetchall() == [(8,)]
    assert dbaccessor.connect(three.root / "1").execute("SELECT n FROM t").fetchall() == []


@pytest.mark.long
def test_single_member_keeps_serving_if_another_cluster_merely_lists_it(one):
    one.start(1, members=one.addresses[1:2])
    assert one.said(1) == "ready"
    one.kill(1)

    one.start(1, members=one.addresses[:2])

    one.wait_for_status(1, lambda status: "the data of another cluster" in status["reason"])
    one.run("sql", 0, "--write", "INSERT INTO t VALUES (1)")
    assert not Store(one.root / "0").identity().claimed_by
