"""hactl recover on the state directories of real controllers that were killed."""

from __future__ import annotations

import asyncio
import hashlib
import json
import shutil
import signal
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from clusters.offline import database, hactl, insert, json_output, rows
from controller.unit import old_storage
from dbaccessor.dqlite import node
from dbaccessor.dqlite.raft import disk_log
from dbaccessor.modes import Mode
from dbaccessor.state.identity import node_name
from dbaccessor.state.store import Store
from injection.stepwise import enumerate_steps
from message_facts import has_facts
from system.typed_commands import block


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path) as made:
        yield made


def state(directory: Path) -> dict[str, str]:
    """Return the contents of every file under a directory."""
    return {
        str(p.relative_to(directory)): hashlib.sha256(p.read_bytes()).hexdigest()
        for p in sorted(directory.rglob("*"))
        if p.is_file()
    }


def reason(cluster: Cluster, n: int) -> str:
    return str(cluster.status(n).get("reason", ""))


def waits_for(cluster: Cluster, n: int, topic: str) -> bool:
    return any(w["for"] == topic for w in cluster.status(n).get("waits", []))


def identity(directory: Path) -> dict:
    return json.loads((directory / "identity.json").read_text())


def test_recover_picks_the_newest_log_and_the_cluster_regrows(cluster):
    cluster.form(3)
    insert(cluster, range(3), range(20))
    cluster.kill(0, 1, 2)
    shutil.rmtree(cluster.state_dir(1) / "dqlite")
    directories = [cluster.state_dir(n) for n in range(3)]
    before = [state(d) for d in directories]

    plan = json_output(hactl("recover", *directories, "--format", "json"))

    assert [state(d) for d in directories] == before, "a dry run changes nothing"
    (chosen,) = [d for d in plan["directories"] if d["chosen"]]
    assert chosen["directory"] != str(directories[1])
    assert plan["refusal"] == ""
    survivor = int(chosen["controller-id"])

    done = hactl("recover", *directories, "--apply")
    assert done.returncode == 0, done.stdout + done.stderr
    assert identity(directories[2 - survivor])["superseded"]["number"] == 2

    cluster.start(survivor)
    cluster.wait(lambda: cluster.serving(survivor), "the recovered one serves alone")
    assert cluster.roles(survivor) == {survivor: "voter"}
    assert cluster.epoch(survivor) == 2
    cluster.start(*(n for n in range(3) if n != survivor))
    cluster.wait(lambda: cluster.role_counts(survivor) == (3, 0, 0), "the others are members again", 60)
    cluster.wait(lambda: cluster.serving(0, 1, 2), "all serve")
    insert(cluster, range(3), [20])
    assert rows(cluster, range(3)) == list(range(21)), "every acknowledged row is there"
    cluster.wait(lambda: not cluster.status(survivor)["cluster"]["dropped"], "those left behind have all been seen")


@pytest.mark.long
def test_documented_command_recovers_the_newest_data_into_a_stale_directory(cluster):
    cluster.form(3)
    insert(cluster, range(3), range(5))
    cluster.kill(0)
    insert(cluster, [1, 2], range(5, 10))
    cluster.kill(1, 2)
    paths = {path: cluster.state_dir(n) for n, path in enumerate(["/var/lib/ha-controller", "/mnt/1", "/mnt/2"])}
    words = [paths.get(word, word) for word in block("recover", "Recover with hactl").split()[1:]]

    for done in (hactl(*words), hactl(*words, "--apply")):
        assert done.returncode == 0, done.stdout + done.stderr

    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "the recovered one serves alone")
    assert rows(cluster, [0]) == list(range(10))


@pytest.mark.long
def test_recover_reads_last_index_of_log_with_large_entry(cluster):
    cluster.form(1)
    insert(cluster, [0], [1])
    data = cluster.state_dir(0) / "dqlite"
    before = disk_log.last_entry_on_disk(data)

    async def write() -> None:
        where = database(cluster, [0])

        async def large(tx):
            await tx.execute("CREATE TABLE large AS SELECT zeroblob(68000000) AS z")

        await where.run(large, deadline_seconds=60)
        where.close()

    asyncio.run(write())
    running = disk_log.last_entry_on_disk(data)
    insert(cluster, [0], [2])
    cluster.kill(0)

    known = identity(cluster.state_dir(0))
    last = node.last_entry(data, known["dqlite-id"], node_name(known["controller-id"], known["dqlite-id"]))
    assert before < running < last
    assert disk_log.last_entry_on_disk(data) == last
    (found,) = json_output(hactl("recover", cluster.state_dir(0), "--format", "json"))["directories"]
    assert (found["term"], found["index"], found["damage"]) == (last.term, last.index, "")


@pytest.mark.long
def test_recover_from_an_older_log_reports_what_is_lost(cluster):
    cluster.form(3)
    insert(cluster, range(3), range(5))
    behind = next(n for n in range(3) if n != cluster.leader(0))
    # What it will know of the others without them, which it writes down a moment after they came.
    known = lambda: {k.controller_id for k in Store(cluster.state_dir(behind)).members().known}  # noqa: E731
    cluster.wait(lambda: known() == {"0", "1", "2"}, "it has written down who the members are")
    cluster.kill(behind)
    others = [n for n in range(3) if n != behind]
    insert(cluster, others, range(5, 30))
    cluster.kill(*others)

    directories = [cluster.state_dir(behind), cluster.state_dir(others[0])]
    refused = json_output(hactl("recover", *directories, "--format", "json"))
    (newest,) = [d for d in refused["directories"] if d["chosen"]]
    assert newest["controller-id"] == str(others[0])

    plan = json_output(hactl("recover", *directories, "--use", directories[0], "--format", "json"))
    (loss,) = plan["losses"]
    assert loss["directory"] == str(directories[1])
    assert loss["entries"] >= 25
    assert {k["controller-id"] for k in plan["not-given"]} == {str(others[1])}

    done = hactl("recover", *directories, "--use", directories[0], "--apply")
    assert done.returncode == 0, done.stderr
    assert f"{loss['entries']} entries" in done.stdout
    assert "their instances keep running" in " ".join(done.stdout.split()), (
        "the output must explain machines that only the lost data knew"
    )
    cluster.start(behind)
    cluster.wait(lambda: cluster.serving(behind), "it serves")
    assert rows(cluster, [behind]) == list(range(5))


def test_data_without_an_identity_stays_in_place_and_is_recovered(cluster):
    cluster.form(1)
    insert(cluster, [0], range(7))
    cluster.kill(0)
    for name in ("identity.json", "db-state.json"):  # Without these, nothing tells whose data it is.
        (cluster.state_dir(0) / name).unlink(missing_ok=True)
    cluster.configure([0])
    cluster.start(0)
    cluster.wait(lambda: "without an identity file" in reason(cluster, 0), "it waits")
    assert "hactl recover" in cluster.status(0)["waits"][0]["remedy"]
    aside = cluster.state_dir(0) / "dqlite"

    running = hactl("recover", aside, "--into", cluster.state_dir(0), "--apply")
    assert running.returncode == 1
    assert "stop it first" in running.stderr

    cluster.terminate(0)
    assert hactl("recover", aside).returncode == 1, "the target directory is ambiguous"
    done = hactl("recover", aside, "--into", cluster.state_dir(0), "--apply")
    assert done.returncode == 0, done.stdout + done.stderr
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    assert rows(cluster, [0]) == list(range(7))


@pytest.mark.long
def test_rival_epochs_wait_until_recover_chooses_one(cluster):
    """Both wait with the reason "the members are in rival epochs: decide which data counts"."""
    cluster.mode = Mode.IN_PROCESS  # Under the charm, the unit reports the split, and the member does not.
    cluster.form(2)
    insert(cluster, range(2), range(3))
    cluster.kill(0, 1)
    # Each goes on alone while the other is off: what a mistaken operator, or two, can do.
    for n in range(2):
        assert hactl("recover", cluster.state_dir(n), "--apply").returncode == 0
        cluster.start(n)
        cluster.wait(lambda n=n: cluster.serving(n), "it serves alone")
        insert(cluster, [n], [100 + n])
        cluster.kill(n)
    cluster.start(0, 1)
    cluster.wait(
        lambda: any(w["for"] == "epoch" for w in cluster.status(0).get("waits", [])), "the rivals see each other"
    )
    cluster.wait(lambda: "the cluster has split" in cluster.status(0)["cluster"]["problem"], "the split is reported")
    assert not cluster.serving(0)
    saved = hactl("--state-dir", cluster.state_dir(0), "backup", cluster.state_dir(0) / "side.tar")
    assert saved.returncode == 0, saved.stderr
    cluster.terminate(0)
    cluster.terminate(1)

    directories = [cluster.state_dir(n) for n in range(2)]
    undecided = hactl("recover", *directories, "--apply")
    assert undecided.returncode == 1
    assert "--use" in undecided.stdout
    assert hactl("recover", *directories, "--use", directories[1], "--apply").returncode == 0

    cluster.start(0, 1)
    cluster.wait(lambda: cluster.role_counts(1) == (2, 0, 0) and cluster.serving(0, 1), "one cluster", 60)
    assert cluster.epoch(0) == cluster.epoch(1) == 3
    assert rows(cluster, range(2)) == [0, 1, 2, 101]


@pytest.mark.parametrize("tls", [pytest.param(False, marks=pytest.mark.long), True], ids=["plain", "tls"])
def test_recover_on_stopped_member_does_not_supersede_a_live_cluster(tmp_path: Path, tls: bool):
    with Cluster(tmp_path, tls=tls) as cluster:
        _a_stopped_member_of_a_living_cluster(cluster)


def _a_stopped_member_of_a_living_cluster(cluster: Cluster) -> None:
    cluster.form(3)
    cluster.kill(0)
    cluster.wait(lambda: cluster.leader(1) in (1, 2), "the others lead")

    refused = hactl("recover", cluster.state_dir(0), "--apply")

    assert refused.returncode == 1
    assert "is in contact with the leader, member " in refused.stderr
    assert "that cluster is still running" in refused.stderr
    assert "--apply will be refused" in hactl("recover", cluster.state_dir(0)).stdout
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0) and cluster.role_counts(1) == (3, 0, 0), "it comes back as itself", 40)
    assert cluster.epoch(0) == 1


def test_recover_refuses_a_running_controller(cluster):
    cluster.form(1)
    cluster.signal(0, signal.SIGSTOP)

    assert hactl("recover", cluster.state_dir(0), "--apply").returncode == 1
    cluster.signal(0, signal.SIGCONT)
    cluster.wait(lambda: cluster.serving(0), "it serves")


@pytest.mark.long
def test_a_recovery_killed_at_any_step_is_completed_or_undone_by_the_next_start(tmp_path: Path):
    def run(cluster: Cluster, step: int) -> bool:
        cluster.form(1)
        insert(cluster, [0], range(3))
        cluster.kill(0)
        crashed = hactl("recover", cluster.state_dir(0), "--apply", crash=step).returncode == -signal.SIGKILL
        cluster.start(0)
        cluster.wait(lambda: cluster.serving(0), f"it serves after a kill at step {step}", 60)
        assert rows(cluster, [0]) == [0, 1, 2]
        assert cluster.epoch(0) in ((1, 2) if crashed else (2,))
        left = {p.name for p in cluster.state_dir(0).iterdir()}
        assert not left & {"journal.json", "dqlite.new"}
        if cluster.epoch(0) == 2:
            # What there was lies aside, whole, and says so itself.
            (aside,) = (cluster.state_dir(0) / "aside").iterdir()
            (found,) = json_output(hactl("recover", aside, "--into", tmp_path / "x", "--format", "json"))["directories"]
            assert (found["epoch"]["number"], found["damage"], found["problem"]) == (1, "", "")
        return crashed

    assert enumerate_steps(tmp_path, run, at_once=4) > 10, "the steps of a recovery were counted"


@pytest.mark.long
def test_second_recover_resumes_a_killed_one(cluster):
    cluster.form(1)
    insert(cluster, [0], range(3))
    cluster.kill(0)
    for step in (3, 9, 14, 18):
        hactl("recover", cluster.state_dir(0), "--apply", crash=step)
    done = hactl("recover", cluster.state_dir(0), "--apply")
    assert done.returncode == 0, done.stdout + done.stderr
    cluster.start(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    assert rows(cluster, [0]) == [0, 1, 2]


def test_dry_run_from_aside_lists_the_live_data_and_the_serving_members(cluster):
    cluster.form(2)
    here = cluster.state_dir(0)
    insert(cluster, range(2), range(3))
    old = cluster.snapshot(0)
    (here / "aside").mkdir(exist_ok=True)
    old = old.rename(here / "aside" / "storage-1")
    insert(cluster, range(2), range(3, 9))
    words = ("recover", old, "--into", here)

    for force in ((), ("--force",)):
        plan = json_output(hactl(*words, *force, "--format", "json"))
        assert [loss["directory"] for loss in plan["losses"]] == [str(here)]
        assert [loss["controller-id"] for loss in plan["member-losses"]] == ["1"]
    assert "member 1: all writes after index" in hactl(*words, "--force").stdout
    assert not old_storage.is_recovered(old)

    cluster.terminate(0)
    assert hactl(*words, "--force", "--apply").returncode == 0
    assert old_storage.is_recovered(old)


@pytest.mark.parametrize("source", ["", pytest.param("dqlite", marks=pytest.mark.long)])
def test_an_old_machines_data_replaces_a_new_cluster_with_the_option_that_the_refusal_names(
    tmp_path: Path, source: str
):
    with Cluster(tmp_path / "old", block=78) as old, Cluster(tmp_path / "new") as new:
        old.form(2)
        insert(old, range(2), range(5))
        old.kill(0, 1)
        new.settings = {"cluster-uuid": "another"}
        new.form(1)
        new.terminate(0)
        words = ("recover", old.state_dir(0) / source, "--into", new.state_dir(0), "--apply")
        before = state(old.state_dir(0) / "dqlite")

        if not source:
            refusal = hactl(*words)
            assert refusal.returncode == 1
            assert has_facts(refusal.stderr, "cluster loopback", "cluster another", "--force")
        recovery = hactl(*words, "--force")

        assert recovery.returncode == 0, recovery.stderr
        assert state(old.state_dir(0) / "dqlite") == before
        new.start(0)
        new.wait(lambda: new.serving(0), "it serves")
        assert rows(new, [0]) == list(range(5))
        section = new.status(0)["cluster"]
        assert (section["uuid"], section["epoch"]["number"], section["dropped"]) == ("another", 2, [])
        query = {"sql": "SELECT controller_id FROM controller_node"}
        assert new.request(0, "POST", "/sql", document=query)[1]["rows"] == [["0"]]
        query = {"sql": "SELECT count(*) FROM controller_config WHERE key = 'paused-copy'"}
        assert new.request(0, "POST", "/sql", document=query)[1]["rows"] == [[0 if source else 1]]


def test_dry_run_tells_a_cluster_that_nobody_has_used_from_one_with_a_row(cluster):
    def is_unused() -> bool:
        copy = cluster.snapshot(0)
        (entry,) = json_output(hactl("recover", copy, "--force", "--format", "json"))["directories"]
        return entry["unused"]

    cluster.form(1)
    cluster.wait(lambda: cluster.status(0)["workers"]["ready"], "the workers have created their tables")
    relation_user = {"user": "shop@relation", "password": "the password of a relation"}
    cluster.wait(lambda: cluster.request(0, "POST", "/users/add-application", 20, relation_user)[0] == 200, "a user")
    assert is_unused()

    for sql in ("CREATE TABLE mine (n)", "INSERT INTO mine VALUES (1)"):
        assert hactl("--state-dir", cluster.state_dir(0), "sql", "--write", "--yes", sql).returncode == 0
    assert not is_unused()
