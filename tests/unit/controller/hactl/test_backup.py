"""hactl backup and hactl restore: the messages and files after a failure."""

from __future__ import annotations

import errno
import hashlib
import json
import os
import sqlite3
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from controller.hactl.app import app
from controller.hactl.verbs import backup, restore
from controller.unit import unix_http
from dbaccessor.backup import archive, checking
from dbaccessor.backup.archive import Manifest
from dbaccessor.state.reading import JOURNAL, MEMBERS
from dbaccessor.state.store import Store
from message_facts import has_facts
from samples.situations import ME


@pytest.fixture
def short() -> Iterator[Path]:
    # Not tmp_path: a unix socket's path must fit in 108 bytes, and pytest's folders may not.
    with tempfile.TemporaryDirectory(prefix="hactl-") as folder:
        yield Path(folder)


@pytest.mark.parametrize("sent", [(), (512,), (512, 1 << 20)])
def test_truncated_backup_points_to_the_journal_and_leaves_no_file(short: Path, tmp_path: Path, sent: tuple[int, ...]):
    def torn(_: bytes) -> unix_http.Response:
        def parts() -> Iterator[bytes]:
            yield from (bytes(size) for size in sent)
            raise OSError("the leader has gone")

        return 200, "application/x-tar", parts()

    with unix_http.serving(short / unix_http.CONTROL, {("POST", "/backup"): torn}):
        done = CliRunner().invoke(app, ["--state-dir", str(short), "backup", str(tmp_path / "b.tar")])

    assert done.exit_code == 1
    assert has_facts(done.output, "no backup", "cut short", "journalctl -u ha-controller")
    assert list(tmp_path.iterdir()) == []


def test_stalled_backup_is_reported_as_ended_early(short: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(backup, "_PART_SECONDS", 0.2)
    over = threading.Event()

    def stuck(_: bytes) -> unix_http.Response:
        def parts() -> Iterator[bytes]:
            yield bytes(512)
            over.wait()

        return 200, "application/x-tar", parts()

    with unix_http.serving(short / unix_http.CONTROL, {("POST", "/backup"): stuck}):
        done = CliRunner().invoke(app, ["--state-dir", str(short), "backup", str(tmp_path / "b.tar")])
        over.set()

    assert done.exit_code == 1
    assert has_facts(done.output, "no backup", "cut short", "journalctl -u ha-controller")
    assert list(tmp_path.iterdir()) == []


def test_sigterm_keeps_the_earlier_backup_and_leaves_no_partial_file(short: Path, tmp_path: Path):
    (file := tmp_path / "b.tar").write_text("earlier")
    is_sending = threading.Event()
    is_over = threading.Event()

    def parts() -> Iterator[bytes]:
        yield bytes(512)
        is_sending.set()
        is_over.wait(60)

    routes = {("POST", "/backup"): lambda _: (200, "application/x-tar", parts())}
    command = [sys.executable, "-m", "controller.cli", "--state-dir", str(short), "backup", str(file)]
    with (
        unix_http.serving(short / unix_http.CONTROL, routes),
        subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process,
    ):
        assert is_sending.wait(60)
        process.terminate()
        _, message = process.communicate(timeout=60)
        is_over.set()

    assert (process.returncode, has_facts(message, "interrupted", "nothing was changed")) == (1, True), message
    assert list(tmp_path.iterdir()) == [file]
    assert file.read_text() == "earlier"


def test_backup_on_a_full_disk_says_how_much_space_it_needs(short: Path, tmp_path: Path, monkeypatch):
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(checking, "check", fail)
    routes = {("POST", "/backup"): lambda _: (200, "application/x-tar", iter([bytes(512)]))}

    with unix_http.serving(short / unix_http.CONTROL, routes):
        done = CliRunner().invoke(app, ["--state-dir", str(short), "backup", str(tmp_path / "b.tar")])

    assert (done.exit_code, has_facts(done.output, str(tmp_path), "is full", "twice")) == (1, True), done.output
    assert list(tmp_path.iterdir()) == []


def test_backup_without_controllerd_asks_whether_the_service_runs(short: Path, tmp_path: Path):
    (short / "controller.conf").touch()
    done = CliRunner().invoke(app, ["--state-dir", str(short), "backup", str(tmp_path / "b.tar")])

    assert (done.exit_code, "check the service" in done.output) == (5, True)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("words", [(".",), ("..",), ("/",), ("--check", "."), ("",)])
def test_backup_to_a_directory_is_a_usage_error(short: Path, words: tuple[str, ...]):
    done = CliRunner().invoke(app, ["--state-dir", str(short), "backup", *words])

    assert (done.exit_code, "is a directory" in done.output) == (2, True), done.output


def small_archive(path: Path, table: str = "orders", names: tuple[str, ...] = ("controller",), **more) -> Path:
    with closing(sqlite3.connect(path.with_suffix(".db"))) as database:
        database.executescript(f"PRAGMA journal_mode = WAL; CREATE TABLE {table} (uuid, name, life)")
    content = path.with_suffix(".db").read_bytes()
    path.with_suffix(".db").unlink()
    digest = hashlib.sha256(content).hexdigest()
    manifest = Manifest(
        made="t",
        version="1",
        dqlite_version="1",
        controller_id=ME.controller_id,
        cluster_uuid=ME.cluster_uuid,
        epoch=archive.Epoch(ME.epoch.number, ME.epoch.tag),
        index=1,
        databases=tuple(archive.Entry(name=name, size=len(content), sha256=digest) for name in names),
        **more,
    )
    files = b"".join(archive.header(name, len(content)) + content for name in names)
    path.write_bytes(files + archive.ending(manifest))
    return path


@pytest.mark.parametrize("force", [(), ("--force",)])
def test_restore_with_unreadable_members_file_changes_nothing(tmp_path: Path, force: tuple[str, ...]):
    file = small_archive(tmp_path / "b.tar")
    store = Store(tmp_path / "state")
    store.save_identity(ME)
    store.make_data_dir(ME.dqlite_id)
    (store.state_dir / MEMBERS).write_text('{"schema": 99}')

    done = CliRunner().invoke(app, ["restore", str(file), "--into", str(store.state_dir), "--put-aside", *force])

    assert (done.exit_code, f"{MEMBERS} " in done.output) == (1, True), done.output
    assert isinstance(done.exception, SystemExit)
    assert store.identity() == ME
    assert not (store.state_dir / JOURNAL).exists()
    assert not (store.state_dir / "aside").exists()


@pytest.mark.parametrize(("table", "warns"), [("model", True), ("orders", False)])
def test_dry_run_warns_about_instances_if_the_backup_has_models(tmp_path: Path, table: str, warns: bool):
    file = small_archive(tmp_path / "b.tar", table)

    done = CliRunner().invoke(app, ["restore", str(file), "--into", str(tmp_path / "state"), "--dry-run"])

    assert done.exit_code == 0, done.output
    assert (restore.UNKNOWN_INSTANCES in done.output) == warns


def test_dry_run_names_the_leaders_databases_that_the_backup_lacks(short: Path, tmp_path: Path):
    file = small_archive(tmp_path / "b.tar", names=("controller", "app-shop"))
    listed = b'{"databases": ["controller", "app-shop", "app-blog"]}'
    words = ["restore", str(file), "--into", str(short), "--dry-run"]

    with unix_http.serving(short / unix_http.CONTROL, {("GET", "/databases"): lambda _: (200, "text/json", listed)}):
        refused = CliRunner().invoke(app, words)
        text = CliRunner().invoke(app, [*words, "--partial"]).stdout
        document = json.loads(CliRunner().invoke(app, [*words, "--partial", "--format", "json"]).stdout)

    assert refused.exit_code == 1 and has_facts(refused.output, "app-blog", "--partial")
    assert "are removed because the file does not contain them: app-blog\n" in text
    assert document["removed"] == ["app-blog"]


def test_dry_run_reports_what_is_kept_if_the_clusters_databases_are_unknown(tmp_path: Path):
    file = small_archive(tmp_path / "b.tar", names=("app-shop",), left_out=("app-blog",))

    done = CliRunner().invoke(app, ["restore", str(file), "--into", str(tmp_path / "state"), "--dry-run", "--partial"])

    assert "all databases are removed except app-shop" in done.stdout
    assert "are not kept by a restore: app-blog" in done.stdout


@pytest.mark.parametrize("dry_run", [(), ("--dry-run",)])
def test_a_partial_backup_is_not_restored_without_a_confirmation(tmp_path: Path, dry_run: tuple[str, ...]):
    file = small_archive(tmp_path / "b.tar", left_out=("model-1",))

    done = CliRunner().invoke(app, ["restore", str(file), "--into", str(tmp_path / "state"), *dry_run])

    assert done.exit_code == 1
    assert has_facts(done.output, "excluded", "model-1", "--partial")
    assert not (tmp_path / "state").exists()


def test_a_backup_without_data_is_not_restored(tmp_path: Path):
    file = small_archive(tmp_path / "b.tar", names=())

    done = CliRunner().invoke(app, ["restore", str(file), "--into", str(tmp_path / "state")])

    assert (done.exit_code, "contains no data" in done.output) == (1, True)


def test_a_backup_goes_to_stdout_alone_and_is_read_from_stdin(short: Path, tmp_path: Path):
    content = small_archive(tmp_path / "b.tar").read_bytes()

    def hactl(*words: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        line = [sys.executable, "-m", "controller.cli", "--state-dir", str(short), *words]
        return subprocess.run(line, input=stdin, capture_output=True, cwd=tmp_path, timeout=100, check=False)

    routes = {("POST", "/backup"): lambda _: (200, "application/x-tar", iter([content]))}
    with unix_http.serving(short / unix_http.CONTROL, routes):
        made = hactl("backup", "-")

    assert made.stdout == content
    assert b"stdout written and verified" in made.stderr
    assert b"would restore stdin" in hactl("restore", "-", "--into", "new", "--dry-run", stdin=content).stdout


@pytest.mark.parametrize(
    ("epoch", "switches", "facts"),
    [
        (ME.epoch, [], ["written after t"]),
        (archive.Epoch(3, "later"), [], ["written after t", "epochs after 1"]),
        (archive.Epoch(1, "rival"), [], ["all current data"]),
        (ME.epoch, ["--new-cluster"], ["all current data"]),
    ],
)
def test_dry_run_limits_the_loss_to_later_writes_only_in_the_backups_epoch(tmp_path: Path, epoch, switches, facts):
    file = small_archive(tmp_path / "b.tar")
    store = Store(tmp_path / "state")
    store.save_identity(msgspec.structs.replace(ME, epoch=epoch))
    words = ["restore", str(file), "--into", str(store.state_dir), "--force", "--dry-run", "--format", "json"]

    done = CliRunner().invoke(app, [*words, *switches])

    assert has_facts(json.loads(done.stdout)["lost"], *facts)
