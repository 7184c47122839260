"""Restore and import list the databases that they remove from a stopped member's real files."""

import sqlite3
from contextlib import closing

from clusters.loopback import Cluster
from clusters.offline import hactl, json_output
from dbaccessor.backup import removed_databases
from dbaccessor.cli import entry_point
from dbaccessor.state.store import Store
from message_facts import has_facts


def test_restore_and_import_name_the_databases_that_the_file_lacks(tmp_path, capsys):
    backup = tmp_path / "part.tar"
    with Cluster(tmp_path) as cluster:
        cluster.form(1)
        here = cluster.state_dir(0)
        cluster.wait(lambda: hactl("--state-dir", here, "add-model", "blog").returncode == 0, "a model")
        listed = cluster.request(0, "GET", "/databases", 20)[1]["databases"]
        made = hactl("--state-dir", here, "backup", backup, "--namespace", "controller", "--namespace", "leases")
        cluster.terminate(0)
        models = sorted(set(listed) - {"controller", "leases"})
        assert models and f"are not kept by a restore: {', '.join(models)}" in made.stdout

        restore = ("--state-dir", here, "restore", backup, "--put-aside", "--partial", "--format", "json")
        assert json_output(hactl(*restore, "--dry-run"))["removed"] == models
        assert json_output(hactl(*restore))["removed"] == models

    with closing(sqlite3.connect(tmp_path / "plain")) as plain:
        plain.execute("CREATE TABLE t (n)")
    replace = [str(tmp_path / "plain"), "--put-aside"]
    assert entry_point.main(["import", str(here), *replace, "--partial"]) == 1
    assert has_facts(capsys.readouterr().err, "controllerd", "hactl restore")
    here = tmp_path / "member"
    replace = ["import", str(here), *replace, "--member", "127.0.0.1"]
    assert entry_point.main([*replace, "--database", "shop"]) == 0
    assert entry_point.main(replace) == 1
    assert has_facts(capsys.readouterr().err, "shop", "--partial")
    assert entry_point.main([*replace, "--partial"]) == 0
    assert "does not contain them: shop\n" in capsys.readouterr().out

    data = Store(here).data_dir
    assert removed_databases.listed_in(data) == ("controller", "main")
    (snapshot,) = (path for path in data.glob("snapshot-*") if path.suffix != ".meta")
    snapshot.write_bytes(snapshot.read_bytes()[:100])
    assert removed_databases.listed_in(data) is None


def test_backup_and_restore_count_an_unlisted_database_unless_it_is_empty(tmp_path):
    backup = tmp_path / "all.tar"
    with Cluster(tmp_path) as cluster:
        cluster.form(1)
        here = cluster.state_dir(0)
        cluster.wait(lambda: hactl("--state-dir", here, "add-model", "blog").returncode == 0, "a model")
        assert hactl("--state-dir", here, "backup", backup).returncode == 0
        for name, sql in [("side", "CREATE TABLE t (n)"), ("gone", "CREATE TABLE t (n)"), ("gone", "DROP TABLE t")]:
            write = {"namespace": name, "sql": sql, "unlisted": True, "apply": True}
            assert cluster.request(0, "POST", "/sql/write", 20, write)[0] == 200
        later = json_output(hactl("--state-dir", here, "backup", tmp_path / "later.tar", "--format", "json"))
        assert {"side", "gone"} & {entry["name"] for entry in later["databases"]} == {"side"}
        restore = ("--state-dir", here, "restore", backup, "--put-aside", "--format", "json")
        assert has_facts(hactl(*restore, "--dry-run").stderr, "side", "--partial")
        restore += ("--partial",)

        assert json_output(hactl(*restore, "--dry-run"))["removed"] == ["side"]
        cluster.terminate(0)
        assert json_output(hactl(*restore))["removed"] == ["side"]


def test_a_member_that_may_be_behind_names_the_databases_that_stay(tmp_path):
    backup = tmp_path / "all.tar"
    with Cluster(tmp_path) as cluster:
        cluster.form(2)
        here = cluster.state_dir(1)
        cluster.wait(lambda: hactl("--state-dir", here, "backup", backup).returncode == 0, "a backup")
        cluster.terminate(1)
        cluster.terminate(0)

        planned = json_output(
            hactl("--state-dir", here, "restore", backup, "--put-aside", "--partial", "--dry-run", "--format", "json")
        )

    assert "all databases are removed except controller" in planned["removal-warning"]


def test_applications_and_jobs_wait_after_a_restore_that_lacks_their_databases(tmp_path):
    backup = tmp_path / "part.tar"
    with Cluster(tmp_path) as cluster:
        cluster.form(1)
        here = cluster.state_dir(0)

        def ask(method, target, body=None):
            status, answer = cluster.request(0, method, target, 20, body)
            assert status == 200, answer
            return answer

        cluster.wait(lambda: hactl("--state-dir", here, "add-model", "blog").returncode == 0, "a model")
        for name in ("shop", "wiki"):
            ask("POST", "/databases/add-application", {"name": f"app-{name}", "owner": name})
        for sql in (
            "INSERT INTO namespace_list (namespace, incarnation) VALUES ('job-mail', 'i1'), ('job-sweep', 'i2')",
            "INSERT INTO controller_job (name, model, state) VALUES ('mail', '', '{}'), ('sweep', '', '{}')",
        ):
            ask("POST", "/sql/write", {"sql": sql, "apply": True})
        saved = [word for name in ("controller", "app-wiki", "job-sweep") for word in ("--namespace", name)]
        assert hactl("--state-dir", here, "backup", backup, *saved).returncode == 0
        cluster.terminate(0)

        restore = ("--state-dir", here, "restore", backup, "--put-aside", "--partial", "--format", "json")
        for words in (("--dry-run",), ()):
            warning = json_output(hactl(*restore, *words))["removal-warning"]
            assert has_facts(
                warning, "machine records: model-", "empty ones: job-mail;", "hand-over-database: app-shop"
            )
        cluster.start(0)
        cluster.wait(lambda: hactl("--state-dir", here, "add-model", "news").returncode == 0, "it serves")

        listing = ask("GET", "/databases/records")
        assert [[record["name"] for record in listing[key]] for key in ("records", "missing")] == [
            ["app-wiki"],
            ["app-shop"],
        ]
        paused = "SELECT name FROM controller_job WHERE state ->> 'is-paused'"
        assert ask("POST", "/sql", {"sql": paused})["rows"] == [["mail"]]
        ask("POST", "/databases/drop", {"record": listing["missing"][0]})
        assert ask("GET", "/databases/records")["missing"] == []
