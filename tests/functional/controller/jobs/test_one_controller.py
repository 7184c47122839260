"""Jobs on one real controller: their databases, settings and failures, and which packages are rejected."""

import importlib.metadata
import json
import re
import resource
import subprocess
import sys
from pathlib import Path

import pytest

from clusters.loopback import LIB
from contracts import job_database
from controller.unit import charm_settings, unix_http
from message_facts import has_facts
from samples import job_files, wheel_files

PAGE = Path(__file__).parents[4] / "docs" / "how-to" / "run-a-job.md"
RELEASED = Path(__file__).parents[3] / "golden" / "released-docs"


def test_the_database_behaves_as_under_the_harness(single):
    single.install("checks", "1", Path(job_database.__file__).read_text())

    for name in ("blocking", "awaiting", "forgetful", "hasty"):
        single.ask("run-job", name)

    single.wait(lambda: all(job["last-success"] or job["last-error"] for job in single.jobs("")), "all have run")
    failures = {job["name"]: job["last-error"] for job in single.jobs("")}
    assert has_facts(failures.pop("forgetful"), "RuntimeError", "without calling commit()", "rolled back")
    assert has_facts(failures.pop("hasty"), "RuntimeError", "async_db.execute", "without `await`")
    assert failures == {"awaiting": "", "blocking": ""}
    single.wait(lambda: "(and 1 more: " in single.hactl("status").stdout, "the status counts the other failure")
    assert has_facts(single.hactl("remove-workers", "hasty").stderr, "hasty", "job", "pause", "package checks")
    assert single.rows("job-forgetful", "SELECT count(*) FROM parent") == [[0]]


def test_job_and_hactl_get_local_times_in_their_own_zones_and_whole_text(single):
    program = """
        @job(cron="@yearly", schema="CREATE TABLE seen (text, at DEFAULT (time(0, 'unixepoch', 'localtime')))")
        def local(run):
            for zone in ("ONE-01:01", "TWO-02:02"):
                os.environ["TZ"] = zone
                time.tzset()
                assert run.db.execute("INSERT INTO seen (text) VALUES (char(0, 97)) RETURNING text").scalar() == "\\0a"
    """
    single.install("local", "1", program)
    single.ask("run-job", "local")
    single.until("local", "last-success")
    command = [sys.executable, "-m", "controller.cli", "--state-dir", single.state_dir(0), "sql", "--format", "json"]
    environment = {"PYTHONPATH": str(LIB), "TZ": "ODD-03:17"}

    def ask(*words):
        output = subprocess.check_output([*command, "--database", "job-local", *words], env=environment, timeout=60)
        return json.loads(output)

    ask("--write", "--yes", "INSERT INTO seen (text) VALUES ('b')")
    answer = ask("SELECT *, time('12:00', 'utc') FROM seen")

    stored = [["\0a", "01:01:00"], ["\0a", "02:02:00"], ["b", "03:17:00"]]
    assert answer["rows"] == [[*row, "08:43:00"] for row in stored]


def test_job_and_hactl_can_vacuum(single):
    program = """
        @job(cron="@yearly", schema="CREATE TABLE t (a)")
        def tidy(run):
            run.db.executescript("INSERT INTO t VALUES (zeroblob(99999)); DELETE FROM t")
            run.db.execute("VACUUM")
    """
    single.install("tidy", "1", program)
    single.ask("run-job", "tidy")
    single.until("tidy", "last-success")
    assert single.rows("job-tidy", "PRAGMA freelist_count") == [[0]]

    for sql in ("INSERT INTO t VALUES (zeroblob(99999))", "DELETE FROM t", "VACUUM"):
        assert single.hactl("sql", "--database", "job-tidy", "--write", "--yes", sql).returncode == 0
    assert single.rows("job-tidy", "PRAGMA freelist_count") == [[0]]


def test_changed_settings_restart_the_job_and_its_secret_is_never_shown(single):
    secret, pid = "not-a-real-token", single.pid(0)
    program = """
        @job(settings={"mode": "idle"}, secrets=["token"], schema="CREATE TABLE seen (mode, token, proxy)")
        def feed(run):
            mode, token = run.settings["mode"], run.settings["token"]
            run.db.execute("INSERT INTO seen VALUES (?, ?, ?)", (mode, token[::-1], os.environ.get("https_proxy")))
            time.sleep(600) if mode == "idle" else sys.exit(f"{token} is refused by {os.environ['https_proxy']}")
    """
    single.install("feed", "1", program)
    single.wait(lambda: "job feed is waiting: token is not set" in single.hactl("status").stdout, "the status says why")
    assert "the job declares mode, token" in single.hactl("job-config", "feed", "tokn=x").stderr
    (file := single.root / "token").write_text(f"{secret}\r\n")

    shown = single.hactl("job-config", "feed", "--file", f"token={file}").stdout
    single.wait(lambda: single.rows("job-feed", "SELECT * FROM seen"), "it starts")
    proxy = "http://me:proxy-password@127.0.0.1:9"
    charm = {"settings": {"feed": {"mode": "fail"}}, "proxy": {"https_proxy": proxy}}
    (single.state_dir(0) / charm_settings.FILE_NAME).write_text(json.dumps(charm))
    try:
        error = single.until("feed", "last-error")["last-error"]
        refused = single.hactl("job-config", "feed", "mode=idle").stderr
        single.wait(lambda: "is refused" in single.history(), "the history has the failure")
        single.wait(lambda: "is refused" in single.status(0)["cluster"]["problem"], "the status has the failure")
        status = single.hactl("status")
    finally:
        (single.state_dir(0) / charm_settings.FILE_NAME).unlink()

    rows = single.rows("job-feed", "SELECT DISTINCT * FROM seen")
    assert rows[:2] == [["idle", secret[::-1], rows[0][2]], ["fail", secret[::-1], proxy]]
    assert error == "SystemExit: *** is refused by http://me:***@127.0.0.1:9"
    assert "is set by the charm's option job-settings" in refused
    assert (status.returncode, single.pid(0), single.alive(0)) == (3, pid, True)
    metrics = unix_http.request(single.state_dir(0) / unix_http.CONTROL, "GET", "/metrics")[1].decode()
    assert 'ha_controller_job_failing{model="",name="feed"} 1.0' in metrics
    ours = [shown, status.stdout, single.history(), metrics, (single.root / "0.log").read_text()]
    ours.append(single.hactl("engine", "--format", "json").stdout)
    assert "(secret)" in shown and not [text for text in ours if secret in text or "proxy-password" in text]


def test_each_package_has_its_own_dependencies(single):
    for name, version in (("old", "1"), ("new", "2")):
        program = f"import msgspec\n@job(every=1)\ndef {name}():\n    sys.exit(msgspec.VERSION)\n"
        dependency = wheel_files.wheel(single.root, "msgspec", version, {"msgspec.py": f"VERSION = 'v{version}'"})
        single.ask("install-workers", job_files.archive(job_files.wheel(single.root, name, "1", program), dependency))

    assert [single.until(name, "last-error")["last-error"][-2:] for name in ("old", "new")] == ["v1", "v2"]
    assert [wheel["name"] for wheel in single.ask("workers")["installed"]] == ["new", "old"]


def test_failed_trial_changes_nothing(single):
    def program(*patches, top="", column="at", arguments="every=1"):
        schema = ["CREATE TABLE tick (at)", *patches]
        insert = f"INSERT INTO tick ({column}) VALUES (1), (1)"
        return f"{top}\n@job({arguments}, schema={schema!r})\ndef clock(run):\n    run.db.execute({insert!r})\n"

    def refusal(text, name="clock", **files):
        file = job_files.wheel(single.root, name, "2", text, files)
        status, answer = single.request(0, "POST", "/workers/install", 60, {"id": "bad", "file": str(file)})
        assert status == 400 and answer["reason"].startswith("nothing was changed")
        return answer["reason"]

    single.install("clock", "1", program())
    single.until("clock", "last-success")
    rename, metadata = "ALTER TABLE tick RENAME COLUMN at TO seen", "Name: clock\nVersion: 2\nRequires-Dist: absent\n"

    assert "UNIQUE constraint failed" in refusal(program(rename, "CREATE UNIQUE INDEX once ON tick (seen)"))
    assert "0002-patch.sql: no such table" in refusal(program("DROP TABLE absent"))
    assert "0001-patch.sql has changed" in refusal(program().replace("tick (at)", "tick (at, more)", 1))
    assert "No module named 'absent'; in pyproject.toml" in refusal(program(top="import absent"))
    assert "signal 6" in refusal(program(rename, top="os.abort()"))
    assert "not a five-field cron expression" in refusal(program(rename, arguments="cron='nightly'"))
    assert "needs absent" in refusal(program(), **{"clock-2.dist-info/METADATA": metadata})
    assert "has a module controller" in refusal(program(), **{"controller/__init__.py": ""})
    assert "SQLite reserves the name journal" in refusal("@job\ndef journal(): pass")
    assert "no longer has an entry point" in refusal("")
    assert "both define a job named clock" in refusal(program(), name="other")
    mail = "@job(secrets=['token'])\ndef mail_eu(run): pass\n@job(secrets=['eu_token'])\ndef mail(run): pass"
    assert has_facts(refusal(mail, name="mail"), "mail-eu-token", "rename")

    assert single.rows("job-clock", "SELECT name FROM pragma_table_info('tick')") == [["at"]]
    assert (single.job("clock")["package"], single.job("clock")["last-error"].count("Error")) == ("clock 1", 0)
    single.ask("pause-job", "clock")
    single.install("clock", "3", program(f"-- needs version 3\n{rename}", column="seen"))
    assert single.rows("job-clock", "SELECT at FROM tick"), "the trial has kept its patch"
    single.ask("resume-job", "clock")
    single.wait(lambda: single.rows("job-clock", "SELECT seen FROM tick"), "the patch has run")
    assert "marked as breaking this version" in refusal(program())


@pytest.mark.parametrize(
    "path", [pytest.param(PAGE, id="today"), pytest.param(RELEASED / PAGE.name, id="released", marks=pytest.mark.long)]
)
def test_how_to_guide_works_as_written(single, tmp_path, path):
    page = path.read_text()
    program, test = re.findall(r"```python\n(.*?)```", page, re.DOTALL)[:2]
    (tmp_path / "census.py").write_text(program)
    (tmp_path / "test_census.py").write_text(test)
    (tmp_path / "pyproject.toml").write_text(re.findall(r"```toml\n(.*?)```", page, re.DOTALL)[0])
    (tmp_path / "bin").mkdir()
    for name, module in {
        "hactl": f"controller.cli --state-dir {single.state_dir(0)}",
        "pip": "pip",
        "pytest": "pytest",
    }.items():
        (tmp_path / "bin" / name).write_text(f'#!/bin/sh\nexec {sys.executable} -m {module} "$@"\n')
        (tmp_path / "bin" / name).chmod(0o755)
    environment = {
        "PATH": f"{tmp_path / 'bin'}:/usr/bin:/bin",
        "PYTHONPATH": str(PAGE.parents[2] / "lib"),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PIP_NO_INDEX": "1",
        "PIP_NO_BUILD_ISOLATION": "0",
        "PIP_NO_CACHE_DIR": "1",  # pip reads 0 as "no isolation".
    }
    verbs = "try-job|install-workers|run-job|job-runs|jobs"
    typed = re.findall(rf"^(?:pytest|pip wheel|tar|hactl (?:{verbs}))\b.*", page, re.M)

    for line in typed:
        command = f"{line} --force" if "--slot" in line else line  # The page's slot has no failed run here.
        done = subprocess.run(["sh", "-c", command], cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"

    assert len(typed) == 9
    assert len(program.splitlines()) <= 12
    single.until("census", "last-success")
    assert single.rows("job-census", "SELECT DISTINCT controller FROM census") == [["0"]]


@pytest.mark.long
def test_sqlalchemy_runs_on_the_jobs_database(single):
    program = """
        import sqlalchemy

        @job(cron="@yearly")
        def alchemy(run):
            engine = sqlalchemy.create_engine("dbaccessor://", creator=run.connect)
            table = sqlalchemy.Table("t", sqlalchemy.MetaData(), sqlalchemy.Column("n", sqlalchemy.Integer))
            table.metadata.create_all(engine)
            with engine.begin() as connection:
                connection.execute(table.insert(), [{"n": 1}, {"n": 2}])
                connection.execute(table.insert().values(n=sum(connection.scalars(table.select()))))
    """
    files = {
        str(file): file.read_text()
        for name in ("sqlalchemy", "typing_extensions")
        for file in importlib.metadata.files(name)
        if file.suffix == ".py"
    }
    single.ask("install-workers", job_files.wheel(single.root, "alchemy", "1", program, files))
    single.ask("run-job", "alchemy")

    single.wait(lambda: single.job("alchemy")["last-success"] or single.job("alchemy")["last-error"], "its end")

    assert single.job("alchemy")["last-error"] == ""
    assert single.rows("job-alchemy", "SELECT n FROM t") == [[1], [2], [3]]


@pytest.mark.long
def test_longest_statement_does_not_cause_a_lost_lease(single):
    program = """
        @job(cron="@yearly", schema="CREATE TABLE bulk (a, b, c)")
        def bulk(run):
            run.db.execute("INSERT INTO bulk VALUES " + ",".join(["(1,2,3)"] * 120_000))
    """
    single.install("bulk", "1", program)
    single.ask("run-job", "bulk")

    single.wait(lambda: single.job("bulk").get("last-success") or single.job("bulk").get("last-error"), "its end", 100)

    assert single.job("bulk")["last-error"] == "" and "was lost" not in (single.root / "0.log").read_text()


@pytest.mark.long
def test_per_model_job_database_is_deleted_with_its_model(cluster):
    cluster.constants["controller.scheduler.pruning._EVERY_SECONDS"] = 0.5
    program = """
        @job(every=1, per_model=True, schema="CREATE TABLE seen (model)")
        def visit(run):
            run.db.execute("INSERT INTO seen VALUES (?)", (run.model,))
    """
    cluster.ready(1).install("visit", "1", program)
    cluster.ask("add-model", "shop")
    cluster.wait(lambda: [bool(job["last-success"]) for job in cluster.jobs("visit")] == [True] * 2, "both have run")

    own, shop = cluster.jobs("visit")
    assert cluster.rows(shop["database"], "SELECT DISTINCT model FROM seen") == [["shop"]]
    assert [job["state"] for job in cluster.ask("pause-job", "visit", "-m", "controller")["jobs"]] == ["paused"]
    assert cluster.jobs("visit")[1]["state"] != "paused"
    cluster.ask("pause-job", "visit")
    cluster.ask("add-model", "later")
    assert [job["state"] for job in cluster.jobs("visit")] == ["paused"] * 3
    cluster.ask("resume-job", "visit", "-m", "later")
    cluster.wait(lambda: cluster.jobs("visit")[1]["last-success"], "the later model has run")
    for model in ("shop", "later"):
        cluster.ask("destroy-model", model, "--yes")

    listed = "SELECT namespace FROM namespace_list WHERE namespace LIKE 'job-%'"
    cluster.wait(lambda: cluster.rows("controller", listed) == [[own["database"]]], "its database is deleted")
    cluster.wait(
        lambda: len(cluster.rows("controller", "SELECT * FROM controller_job WHERE model != ''")) == 1, "its record too"
    )


@pytest.mark.long
def test_restore_runs_the_backups_version_and_repeats_no_slot(cluster):
    slots, backup = cluster.root / "slots", cluster.root / "backup.tar"
    program = """
        @job(every=4, schema="CREATE TABLE invoice (n); INSERT INTO invoice VALUES (1), (2), (3)")
        def billing(run):
            print(run.slot, file=open({slots!r}, "a"))
            run.db.execute("DELETE FROM invoice WHERE {condition}")
    """
    cluster.ready(1).install("billing", "1", program.format(slots=str(slots), condition="n < 0"))
    cluster.until("billing", "last-success")
    cluster.ask("backup", backup)
    cluster.install("billing", "2", program.format(slots=str(slots), condition="n > 0"))
    cluster.wait(lambda: cluster.rows("job-billing", "SELECT count(*) FROM invoice") == [[0]], "version 2 does harm")

    cluster.terminate(0)
    assert "billing 1" in cluster.hactl("restore", backup, "--put-aside", "--force").stderr
    before = len(slots.read_text().splitlines())
    cluster.start(0)

    cluster.wait(lambda: len(slots.read_text().splitlines()) > before + 1, "it runs again")
    assert cluster.rows("job-billing", "SELECT count(*) FROM invoice") == [[3]]
    assert (started := slots.read_text().splitlines()) == sorted(set(started))


def test_a_job_cannot_dump_core_even_to_a_pipe(single):
    program = """
        @job()
        def limits(run):
            import resource
            sys.exit(f"core limit {resource.getrlimit(resource.RLIMIT_CORE)}")
    """
    single.install("limits", "1", program)

    limit = min(abs(resource.getrlimit(resource.RLIMIT_CORE)[1]), 1)
    assert f"core limit ({limit}, {limit})" in single.until("limits", "last-error")["last-error"]


@pytest.mark.long
def test_a_job_runs_although_creating_its_database_is_slow(cluster):
    cluster.program = ["-m", "programs.slow_creation_controllerd"]
    program = """
        @job(cron="@yearly", schema="CREATE TABLE seen (n)")
        def patient(run):
            run.db.execute("INSERT INTO seen VALUES (1)")
    """
    cluster.ready(1).install("patient", "1", program)

    cluster.ask("run-job", "patient")

    cluster.until("patient", "last-success")
    assert cluster.rows("job-patient", "SELECT n FROM seen") == [[1]]
