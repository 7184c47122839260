"""Restoring one job's database on real controllers, while other jobs keep running."""

import asyncio
import contextlib
import re
import sqlite3

import pytest

from clusters import imports
from controller.scheduler import restoring
from controller.unit import job_databases
from dbaccessor import errors
from dbaccessor.backup import loading
from message_facts import has_facts
from samples import job_files

# Each process of these jobs numbers its rows from 0, and continues after an error.
WRITER = """
    @job(schema="CREATE TABLE step (pid, number)")
    def {name}(run):
        for number in range(100_000):
            try:
                run.db.execute("INSERT INTO step VALUES (?, ?)", (os.getpid(), number))
            except Exception:
                pass
            time.sleep(0.05)
"""
COUNTER = """
    @job(cron="@yearly", schema={schema}, per_model={per_model})
    def {name}(run):
        run.db.execute("INSERT INTO tally (model) VALUES (?)", (run.model,))
"""
FIRST_PATCH = "CREATE TABLE tally (model)"


def counter(name, *patches, per_model=False):
    return COUNTER.format(name=name, schema=[FIRST_PATCH, *patches], per_model=per_model)


def back_up(cluster, name, *options):
    cluster.ask("backup", cluster.root / name, *options)
    return cluster.root / name


def restore(cluster, file, database, on=0):
    """Return controllerd's response, and the file for the old content."""
    old_copy = cluster.root / "backups" / job_databases.name_old_copy(database)
    request = {"file": str(file), "database": database, "old_copy": str(old_copy)}
    return cluster.request(on, "POST", "/jobs/restore", 180, request)[1], old_copy


def interrupt_large_restore(cluster, backup, database):
    """Leave the database with an unfinished replacement."""

    async def fail():
        raise errors.Refused("killed")

    async def load():
        async with restoring.open_content(backup, database) as (_, source):
            await loading.Load(cluster.connector(0), database, old_copy=cluster.root / "large.sqlite").run(source)

    with pytest.MonkeyPatch.context() as patch, pytest.raises(errors.Refused, match="killed"):
        patch.setattr(loading, "_USABLE_SHARE", 0)
        imports.after_first_step(patch, fail)
        asyncio.run(load())


def run_once(cluster, name, *options):
    cluster.ask("run-job", name, "--wait", *options)


def count(cluster, database, table="tally"):
    return next(iter(cluster.rows(database, f"SELECT count(*) FROM {table}")), [0])[0]


def saved_rows(old_copy, sql):
    with contextlib.closing(sqlite3.connect(f"{old_copy.as_uri()}?immutable=1", uri=True)) as database:
        return [list(row) for row in database.execute(sql)]


def test_restored_database_gets_its_missing_patches_and_the_old_content_can_be_put_back(single):
    single.install("patched", "1", counter("patched"))
    run_once(single, "patched")
    backup = back_up(single, "patched.tar")
    single.install("patched", "2", counter("patched", "ALTER TABLE tally ADD note DEFAULT 'new'"))
    run_once(single, "patched")
    run_once(single, "patched")

    response, old_copy = restore(single, backup, "job-patched")

    assert (response.get("job"), single.job("patched")["state"]) == ("patched", "paused"), response
    assert single.rows("job-patched", "SELECT * FROM tally") == [[None]]
    single.ask("resume-job", "patched")
    run_once(single, "patched")
    assert single.rows("job-patched", "SELECT note FROM tally") == [["new"]] * 2

    handed_over = old_copy.rename(old_copy.with_name(f"controller-1-{old_copy.name}"))
    assert restore(single, handed_over, "job-patched")[0] == {"job": "patched", "model": "", "made": ""}
    run_once(single, "patched")
    assert count(single, "job-patched") == 4
    single.wait(lambda: "restore job-patched from patched.tar" in single.history(), "the history has the restore")


def test_database_is_restored_from_the_data_history(single):
    single.install("undone", "1", counter("undone"))
    run_once(single, "undone")

    def times_with_one_row():
        timeline = single.hactl("timeline", "--namespace", "job-undone", "SELECT count(*) FROM tally").stdout
        return re.findall(r"(\S+) +1$", timeline, re.MULTILINE)

    single.wait(times_with_one_row, "the history has the row")
    at = times_with_one_row()[-1]
    single.ask("sql", "--namespace", "job-undone", "--write", "--yes", "DELETE FROM tally")

    response, _ = restore(single, back_up(single, "undone.tar", "--namespace=job-undone", f"--at={at}"), "job-undone")

    assert count(single, "job-undone") == 1, response


def test_refused_restore_neither_pauses_the_job_nor_changes_its_data(single):
    too_early = back_up(single, "early.tar")
    single.install("intact", "1", counter("intact") + counter("other"))
    run_once(single, "intact")
    run_once(single, "other")
    backup = back_up(single, "intact.tar")
    (truncated := single.root / "truncated.tar").write_bytes(backup.read_bytes()[:-20_000])
    _, old_copy_of_other = restore(single, backup, "job-other")
    (damaged := single.root / job_databases.name_old_copy("job-intact")).write_bytes(b"damaged" * 1000)

    for file, database, facts in [
        (too_early, "job-intact", ["has no database job-intact"]),
        (truncated, "job-intact", ["truncated.tar"]),
        (old_copy_of_other, "job-intact", [old_copy_of_other.name]),
        (damaged, "job-intact", [damaged.name]),
        (backup, "job-absent", ["job-absent", "list-jobs"]),
        (backup, "controller", ["no installed job"]),
    ]:
        response, old_copy = restore(single, file, database)
        assert (response["error"], old_copy.exists()) == ("Refused", False)
        assert has_facts(response["reason"], *facts)

    assert single.job("intact")["state"] not in ("stopping", "paused")
    assert count(single, "job-intact") == 1


def test_restore_is_refused_if_the_old_content_cannot_be_saved(single):
    single.install("unsaved", "1", counter("unsaved"))
    run_once(single, "unsaved")
    backup = back_up(single, "unsaved.tar")
    run_once(single, "unsaved")
    request = {"file": str(backup), "database": "job-unsaved", "old_copy": str(backup / "old.sqlite")}

    _, response = single.request(0, "POST", "/jobs/restore", 180, request)

    assert has_facts(response["reason"], "cannot be saved", "stays paused", "resume-job")
    assert count(single, "job-unsaved") == 2


def test_interrupted_restore_of_a_large_database_can_be_repeated(single):
    single.install("large", "1", counter("large"))
    run_once(single, "large")
    backup = back_up(single, "large.tar")
    single.ask("pause-job", "large")
    interrupt_large_restore(single, backup, "job-large")

    assert restore(single, backup, "job-large")[0].get("job") == "large"
    assert count(single, "job-large") == 1


@pytest.mark.slow
def test_destroyed_model_leaves_no_unfinished_restore_that_prevents_backups(cluster):
    cluster.constants["controller.scheduler.pruning._EVERY_SECONDS"] = 0.5
    cluster.ready(1).ask("add-model", "shop")
    cluster.install("orphan", "1", counter("orphan", per_model=True))
    cluster.wait(lambda: len(cluster.jobs("orphan")) == 2, "both models have the job")
    run_once(cluster, "orphan")
    database = cluster.jobs("orphan")[1]["database"]
    cluster.ask("pause-job", "orphan")
    interrupt_large_restore(cluster, back_up(cluster, "before.tar"), database)

    cluster.ask("destroy-model", "shop", "--yes")

    listed = f"namespace_list WHERE namespace = '{database}'"
    cluster.wait(lambda: cluster.rows("controller", f"SELECT count(*) FROM {listed}") == [[0]], "it is deleted", 60)
    back_up(cluster, "after.tar")


def test_only_the_copy_of_one_model_is_paused_and_restored(single):
    single.ask("add-model", "shop")
    single.install("visit", "1", counter("visit", per_model=True))
    single.wait(lambda: len(single.jobs("visit")) == 2, "both models have the job")
    run_once(single, "visit")
    backup = back_up(single, "visit.tar")
    run_once(single, "visit")
    databases = [job["database"] for job in single.jobs("visit")]

    response, _ = restore(single, backup, databases[1])

    assert response.get("model") == "shop", response
    assert [job["state"] == "paused" for job in single.jobs("visit")] == [False, True]
    assert [count(single, database) for database in databases] == [2, 1]


def test_job_that_is_resumed_early_never_writes_across_the_switch(single):
    single.install("eager", "1", WRITER.format(name="eager"))
    single.wait(lambda: count(single, "job-eager", "step"), "the job writes")
    backup = back_up(single, "eager.tar")  # Its fence has the token of the running process.
    (old_pid,) = single.rows("job-eager", "SELECT pid FROM step")[0]
    query = f"SELECT max(number) FROM step WHERE pid = {old_pid}"
    [[at_backup]] = single.rows("job-eager", query)
    single.wait(lambda: single.rows("job-eager", query) > [[at_backup + 1]], "the job has written more")

    async def switch():
        async with restoring.open_content(backup, "job-eager") as (_, source):
            await loading.Load(single.connector(0), "job-eager", old_copy=single.root / "eager.sqlite").run(source)

    asyncio.run(switch())

    single.wait(lambda: count(single, "job-eager", f"step WHERE pid != {old_pid}"), "a new process writes", 40)
    assert single.rows("job-eager", query) <= [[at_backup]]


@pytest.mark.slow
def test_job_of_a_new_cluster_gets_a_database_whose_fence_is_from_a_later_epoch(single, cluster):
    single.install("moved", "1", counter("moved"))
    run_once(single, "moved")
    single.ask("pause-job", "moved")
    single.ask("sql", "--namespace", "job-moved", "--write", "--yes", "UPDATE fence SET epoch = 99")
    cluster.ready(1).install("moved", "1", counter("moved"))

    response, old_copy = restore(cluster, back_up(single, "moved.tar"), "job-moved")

    assert not old_copy.exists(), response
    run_once(cluster, "moved")
    assert count(cluster, "job-moved") == 2


@pytest.mark.slow
def test_restore_stops_the_run_on_another_controller_and_leaves_other_jobs_running(cluster):
    cluster.ready(3).install("work", "1", WRITER.format(name="steady") + WRITER.format(name="bystander"))
    cluster.wait(lambda: count(cluster, "job-steady", "step") and count(cluster, "job-bystander", "step"), "both write")
    backup = back_up(cluster, "all.tar")
    steps = "SELECT pid, number FROM step"
    at_backup = count(cluster, "job-steady", "step")
    cluster.wait(lambda: count(cluster, "job-steady", "step") > at_backup, "the job has written more")
    acknowledged = cluster.rows("job-steady", steps)
    bystander_steps = cluster.rows("job-bystander", steps)
    holder = int(cluster.until("steady", "holder")["holder"])

    response, old_copy = restore(cluster, backup, "job-steady", on=(holder + 1) % 3)

    assert response.get("job") == "steady", response
    saved = saved_rows(old_copy, steps)
    restored = cluster.rows("job-steady", steps)
    assert not job_files.is_alive(saved[-1][0])
    assert saved[: len(acknowledged)] == acknowledged
    assert 0 < len(restored) <= at_backup
    assert restored == saved[: len(restored)]
    assert cluster.rows("job-bystander", steps)[: len(bystander_steps)] == bystander_steps
    assert cluster.job("bystander")["state"] != "paused"
    cluster.ask("resume-job", "steady")
    cluster.wait(lambda: count(cluster, "job-steady", "step") > len(restored), "the job continues")
