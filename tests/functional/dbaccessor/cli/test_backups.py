"""`dbaccessor backup`, `export` and `restore` with directories and pipes, and the commands in their how-to guide."""

import asyncio
import contextlib
import hashlib
import os
import re
import signal
import sqlite3
import subprocess
import sys
import time
from pathlib import Path

import msgspec
import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor.backup import archive, checking, target_member
from dbaccessor.cli import backups, entry_point
from dbaccessor.epoch import Epoch
from dbaccessor.member.history import moments
from dbaccessor.standalone import settings
from dbaccessor.state import backup_times
from dbaccessor.support import files
from system import typed_commands


def run(*words):
    return entry_point.main(list(map(str, words)))


def block(heading, number=0):
    return "\n".join(typed_commands.commands("back-up-members", heading, number))


@pytest.fixture
def directory(alone, empty):
    return alone.root / "0"


@pytest.fixture
def shell(directory, tmp_path):
    """Return a function that runs a script from the guide, substituting this test's directories."""

    def shell(script, status=0):
        script = script.replace("/var/lib/shop", str(directory)).replace("/var/backups/shop", str(tmp_path))
        environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        line = ["bash", "-ec", script]
        done = subprocess.run(line, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=200)
        assert done.returncode == status, done.stderr
        return done.stdout + done.stderr

    return shell


def test_backup_does_not_replace_a_database(directory, tmp_path, capsys):
    assert run("export", directory, tmp_path / "app.db") == 0
    before = (tmp_path / "app.db").read_bytes()

    assert run("backup", directory, tmp_path / "app.db") == 1

    assert "SQLite database" in capsys.readouterr().err
    assert (tmp_path / "app.db").read_bytes() == before


def test_backup_and_export_contain_no_deleted_rows(alone, directory, tmp_path):
    async def watch(table):
        async with await dbaccessor.connect_async(**alone.outside, database="main") as database:
            await database.watch(table).start()

    with contextlib.closing(alone.connect(autocommit=True)) as db:
        db.execute("CREATE TABLE card (number PRIMARY KEY, scan)")
        asyncio.run(watch("card"))
        db.executemany("INSERT INTO card VALUES (?, ?)", [(f"secret-{n}", "secret-" * 10 * n) for n in range(200)])
        db.execute("DELETE FROM card")
        db.execute("INSERT INTO card (rowid, number, scan) VALUES (77, 'live', zeroblob(7000))")

    assert run("backup", directory, tmp_path / "all.tar") == 0
    assert run("export", directory, tmp_path / "main.db") == 0

    assert [file.name for file in tmp_path.iterdir() if b"secret-" in file.read_bytes()] == []
    with contextlib.closing(sqlite3.connect(tmp_path / "main.db")) as exported:
        assert exported.execute("SELECT rowid, * FROM card").fetchall() == [(77, "live", bytes(7000))]


def test_backup_and_export_contain_no_deleted_keys_or_returned_integers(alone, directory, tmp_path):
    key, returned = 4917098760000, 4915112340000
    with contextlib.closing(alone.connect(autocommit=True)) as db:
        db.execute("CREATE TABLE phone (id INTEGER PRIMARY KEY, number INTEGER)")
        db.execute("INSERT INTO phone VALUES (?, ?)", (key, returned))
        assert db.execute("DELETE FROM phone RETURNING number").scalar() == returned

    assert run("backup", directory, tmp_path / "all.tar") == 0
    assert run("export", directory, tmp_path / "main.db") == 0

    encodings = [form for number in (key, returned) for form in (str(number).encode(), number.to_bytes(6))]
    assert [file.name for file in tmp_path.iterdir() if any(form in file.read_bytes() for form in encodings)] == []


@pytest.fixture
def old_backup(tmp_path):
    """A backup whose free pages contain a dropped table, as those of 0.10.0 do."""
    with contextlib.closing(sqlite3.connect(tmp_path / "old.db")) as old:
        old.executescript("PRAGMA secure_delete = OFF; CREATE TABLE t (a); CREATE TABLE u AS SELECT 'secret-'")
        old.executescript("DROP TABLE u")
    content = (tmp_path / "old.db").read_bytes()
    entry = archive.Entry(name="main", size=len(content), sha256=hashlib.sha256(content).hexdigest())
    manifest = msgspec.structs.replace(backups.new_manifest("0", "old", Epoch(1, "aa")), databases=(entry,))
    (tmp_path / "old.tar").write_bytes(archive.header("main", len(content)) + content + archive.ending(manifest))
    return tmp_path / "old.tar"


def test_export_from_an_old_backup_contains_no_deleted_rows(old_backup, tmp_path):
    assert run("export", old_backup, tmp_path / "main.db") == 0

    assert b"secret-" in old_backup.read_bytes()
    assert b"secret-" not in (tmp_path / "main.db").read_bytes()


@pytest.mark.parametrize("suffix", ["-wal", "-journal"])
def test_export_refuses_a_name_that_has_an_old_log(old_backup, tmp_path, capsys, suffix):
    (tmp_path / f"app.db{suffix}").write_bytes(b"old")

    assert run("export", old_backup, tmp_path / "app.db") == 1
    assert f"app.db{suffix}" in capsys.readouterr().err
    assert not (tmp_path / "app.db").exists()
    with (tmp_path / "app.db").open("wb") as redirected:
        assert run("export", old_backup, f"/dev/fd/{redirected.fileno()}") == 1
    assert not (tmp_path / "app.db").read_bytes()


def test_backup_keeps_the_backup_of_another_cluster_and_replaces_its_own(directory, tmp_path, caplog):
    other = archive.ending(backups.new_manifest("0", "other", Epoch(1, "aa")))
    (tmp_path / "nightly.tar").write_bytes(other)

    for _ in range(2):
        assert run("backup", directory, tmp_path / "nightly.tar") == 0

    assert sorted(path.name for path in tmp_path.iterdir()) == ["nightly.tar", "nightly.tar.1"]
    assert (tmp_path / "nightly.tar.1").read_bytes() == other
    assert "nightly.tar.1" in caplog.text


def test_keep_deletes_only_after_the_new_backup_is_durable(directory, tmp_path, monkeypatch):
    assert run("backup", directory, tmp_path, "--keep", 1) == 0
    (old,) = tmp_path.iterdir()
    before = backup_times.read(directory).last
    synced = {}
    monkeypatch.setattr(files, "sync", lambda folder: synced.update({folder: sorted(folder.glob("*.tar"))}))

    assert run("backup", directory, tmp_path, "--keep", 1) == 0

    (new,) = tmp_path.iterdir()
    assert synced[tmp_path] == [old, new]
    assert backup_times.read(directory).last > before


def test_an_old_backup_that_cannot_be_deleted_does_not_make_the_timer_retry(directory, tmp_path, monkeypatch, capsys):
    def unlink(path, original=Path.unlink, **options):
        if path == protected:
            raise PermissionError(1, "Operation not permitted")
        original(path, **options)

    assert run("backup", directory, tmp_path, "--keep", 1) == 0
    (protected,) = tmp_path.iterdir()
    monkeypatch.setattr(Path, "unlink", unlink)

    assert run("backup", directory, tmp_path, "--keep", 1) == 0

    assert f"{protected} cannot be deleted" in capsys.readouterr().err


@pytest.mark.parametrize("fault", ["damage", "SIGTERM"])
def test_failed_backup_changes_neither_the_directory_nor_the_metric(directory, tmp_path, monkeypatch, fault):
    def check(*_):
        if fault == "SIGTERM":
            os.kill(os.getpid(), signal.SIGTERM)
        raise archive.BadArchive("it is damaged")

    assert run("backup", directory, tmp_path, "--keep", 1) == 0
    (old,) = tmp_path.iterdir()
    before = backup_times.read(directory)
    monkeypatch.setattr(checking, "check", check)

    assert run("backup", directory, tmp_path, "--keep", 1) == 1

    assert list(tmp_path.iterdir()) == [old]
    assert backup_times.read(directory) == before


@pytest.mark.long
@pytest.mark.parametrize("place", ["behind NAT", "in another container"])
def test_a_backup_finds_its_member_where_it_listens_or_at_its_address(tmp_path, monkeypatch, place):
    with Members(tmp_path, count=1, block=82) as members:
        (address,) = members.addresses
        members.form(listen=f"{address}:17665" if place == "behind NAT" else f"{address}:17666")
        if place == "in another container":
            monkeypatch.setattr(settings, "from_here", lambda _: f"{address}:17665")

        assert run("backup", tmp_path / "0", tmp_path / "b.tar") == 0


def test_stdout_has_only_the_backup_and_a_closed_pipe_fails_it(directory, tmp_path, capfdbinary):
    assert run("backup", directory, "-") == 0
    (tmp_path / "sent").write_bytes(sent := capfdbinary.readouterr().out)
    assert sent.endswith(archive.ending(checking.check(tmp_path / "sent")))
    assert run("export", tmp_path / "sent", "-") == 0
    assert capfdbinary.readouterr().out.startswith(b"SQLite format 3")
    before = backup_times.read(directory)

    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "wb"):
        assert run("backup", directory, f"/dev/fd/{writer}") == 1

    assert b"the reader closed the pipe" in capfdbinary.readouterr().err
    assert backup_times.read(directory) == before


@pytest.mark.long
def test_documented_commands_for_files_directories_and_pipes_work(shell, tmp_path):
    shell("dbaccessor sql /var/lib/shop --write 'CREATE TABLE purchase (n)'")
    assert "shop.tar is intact" in shell(block("Make a backup"))
    assert f"{tmp_path}/backup-" in shell(block("Keep recent backups in a directory"))
    assert "stdin is intact" in shell(block("Use a pipe"))
    assert "main.sqlite is a plain SQLite file" in shell(block("Export or import a SQLite file"))
    assert "purchase" in shell(block("Try a backup, or make a staging copy"))
    assert "stdin is not a backup, or is truncated" in shell("head -c 9000 shop.tar | dbaccessor restore cut -", 1)
    assert "save it as a file" in shell("true | dbaccessor import cut - --member 127.0.0.1", 1)
    assert not (tmp_path / "cut").exists()
    assert "main: 0 rows" in shell("cat shop.tar.gz | dbaccessor restore new /dev/stdin --new-cluster")
    assert "plain SQLite" in shell("cat shop.tar.gz | dbaccessor export - piped.sqlite")
    assert "no database maim" in shell("dbaccessor export shop.tar out --database maim", 1)


def test_documented_steps_undo_an_accidental_delete_and_keep_later_writes(shell, alone, directory):
    def guide(number):
        return "\n".join(typed_commands.commands("undo-a-delete", "With the library", number))

    def wait_for_sample():
        now = time.time()
        alone.wait_for_status(0, lambda _: any(moment.sample.until > now for moment in moments.read(directory)))

    orders = [(n, "ada" if n % 10 else "bob", n / 10) for n in range(12_000)]
    with contextlib.closing(alone.connect(autocommit=True)) as db:
        db.execute("CREATE TABLE orders (id INTEGER PRIMARY KEY, customer, total)")
        db.executemany("INSERT INTO orders VALUES (?, ?, ?)", orders[:-30])
        wait_for_sample()
        began = moments.show(max(moment.sample.since for moment in moments.read(directory)))
        for order in orders[-30:]:  # The last ones share their half second with the mistake.
            db.execute("INSERT INTO orders VALUES (?, ?, ?)", order)
        db.execute("DELETE FROM orders WHERE customer = 'ada'")
        db.execute("UPDATE orders SET total = 4")
        wait_for_sample()

        period = f"--from {began}"
        for _ in range(3):
            at, after = re.search(r"(\S+) +[1-9]\d*\n(\S+) +0\n", shell(f"{guide(0)} {period}")).groups()
            period = f"--from {at} --to {after}"
        assert at in shell(re.sub(r"--at \S+", f"--at {at}", guide(2)))
        shell(f"python - <<'END'\n{guide(3)}\nEND")

        assert db.execute("SELECT * FROM orders").fetchall() == [(n, c, t if c == "ada" else 4) for n, c, t in orders]
    assert "it begins at" in shell("dbaccessor export /var/lib/shop old.sqlite --at 2020-01-01T00:00", 1)
    assert "no database maim at" in shell(f"dbaccessor export /var/lib/shop old.sqlite --at {at} --database maim", 1)
    assert "failed at every time" in shell("dbaccessor timeline /var/lib/shop 'SELECT * FROM oders'", 1)
    assert "has no data history" in shell(f"dbaccessor export before.sqlite old.sqlite --at {at}", 1)
    alone.wait_for_status(0, lambda status: status["history"]["since"])
    assert "data history since" in shell("dbaccessor status /var/lib/shop")


@pytest.mark.long
def test_a_restore_into_a_new_volume_asks_for_its_member_and_can_be_corrected(tmp_path, monkeypatch, capsys):
    async def is_local(_):
        return False

    with Members(tmp_path, block=82) as members:
        listed = {f"shop-{n}": address for n, address in enumerate(members.addresses)}
        members.form(members=listed)
        members.connect().executescript("CREATE TABLE t AS SELECT 7")
        assert run("backup", tmp_path / "0", tmp_path / "b.tar") == 0
        members.kill(0, 1, 2)
        dbaccessor.close_all()
        for n in "012":
            (tmp_path / n).rename(tmp_path / f"lost-{n}")
        restore = "restore", tmp_path / "1", tmp_path / "b.tar"

        with monkeypatch.context() as elsewhere:
            elsewhere.setattr(target_member, "_is_local", is_local)
            assert run(*restore) == 1
        assert "add --member" in capsys.readouterr().err
        assert run(*restore) == 0
        assert "start member shop-0" in capsys.readouterr().out
        assert run(*restore, "--put-aside", "--member", members.addresses[1]) == 0
        members.form(members=listed)

        assert members.connect().execute("SELECT * FROM t").scalar() == 7
