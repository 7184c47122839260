"""`hactl install-workers` on real controllers: the manual's example worker, new versions of it, and broken ones."""

import itertools
import os

import pytest

from clusters import hactl
from clusters.loopback import Cluster
from controller.controllerd.manifolds import PRIMARY
from controller.unit import hold
from message_facts import has_facts
from samples import wheel_files


def install(cluster: Cluster, wheel):
    return hactl.run(cluster.state_dir(0), "install-workers", str(wheel), "--timeout", "120")


def holders(cluster: Cluster, n: int = 0) -> list[list[str]]:
    """Return the holder and the token of each row of the census, in order."""
    status, found = cluster.request(n, "GET", "/models", 25)
    database = f"model-{found['models'][0]['uuid']}" if status == 200 else ""
    question = {"namespace": database, "sql": "SELECT holder, token FROM census ORDER BY number", "limit": 100_000}
    return cluster.request(n, "POST", "/sql", 25, question)[1].get("rows", [])


def assert_counts(cluster: Cluster, n: int = 0) -> None:
    before = len(holders(cluster, n))
    cluster.wait(lambda: len(holders(cluster, n)) > before, "the worker writes")
    tokens = [tuple(map(int, token.split("."))) for (_, token), _ in itertools.groupby(holders(cluster, n))]
    assert tokens == sorted(set(tokens))


def loaded(cluster: Cluster, n: int) -> list[str]:
    return [path.name for path in (cluster.state_dir(n) / "workers").glob("*/census-*.dist-info")]


def starts(cluster: Cluster, n: int) -> int:
    return (cluster.root / f"{n}.log").read_text().count(", libdqlite ")


def form(cluster: Cluster, count: int) -> None:
    cluster.form(count)
    cluster.wait(lambda: all(cluster.status(n)["workers"]["ready"] for n in range(count)), "the workers are ready")


@pytest.mark.slow
@pytest.mark.long
def test_install_of_broken_worker_stops_at_the_first_controller(cluster: Cluster, tmp_path):
    form(cluster, 3)

    refused = install(cluster, wheel_files.census(tmp_path, "0", at_import="import absent"))
    failed = install(cluster, wheel_files.census(tmp_path, "1", at_start="raise OSError('no cloud')"))

    assert (refused.returncode, "cannot be imported" in refused.stderr) == (1, True)
    assert failed.returncode == 1
    assert has_facts(failed.stderr, "rolled back", "census 1", "worker census", "model controller", "OSError: no cloud")
    assert sorted(starts(cluster, n) for n in range(3)) == [1, 1, 3]
    first = max(range(3), key=lambda n: starts(cluster, n))
    cluster.wait(lambda: "no cloud" in (cluster.status(first)["workers"]["note"] or ""), "its status says why")
    cluster.wait(lambda: hactl.run(cluster.state_dir(0), "status").returncode == 0, "healthy")
    assert hactl.ask(cluster.state_dir(0), "sql", "SELECT count(*) FROM controller_wheel")["rows"] == [[0]]


@pytest.mark.long
@pytest.mark.timeout(400)
def test_install_upgrade_join_and_remove(cluster: Cluster, tmp_path):
    form(cluster, 3)
    assert install(cluster, wheel_files.census(tmp_path)).returncode == 0
    assert_counts(cluster)
    large = wheel_files.wheel(tmp_path, "ballast", "1", {"ballast.bin": os.urandom(31 << 20)})
    assert (done := install(cluster, large)).returncode == 0, done.stderr

    cluster.kill(2)
    waiting = hactl.run(
        cluster.state_dir(0), "install-workers", str(wheel_files.census(tmp_path, "2")), "--timeout", "4"
    )
    assert "waits: the quorum would be lost" in waiting.stderr
    cluster.configure(range(4))
    cluster.start(2, 3)
    cluster.wait(lambda: all(loaded(cluster, n) == ["census-2.dist-info"] for n in range(4)), "all have version 2", 120)
    # A controller unpacks the wheels before it restarts with them.
    cluster.wait(lambda: hactl.run(cluster.state_dir(0), "workers").stdout.count("up to date") == 4, "the last restart")
    assert_counts(cluster, 3)

    assert hactl.ask(cluster.state_dir(3), "remove-workers", "Census", "ballast")["installed"] == []
    assert [loaded(cluster, n) for n in range(4)] == [[]] * 4


@pytest.mark.long
@pytest.mark.timeout(300)
def test_crashing_package_is_rolled_back_and_backup_restores_packages(cluster: Cluster, tmp_path):
    form(cluster, 1)
    state, backup = cluster.state_dir(0), str(tmp_path / "backup.tar")
    assert install(cluster, wheel_files.census(tmp_path)).returncode == 0
    hactl.ask(state, "backup", backup)

    crashing = wheel_files.census(tmp_path, "2", at_start="import os; os.abort()")
    hactl.ask(state, "install-workers", str(crashing), "--no-wait")
    cluster.wait(lambda: not cluster.alive(0), "the crash")
    cluster.start(0)  # As the service manager does.
    cluster.wait(lambda: "crashed" in hactl.run(state, "workers").stdout, "the rejection")
    assert_counts(cluster)

    hactl.ask(state, "remove-workers", "census")
    cluster.terminate(0)
    assert hactl.ask(state, "restore", backup, "--put-aside", "--partial", "--dry-run")["workers"] == ["census 1"]
    assert (
        "every controller will run: census 1" in hactl.run(state, "restore", backup, "--put-aside", "--partial").stderr
    )
    cluster.start(0)
    cluster.wait(lambda: loaded(cluster, 0) and hactl.run(state, "engine").stdout.count("census") > 1, "it is back")
    cluster.wait(lambda: "up to date" in hactl.run(state, "workers").stdout, "its restart has ended")
    assert_counts(cluster)
    assert "restore backup.tar" in hactl.run(state, "history").stdout


def writing(file) -> str:
    """Return a statement that keeps appending the worker's version and its holder to the file."""
    line = f"print(VERSION, held.holder, file=open({str(file)!r}, 'a'), flush=True)"
    return f"while True: {line}; await asyncio.sleep(0.1)"


def patching(*texts: str) -> str:
    patches = ", ".join(f"schema.parse('000{n}-p.sql', {text!r})" for n, text in enumerate(texts, 1))
    return f"waiting = await databases.create('clock', [{patches}])"


def manifold(cluster: Cluster, n: int, name: str) -> dict:
    return cluster.request(n, "GET", "/report")[1]["manifolds"][name]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_failed_trial_names_its_patches_and_holds_back_the_breaking_one(cluster: Cluster, tmp_path):
    form(cluster, 1)
    texts = (
        "CREATE TABLE t (a)",
        "CREATE TABLE u (a)",
        "ALTER TABLE t RENAME a TO b",
        "-- needs version 7\nDROP TABLE u",
    )

    def reads(sql: str) -> bool:
        return hactl.run(cluster.state_dir(0), "sql", "--namespace", "clock", sql).returncode == 0

    assert install(cluster, wheel_files.plugin(tmp_path, "clock", "1", patching(texts[0]))).returncode == 0
    failed = install(cluster, wheel_files.plugin(tmp_path, "clock", "2", patching(*texts), "sys.exit(4)"))

    said = " ".join(failed.stderr.split())
    assert has_facts(said, "SystemExit: 4", "0002-p.sql", "clock", "has run", "0003-p.sql", "clock", "has not")
    assert reads("SELECT a FROM t")
    assert install(cluster, wheel_files.plugin(tmp_path, "clock", "3", patching(*texts))).returncode == 0
    cluster.wait(lambda: reads("SELECT b FROM t") and not reads("SELECT a FROM u"), "the patches run after the trial")


@pytest.mark.long
@pytest.mark.timeout(400)
def test_only_installed_code_runs_while_restarts_must_wait(cluster: Cluster, tmp_path):
    form(cluster, 3)
    lines = tmp_path / "lines"

    def version(number: int):
        return wheel_files.plugin(tmp_path, "mailer", str(number), writing(lines).replace("VERSION", str(number)))

    assert install(cluster, version(1)).returncode == 0
    for n in (1, 2):
        (cluster.state_dir(n) / hold.RESTART_DUE).touch()
    hactl.ask(cluster.state_dir(0), "install-workers", str(version(2)), "--no-wait")
    cluster.wait(lambda: "not the installed one" in manifold(cluster, 1, "mailer").get("why", ""), "version 1 stops")
    cluster.wait(lambda: "up to date" in hactl.run(cluster.state_dir(0), "workers").stdout, "the trial has ended")
    cluster.terminate(0)
    cluster.wait(lambda: any(manifold(cluster, n, PRIMARY).get("report", {}).get("holds") for n in (1, 2)), "a holder")
    before = lines.read_text()
    cluster.start(0)
    cluster.wait(lambda: lines.read_text() != before, "the work returns to the controller that can do it")
    assert set(lines.read_text().removeprefix(before).splitlines()) == {"2 0"}

    cluster.kill(2)
    hactl.ask(cluster.state_dir(0), "remove-workers", "mailer", "--no-wait")
    cluster.wait(lambda: "not the installed one" in manifold(cluster, 0, "mailer").get("why", ""), "it stops", 15)


@pytest.mark.long
@pytest.mark.timeout(300)
def test_crashing_plugin_is_switched_off_and_vetoes_no_other_install(cluster: Cluster, tmp_path):
    form(cluster, 1)
    bad = tmp_path / "bad"
    wait = f"while not pathlib.Path({str(bad)!r}).exists(): await asyncio.sleep(0.1)"
    crashing = wheel_files.plugin(tmp_path, "crashing", "1", wait, "os.abort()")
    failing = wheel_files.plugin(tmp_path, "failing", "1", wait, "raise OSError('outage')")
    assert [install(cluster, wheel).returncode for wheel in (crashing, failing)] == [0, 0]

    bad.touch()
    for _ in range(3):
        cluster.wait(lambda: not cluster.alive(0), "a crash")
        cluster.start(0)
    said = "plugin crashing is disabled: it has crashed controllerd 3 times; to re-enable it, install crashing again"
    cluster.wait(lambda: cluster.status(0).get("workers", {}).get("problem") == said, said)
    assert "Fatal Python error: Aborted" in (cluster.root / "0.log").read_text()
    assert (done := install(cluster, wheel_files.census(tmp_path))).returncode == 0, done.stderr

    bad.unlink()
    assert install(cluster, crashing).returncode == 0
    cluster.wait(lambda: manifold(cluster, 0, "crashing")["state"] == "started", "it is switched on")
