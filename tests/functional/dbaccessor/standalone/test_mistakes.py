"""Operator mistakes with real members' directories never replace a cluster or mix it with another."""

import json
import shutil

import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor import dbapi
from dbaccessor.cli import entry_point
from dbaccessor.standalone.program import supervisor
from message_facts import with_facts
from samples import releases, state_directories
from system import private_dns

FOREIGN = "has the data of another cluster with the same name"
SOCKETS = shutil.ignore_patterns("*.socket")


@pytest.fixture
def members(tmp_path):
    with Members(tmp_path, block=84) as made:
        yield made


def write(members, n, *keys):
    db = dbaccessor.connect(members.root / str(n), autocommit=True, wait_seconds=30)
    db.execute("CREATE TABLE IF NOT EXISTS t (key)")
    db.executemany("INSERT INTO t VALUES (?)", [(key,) for key in keys])


def keys(members, n):
    return {key for (key,) in dbaccessor.connect(members.root / str(n), wait_seconds=30).execute("SELECT key FROM t")}


def run_alone(members, n, **options):
    members.start(n, members=[members.addresses[n]], **options)
    assert members.said(n) == "ready"


def wait_until_healthy(members, count=3):
    def is_healthy(status):
        cluster = status["cluster"]
        return status["state"] == "serving" and cluster["health"] == "healthy" and len(cluster["members"]) == count

    return [members.wait_for_status(n, is_healthy)["cluster"] for n in members.processes]


def waits_for(text):
    return lambda status: any(text in wait["reason"] for wait in status["waits"])


def command(capsys, *words):
    """Run `dbaccessor`, and return its error, or "" if it succeeds."""
    status = entry_point.main(list(map(str, words)))
    return capsys.readouterr().err if status else ""


def test_a_directory_never_reaches_the_cluster_of_another(members):
    run_alone(members, 0, directory=str(members.root / "stopped"))
    members.kill(0)
    run_alone(members, 0)
    write(members, 0, "first")

    for name in ("stopped", "empty"):
        same_place = {"directory": members.root / name, "members": members.addresses[:1]}
        with pytest.raises(dbapi.ProgrammingError, match=f"cannot listen on {members.addresses[0]} port 17666"):
            dbaccessor.connect(**{**members.arguments(0), **same_place})
    with pytest.raises(dbapi.Unavailable, match=with_facts("different cluster", "data")):
        dbaccessor.connect(members.root / "stopped", wait_seconds=1).execute("SELECT 1")
    members.start(1, start_seconds=1)
    members.wait_for_status(1, lambda status: status["cluster"])
    with pytest.raises(dbapi.Unavailable, match="has not joined"):
        dbaccessor.connect(members.root / "1", wait_seconds=1).execute("SELECT 1")


@pytest.mark.long
def test_a_machine_that_ran_alone_replaces_no_cluster(members):
    run_alone(members, 0)
    write(members, 0, "real")
    run_alone(members, 1)
    members.kill(1)
    shutil.copytree((members.root / "1").rename(members.root / "old"), members.root / "1", ignore=SOCKETS)
    run_alone(members, 1)  # A moved directory begins a newer epoch.
    members.kill(0, 1)

    members.start(1, start_seconds=1)
    members.wait_until_it_says(1, "will not start with a longer member list until")
    run_alone(members, 0)
    members.wait_for_status(1, waits_for(FOREIGN))
    members.kill(0, 1)
    members.start(1, start_seconds=1)
    members.wait_until_it_says(1, FOREIGN)  # It remembers that, while the other is silent.
    members.start(0, start_seconds=1)
    members.wait_until_it_says(0, FOREIGN)

    members.kill(1)
    shutil.rmtree(members.root / "1")
    members.start(1, 2)
    wait_until_healthy(members)
    assert keys(members, 1) == {"real"}
    assert not (members.root / "0" / "aside").exists()


@pytest.mark.long
def test_a_stale_member_waits_for_the_disks_of_the_others_or_the_operator(members):
    members.form()
    wait_until_healthy(members)
    write(members, 0, "old")
    members.wait_for_status(2, lambda _: len(known(members, 2)) == 3)
    members.kill(2)
    write(members, 0, "new")
    members.kill(0, 1)

    for n in (0, 1):
        members.start(n, directory=str(members.root / f"mount-point-{n}"))
    members.start(2)
    members.wait_for_status(2, waits_for("is responding without its data"))
    members.kill(0, 1)
    members.start(0, 1)
    assert keys(members, 2) == {"old", "new"}

    members.kill(0, 1, 2)
    for n in (0, 1):
        shutil.rmtree(members.root / str(n))
    members.start(0, 1)
    run_alone(members, 2, departed=members.addresses[:2])
    members.kill(2)
    members.start(2)
    wait_until_healthy(members)
    assert "old" in keys(members, 0)


@pytest.mark.long
def test_a_copy_from_before_the_cluster_grew_replaces_nothing(members):
    first = members.root / "0"
    run_alone(members, 0)
    members.kill(0)
    shutil.copytree(first, members.root / "old", ignore=SOCKETS)
    members.form()
    wait_until_healthy(members)
    write(members, 1, "later")
    members.kill(0, 1, 2)
    shutil.rmtree(first)
    (members.root / "old").rename(first)

    run_alone(members, 0)
    members.kill(0)
    members.start(0, 1, 2)

    members.wait_for_status(0, waits_for(FOREIGN))
    assert keys(members, 1) == {"later"}
    assert not list(members.root.glob("*/aside"))


def known(members, n):
    return json.loads((members.root / str(n) / "members.json").read_text())["known"]


def test_a_restore_elsewhere_harms_the_original_only_by_force(members, capsys):
    port = 17667  # The spare machine knows it only from the backup.
    backup, spare = members.root / "backup.tar", members.root / "1"
    restore = "restore", spare, backup, "--member", members.addresses[1]
    run_alone(members, 0, port=port)
    write(members, 0, "saved")
    assert not command(capsys, "backup", members.root / "0", backup)
    write(members, 0, "later")
    original = members.status(0)["cluster"]

    assert "add --new-cluster" in command(capsys, *restore)
    assert not command(capsys, *restore, "--new-cluster")
    run_alone(members, 1, port=port)
    assert keys(members, 1) == {"saved"}
    assert members.status(1)["cluster"]["id"] != original["id"]

    # While the original is down, nothing objects. The copy must not seek it out later.
    members.kill(0, 1)
    dbaccessor.close_all()
    assert "check that it is the right backup" in command(capsys, *restore, "--put-aside")
    shutil.rmtree(spare)
    assert not command(capsys, *restore)
    assert not command(capsys, *restore, "--put-aside")
    assert len(known(members, 1)) == 1
    run_alone(members, 0, port=port)
    run_alone(members, 1, port=port)
    assert members.status(1)["cluster"]["dropped"] == []
    assert (keys(members, 0), members.status(0)["cluster"]["epoch"]) == ({"saved", "later"}, original["epoch"])

    members.kill(1)
    shutil.rmtree(spare)
    assert not command(capsys, *restore, "--force")
    run_alone(members, 1, port=port)
    members.wait_for_status(0, lambda _: (members.root / "0" / "aside").exists())


def back_up_and_stop(members, capsys):
    """Let member 0 run alone, and return its backup, which lacks the second of two rows."""
    backup = members.root / "backup.tar"
    run_alone(members, 0)
    write(members, 0, "saved")
    assert not command(capsys, "backup", members.root / "0", backup)
    write(members, 0, "later")
    members.kill(0)
    dbaccessor.close_all()
    return backup


def restore_on(members, capsys, n, backup, *options):
    place = members.root / str(n)
    assert not command(capsys, "restore", place, backup, "--put-aside", "--member", members.addresses[n], *options)


def is_withdrawn(members, n):
    withdrawn = waits_for("the restored data is not used")
    return withdrawn(members.wait_for_status(n, lambda status: withdrawn(status) or status["state"] == "serving"))


def test_a_restored_member_that_finds_the_others_serving_never_replaces_their_data(members, capsys):
    restore_on(members, capsys, 1, back_up_and_stop(members, capsys))
    run_alone(members, 0)

    members.start(1)
    assert is_withdrawn(members, 1)
    assert keys(members, 0) == {"saved", "later"}
    assert not (members.root / "0" / "aside").exists()

    members.kill(0, 1)
    members.start(1)
    assert is_withdrawn(members, 1)


@pytest.mark.long
def test_serving_members_say_that_a_member_with_a_withdrawn_restore_runs(members, capsys):
    backup = members.root / "backup.tar"
    members.form()
    wait_until_healthy(members)
    assert not command(capsys, "backup", members.root / "0", backup)
    members.kill(0, 1, 2)
    restore_on(members, capsys, 0, backup)
    members.start(1, 2)
    write(members, 1, "later")

    members.start(0)
    assert is_withdrawn(members, 0)

    status = members.wait_for_status(1, lambda status: "not using its data" in status["cluster"]["advice"])
    assert "not responding" not in status["cluster"]["problem"]


@pytest.mark.parametrize("released", releases.SUPPORTED, indirect=True)
@pytest.mark.parametrize("choice", ["keep", "replace"])
def test_both_remedies_for_a_withdrawn_restore_work_with_members_of_the_previous_release(
    members, released, capsys, choice
):
    backup = members.root / "backup.tar"
    members.form(library=released)
    wait_until_healthy(members)
    write(members, 0, "saved")
    assert not command(capsys, "backup", members.root / "0", backup)
    members.kill(0, 1, 2)
    restore_on(members, capsys, 0, backup)
    members.start(1, 2, library=released)
    write(members, 1, "later")
    members.start(0)
    assert is_withdrawn(members, 0)
    dbaccessor.close_all()
    with pytest.raises(dbapi.Unavailable, match="restored data is not used"):
        dbaccessor.connect(members.root / "0", wait_seconds=3).execute("SELECT 1")

    members.kill(0)
    if choice == "keep":
        shutil.rmtree(members.root / "0")
    else:
        restore_on(members, capsys, 0, backup, "--force")
    members.start(0)

    assert members.said(0) == "ready"
    assert keys(members, 0) == ({"saved", "later"} if choice == "keep" else {"saved"})
    wait_until_healthy(members)


@pytest.mark.long
@pytest.mark.parametrize("options", [(), ("--force",)])
def test_one_backup_restored_on_every_member_gives_one_cluster(members, capsys, options):
    backup = back_up_and_stop(members, capsys)
    for n in range(3):
        restore_on(members, capsys, n, backup, *options)

    members.form()

    for n in range(3):
        write(members, n, n)
    assert [keys(members, n) for n in range(3)] == [{"saved", 0, 1, 2}] * 3


@pytest.mark.long
def test_members_of_a_split_are_not_ready_and_their_programs_stay_apart(members, capsys):
    backup = back_up_and_stop(members, capsys)
    for n in (1, 2):
        restore_on(members, capsys, n, backup)
        members.start(n)
        assert members.said(n) == "ready"
        write(members, n, n)
        members.kill(n)
    dbaccessor.close_all()

    members.start(1, 2)

    for n in (1, 2):
        members.wait_for_status(n, waits_for("rival epoch"))
        assert keys(members, n) == {"saved", n}
        assert not supervisor.ask(members.root / str(n)).is_ready
    members.kill(2)
    members.wait_for_status(1, lambda _: supervisor.ask(members.root / "1").is_ready)


@pytest.mark.long
def test_a_staging_cluster_is_refreshed_from_a_backup(members, capsys, tmp_path):
    backup = tmp_path / "backup.tar"
    with Members(tmp_path / "staging", count=2, block=85) as staging:
        run_alone(members, 0)
        staging.form()
        for count in (1, 2):
            write(members, 0, count)
            assert not command(capsys, "backup", members.root / "0", backup)
            staging.kill(0, 1)
            assert not command(capsys, "restore", staging.root / "1", backup, "--put-aside", "--new-cluster")
            staging.start(0, 1)
            staging.wait_for_status(0, lambda s, count=count: len(list(staging.root.glob("0/aside/*"))) == count)
            wait_until_healthy(staging, 2)

            assert keys(staging, 0) == keys(members, 0) == set(range(1, count + 1))


@pytest.mark.long
@pytest.mark.parametrize("released", releases.SUPPORTED, indirect=True)
def test_two_rolling_restarts_from_a_release_keep_every_row_and_the_sql_functions(members, released):
    imports = ["dbaccessor.frameworks.dialect"]
    members.form(library=released, imports=imports)
    db = members.connect(autocommit=True)
    db.execute("CREATE TABLE t (key)")

    for step in range(6):
        wait_until_healthy(members)
        program = members.processes[n := step % 3]
        program.stdin.close()
        assert program.wait(60) == 0
        supervisor.stop_if_unused(members.root / str(n))  # As a child of this Python, the program counts as a worker.
        db.execute("INSERT INTO t SELECT ? WHERE 'abc' REGEXP 'b'", (step,))
        members.kill(n)
        members.start(n, imports=imports)
        assert members.said(n) == "ready"

    assert keys(members, 0) == set(range(6))
    assert not list(members.root.glob("*/aside"))


def left_behind_story(_, folder):
    with Members(folder) as members:
        members.addresses[:] = state_directories.ADDRESSES

        members.start(2, secret=None)
        assert members.said(2) == "ready"
        members.start(0, 1, secret=None)

        assert {cluster["epoch"]["number"] for cluster in wait_until_healthy(members)} == {2}
        assert keys(members, 0) == {"before", "after"}


@pytest.mark.long
@pytest.mark.parametrize("how", ["alone", "restore"])
def test_members_that_version_0_3_0_left_behind_still_give_way(tmp_path, how):
    """All three have the row "before". Member 2 then ran alone, on its own data or a backup, and wrote "after"."""
    state_directories.unpack(f"format-3/left-behind-{how}.tar.gz", tmp_path)
    private_dns.run(left_behind_story, tmp_path)
