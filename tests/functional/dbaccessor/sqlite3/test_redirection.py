"""`redirect` sends the named files to the cluster, and nothing else."""

import contextlib
import gzip
import json
import os
import shlex
import shutil
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from pathlib import Path
from sqlite3 import connect as imported_earlier

import pytest

import dbaccessor
from dbaccessor import dbapi
from dbaccessor.sqlite3 import marker, redirect
from dbaccessor.standalone import member_client
from message_facts import with_facts
from plugins import library_version

SETUP = "DROP TABLE IF EXISTS spare; DROP TABLE IF EXISTS t; CREATE TABLE t (a)"


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def is_replicated(connection):
    connection.close()
    return isinstance(connection, dbapi.Connection)


def run(file, script):
    with contextlib.closing(sqlite3.connect(file, uri=True)) as db:
        db.executescript(script)


def run_in_another_process(script):
    """Return the error of a process that lacks the redirection, or "" if it succeeds."""
    program = "import sqlite3, sys; sqlite3.connect('app.db').executescript(sys.argv[1])"
    return subprocess.run([sys.executable, "-c", program, script], capture_output=True, text=True, timeout=30).stderr


def fill(cluster):
    with contextlib.closing(dbapi.connect(**cluster)) as db:
        db.executescript("CREATE TABLE spare (a); CREATE TABLE t (a); INSERT INTO t VALUES (1)")


def test_each_spelling_of_the_file_is_redirected(empty, tmp_path):
    file = tmp_path / "my app.db"
    Path("link").symlink_to(tmp_path)
    spellings = ["my app.db", b"./my app.db", file, "link/my app.db", file.as_uri(), "file:my%20app.db?cache=shared"]

    with redirect("my app.db", **empty):
        for spelling in [*spellings, f"file://localhost{file}#part"]:
            assert is_replicated(sqlite3.connect(spelling, uri=True)), spelling
        assert is_replicated(sqlite3.dbapi2.connect(database=file))
        assert is_replicated(imported_earlier(file, 1.0))


def test_a_tilde_means_the_home_directory(empty, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))

    with redirect("~/app.db", **empty):
        assert is_replicated(sqlite3.connect(tmp_path / "app.db"))


def test_other_files_stay_with_sqlite3(empty, monkeypatch):
    Path("folder").mkdir()

    with redirect("app.db", **empty):
        for name in ("other.db", ":memory:", "", "file:app.db?mode=memory"):
            assert not is_replicated(sqlite3.connect(name, uri=True)), name
        monkeypatch.chdir("folder")
        assert not is_replicated(sqlite3.connect("app.db"))
        assert is_replicated(sqlite3.connect("../app.db"))


def test_undo_ends_only_its_own_redirection(empty):
    original = sqlite3.connect
    first = redirect({"a.db": "a", "b.db": "b"}, **empty)

    with redirect("c.db", **empty):
        first.undo()
        first.undo()
        assert not is_replicated(sqlite3.connect("b.db"))
        assert is_replicated(sqlite3.connect("c.db"))

    assert sqlite3.connect is original
    assert imported_earlier is original


def test_the_file_of_a_new_database_exists_from_the_first_connection(empty):
    with redirect("app.db", **empty):
        assert not Path("app.db").exists()
        run("app.db", SETUP)
        assert os.listdir() == ["app.db"]


def test_file_exists_immediately_if_the_database_has_tables(empty):
    fill(empty)

    with redirect("folder/app.db", **empty):
        assert Path("folder/app.db").exists()
        run("folder/app.db", SETUP)  # The program has seen the file, so it means to drop its tables.


@pytest.mark.parametrize("script", [SETUP, "PRAGMA journal_mode = WAL", f"PRAGMA journal_mode = OFF; {SETUP}"])
def test_a_process_without_the_redirection_fails(empty, script):
    with redirect("app.db", **empty):
        assert "sqlite3.OperationalError" in run_in_another_process(script)
        run("app.db", SETUP)
        assert "call dbaccessor.sqlite3.redirect in this process too" in run_in_another_process(script)


@pytest.mark.parametrize("has_frames", [False, True])
def test_the_log_of_a_database_that_was_moved_away_does_not_open_the_path(empty, has_frames):
    with contextlib.closing(sqlite3.connect("old.db")) as old:
        old.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (a)")
        content = Path("old.db-wal").read_bytes() if has_frames else b""
    Path("app.db-wal").write_bytes(content)

    with redirect("app.db", **empty):
        assert run_in_another_process(SETUP)
        run("app.db", SETUP)
        assert run_in_another_process("INSERT INTO t VALUES (1)")

    assert [path.read_bytes() for path in Path().glob("app.db-wal.*")] == ([content] if has_frames else [])


def test_the_deleted_marker_of_an_empty_database_is_replaced_at_the_next_write(empty):
    with redirect("app.db", **empty), contextlib.closing(sqlite3.connect("app.db")) as db:
        origin = marker.read_origin(Path("app.db"))
        Path("app.db").unlink()

        db.executescript(SETUP)

        assert "only marks" in run_in_another_process(SETUP)
        assert marker.read_origin(Path("app.db")) == origin != marker.UNUSED


@pytest.mark.parametrize("has_connected", [False, True])
def test_the_path_stays_guarded_after_undo(empty, has_connected):
    with redirect("app.db", **empty):
        if has_connected:
            run("app.db", SETUP)

    assert run_in_another_process(SETUP)

    os.remove("app.db") if has_connected else shutil.rmtree("app.db-wal")
    assert run_in_another_process(SETUP) == ""


def test_path_in_a_missing_directory_is_guarded_too(empty, monkeypatch):
    with redirect("var/app.db", **empty):
        os.makedirs("var", exist_ok=True)
        monkeypatch.chdir("var")

        assert run_in_another_process(SETUP)


def test_an_empty_file_is_marked(empty):
    Path("app.db").touch()

    with redirect("app.db", **empty):
        assert "only marks a database" in run_in_another_process(SETUP)


@pytest.mark.parametrize(
    ("file", "remedy"), [("app.db", "; restart the program"), ("plain/app.db", "create an empty file")]
)
def test_a_program_that_has_found_no_file_cannot_drop_rows_before_it_writes_any(empty, file, remedy):
    Path("plain").touch()  # Not even root can create a file below it.

    with redirect(file, **empty), contextlib.ExitStack() as stack:
        fill(empty)  # Another machine was quicker.
        db = stack.enter_context(contextlib.closing(sqlite3.connect(file)))

        with pytest.raises(sqlite3.OperationalError, match=f"table t has rows.*{remedy}"):
            db.executescript(SETUP)
        assert db.execute("SELECT a FROM t").fetchall() == [(1,)]
        db.executescript("CREATE TABLE new (a); INSERT INTO new SELECT a FROM t; DROP TABLE t")


@pytest.mark.parametrize("script", [SETUP, "PRAGMA journal_mode = WAL"])
def test_a_local_database_is_refused_until_it_is_moved_away(empty, script):
    run("app.db", script)
    content = Path("app.db").read_bytes()
    fill(empty)

    with pytest.raises(sqlite3.OperationalError, match=with_facts("app.db", "import", "move")):
        redirect("app.db", **empty)
    with pytest.raises(sqlite3.OperationalError, match="redirect failed"):
        sqlite3.connect("app.db")

    assert Path("app.db").rename("old.db").read_bytes() == content
    assert not is_replicated(sqlite3.connect("old.db"))
    with redirect("app.db", **empty):
        assert is_replicated(sqlite3.connect("app.db"))
    assert not is_replicated(sqlite3.connect("app.db"))


def test_a_local_database_that_replaces_the_marker_stops_connections_and_writes(empty):
    with redirect("app.db", **empty), contextlib.closing(sqlite3.connect("app.db")) as db:
        run("new.db", SETUP)
        subprocess.run(["mv", "new.db", "app.db"], check=True)

        for attempt in (lambda: db.executescript(SETUP), lambda: sqlite3.connect("app.db")) * 2:
            with pytest.raises(sqlite3.OperationalError, match="is a local database"):
                attempt()

        Path("app.db").rename("new.db")
        db.executescript(SETUP)


@pytest.mark.parametrize(("mask", "group_write"), [(0o077, 0), (0o002, 0o020)], ids=["077", "002"])
def test_all_users_can_read_what_guards_the_path_whatever_the_umask(empty, mask, group_write):
    Path("own.db").touch(mode=0o600)
    umask = os.umask(mask)
    try:
        marker.place(Path("own.db"))
        with redirect("app.db", **empty):
            modes = [Path(name).stat().st_mode & 0o777 for name in ("app.db-wal", "app.db-wal/README")]
            run("app.db", "SELECT 1")
            modes += [Path(name).stat().st_mode & 0o777 for name in ("app.db", "own.db")]
    finally:
        os.umask(umask)

    assert modes == [0o755 | group_write, 0o644 | group_write, 0o644, 0o600]


def test_blocking_a_path_never_changes_the_mode_of_a_linked_directory():
    Path("private").mkdir(mode=0o700)
    Path("app.db-wal").symlink_to("private")

    with pytest.raises(OSError, match="symbolic link"):
        marker.block(Path("app.db"))

    assert Path("private").stat().st_mode & 0o777 == 0o700


def test_an_unreadable_marker_is_not_mistaken_for_a_local_database(empty):
    program = """
import json, sqlite3, sys, dbaccessor.sqlite3
with dbaccessor.sqlite3.redirect("app.db", **json.loads(sys.argv[1])):
    print(sqlite3.connect("app.db").execute("SELECT count(*) FROM sqlite_master").fetchone()[0])
"""
    marker.place(Path("app.db"))
    Path("app.db").chmod(0)
    # Without these capabilities, file modes also apply to root.
    restricted = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    line = [*restricted, sys.executable, "-c", program, json.dumps(empty)]

    done = subprocess.run(line, capture_output=True, text=True, timeout=60)

    assert (done.stdout, library_version.without_warning(done.stderr)) == ("0\n", "")
    assert Path("app.db").exists()


def test_redirect_starts_the_member_without_waiting_for_the_others():
    members = [f"127.80.{os.getpid() % 250}.{n}" for n in (21, 22, 23)]
    Path("app.db").touch()  # With a file, `redirect` has nothing to ask the cluster.

    try:
        with redirect("app.db", "data", members[0], members):
            assert member_client.ask(Path("data")) is not None
    finally:
        dbaccessor.close_all()


@pytest.mark.parametrize("command", ["rm var/app.db", "truncate -s 0 var/app.db", "rmtree"])
def test_a_database_whose_marker_is_gone_is_refused_until_the_next_start(empty, command, monkeypatch):
    fill(empty)

    with redirect("var/app.db", **empty), contextlib.closing(sqlite3.connect("var/app.db")) as db:
        shutil.rmtree("var") if command == "rmtree" else subprocess.run(command.split(), check=True)

        for attempt in (lambda: db.execute("INSERT INTO t VALUES (2)"), lambda: sqlite3.connect("var/app.db")) * 2:
            with pytest.raises(sqlite3.OperationalError, match=with_facts("app.db", "deleted", "drop", "restart")):
                attempt()
        monkeypatch.chdir("var")
        assert run_in_another_process(SETUP)

    with redirect("app.db", **empty), contextlib.closing(sqlite3.connect("app.db")) as db:
        assert db.execute("SELECT a FROM t").fetchall() == [(1,)]


def compress(file):
    with open(file, "rb") as source, gzip.open("copy.gz", "wb") as archive:
        shutil.copyfileobj(source, archive)


def add_to_tar(file):
    with tarfile.open("copy.tar", "w") as archive:
        archive.add(file)


def add_to_zip(file):
    with zipfile.ZipFile("copy.zip", "w") as archive:
        archive.write(file)


def copy_with_pathlib(file):
    if sys.version_info < (3, 14):
        pytest.skip("Path.copy needs Python 3.14")
    Path(file).copy("copy")


FILE_OPERATIONS = {
    "copy": (lambda file: shutil.copy2(file, "copy"), "dbaccessor export"),
    "copy through a link": (lambda _: shutil.copy("link", "copy"), "dbaccessor export"),
    "pathlib": (copy_with_pathlib, "dbaccessor export"),
    "gzip": (compress, "dbaccessor export"),
    "tar": (add_to_tar, "dbaccessor export"),
    "zip": (add_to_zip, "dbaccessor export"),
    "copytree": (lambda _: shutil.copytree("var", "copy"), "exclude"),
    "make_archive": (lambda _: shutil.make_archive("copy", "zip", "var"), "exclude"),
    "move": (lambda file: shutil.move(file, "copy"), "dbaccessor export"),
    "link": (lambda file: os.link(file, "copy"), "dbaccessor export"),
    "copy back": (lambda file: shutil.copy("old", file), "dbaccessor import"),
    "move back": (lambda file: Path("old").replace(file), "dbaccessor import"),
    "write": (lambda file: Path(file).write_bytes(b""), "drop"),
    "truncate": (lambda file: os.truncate(file, 0), "drop"),
    "delete": (os.remove, "drop"),
}


def test_an_archive_member_with_the_markers_name_can_be_extracted(empty):
    fill(empty)
    with zipfile.ZipFile("old.zip", "w") as archive:
        archive.writestr("var/app.db", "old data")

    with redirect("var/app.db", **empty), zipfile.ZipFile("old.zip") as archive:
        archive.extractall("out")

    assert Path("out/var/app.db").read_text() == "old data"


@pytest.mark.parametrize(("operation", "remedy"), FILE_OPERATIONS.values(), ids=FILE_OPERATIONS)
def test_the_marker_cannot_be_handled_as_if_it_were_the_data(empty, operation, remedy):
    fill(empty)
    run("old", SETUP)
    Path("link").symlink_to("var/app.db")

    with redirect("var/app.db", **empty):
        with pytest.raises(sqlite3.NotSupportedError, match=with_facts("app.db", remedy)):
            operation("var/app.db")

        assert marker.is_marker(Path("var/app.db"))
        assert not Path("copy").is_file()


def test_a_program_can_check_its_file_and_handle_other_files(empty):
    fill(empty)

    with redirect("var/app.db", **empty):
        Path("var/app.db").touch()
        Path("var/app.db").open("a").close()
        assert Path("var/app.db").read_bytes().startswith(b"SQLite format 3")
        os.symlink("var/app.db", "app.db")
        os.remove("app.db")
        Path("var/notes").write_text("milk")
        compress("var/notes")
        shutil.copytree("var", "copy", ignore=shutil.ignore_patterns("app.db"))

        assert os.listdir("copy") == ["notes"]
        assert is_replicated(sqlite3.connect("var/app.db"))


def test_a_tree_that_includes_the_members_data_can_be_copied():
    try:
        with redirect("site/var/app.db", "site/data", f"127.80.{os.getpid() % 250}.24"):
            run("site/var/app.db", SETUP)

            shutil.copytree("site", "copy", ignore=lambda parent, names: names if parent.endswith("data") else ())
            with pytest.raises(sqlite3.NotSupportedError, match=with_facts("dbaccessor export", "site/data")):
                shutil.copytree("site/var", "part")
    finally:
        dbaccessor.close_all()

    assert marker.is_marker(Path("copy/var/app.db"))


@pytest.mark.parametrize("mode", ["ro", "rw"])
def test_a_uri_that_may_not_create_the_database_needs_one(empty, mode):
    with redirect("app.db", **empty):
        with pytest.raises(sqlite3.OperationalError, match="^unable to open database file$"):
            sqlite3.connect(f"file:app.db?mode={mode}", uri=True)
        assert not Path("app.db").exists()
        run("app.db", "")
        run(f"file:app.db?mode={mode}", "SELECT 1")


def test_a_read_only_uri_refuses_writes(empty):
    fill(empty)

    with redirect("app.db", **empty), pytest.raises(sqlite3.OperationalError, match="readonly database$"):
        run("file:app.db?mode=ro", "PRAGMA query_only = OFF; CREATE TABLE u (a)")


def test_connect_needs_an_import_while_only_the_file_of_that_name_has_data(empty):
    run("main", "CREATE TABLE t (a)")

    remedies = r"^[^`]*`dbaccessor import DIRECTORY \S+/main --database main --put-aside`.*--database NEW_NAME`"
    with pytest.raises(sqlite3.OperationalError, match=remedies):
        dbaccessor.sqlite3.connect("main", **empty)
    fill(empty)
    assert is_replicated(dbaccessor.sqlite3.connect("main", **empty))


def test_the_advised_import_keeps_the_user_version():
    run("shop.db", "CREATE TABLE t (a); PRAGMA user_version = 2")
    member = {"directory": "my data", "address": f"127.80.{os.getpid() % 250}.25"}

    try:
        with pytest.raises(sqlite3.OperationalError) as refusal:
            dbaccessor.sqlite3.connect("shop.db", **member)
        command = shlex.split(str(refusal.value).split("`")[1])
        subprocess.run([sys.executable, "-m", *command], check=True, timeout=60)

        with contextlib.closing(dbaccessor.sqlite3.connect("shop.db", **member)) as db:
            assert db.execute("PRAGMA user_version").fetchone() == (2,)
    finally:
        dbaccessor.close_all()


@pytest.mark.parametrize("opened", ["cache.sqlite", "cache.db", "cache/cache.db"])
def test_a_file_that_a_library_derives_from_the_redirected_name_is_refused(empty, opened):
    with redirect("cache", **empty):
        Path(opened).parent.mkdir(exist_ok=True)

        with pytest.raises(sqlite3.ProgrammingError, match=with_facts(opened, "redirect")):
            sqlite3.connect(opened)
        assert not is_replicated(sqlite3.connect("cache.backup"))


def test_a_call_that_bypasses_the_redirection_is_refused(empty):
    kept = sqlite3.connect

    with redirect("app.db", **empty):
        for opener in (kept, sqlite3.Connection):
            with pytest.raises(sqlite3.NotSupportedError, match="would open the local file"):
                opener("app.db")


@pytest.mark.parametrize("file", [":memory:", ".", "sqlite:///a.db"])
def test_only_a_file_can_be_redirected(file):
    with pytest.raises(sqlite3.ProgrammingError, match="is not a file"):
        redirect(file, "data")

    assert os.listdir() == []


@pytest.mark.parametrize(
    ("file", "options", "problem"),
    [
        ({"a.db": "a/b"}, {}, "is not a valid database name"),
        ({"a.db": "a", "./a.db": "b"}, {}, "already redirected"),
        ({"b.db": "main", "app.db": "main"}, {}, "would share the database main"),
        ("app.db", {"address": "127.0.0.1", "secret": "missing.json"}, "secret"),
        ("app.db", {"secrte": "authority.json"}, "unknown option"),
    ],
)
def test_no_process_can_use_the_file_after_a_failed_call(file, options, problem):
    with pytest.raises((sqlite3.ProgrammingError, TypeError), match=problem):
        redirect(file, "data", **options)

    for name in [file] if isinstance(file, str) else file:
        with pytest.raises(sqlite3.OperationalError, match=f"redirect failed: .*{problem}"):
            sqlite3.connect(name)
    assert "app.db" not in file or run_in_another_process(SETUP)
    assert not is_replicated(sqlite3.connect("other.db"))


def test_a_failed_call_leaves_an_earlier_redirection_alone(empty):
    with redirect("app.db", **empty):
        with pytest.raises(sqlite3.ProgrammingError, match="already redirected"):
            redirect("app.db", **empty)
        assert is_replicated(sqlite3.connect("app.db"))

    assert not is_replicated(sqlite3.connect("app.db"))


@pytest.mark.parametrize(
    "script",
    [
        SETUP,
        "PRAGMA journal_mode = WAL",
        "BEGIN; CREATE TABLE t (a)",
        "BEGIN; SELECT * FROM sqlite_master",
        "PRAGMA locking_mode = EXCLUSIVE; SELECT * FROM sqlite_master",
    ],
)
def test_redirect_is_refused_while_the_file_is_open(empty, script):
    Path("link.db").symlink_to("app.db")
    with contextlib.closing(sqlite3.connect("link.db")) as early:
        early.executescript(script)

        with pytest.raises(sqlite3.ProgrammingError, match=with_facts("app.db", "open")):
            redirect("app.db", **empty)


def test_an_earlier_connection_to_an_empty_file_cannot_write(empty):
    with contextlib.closing(sqlite3.connect("app.db")) as early:
        early.execute("SELECT * FROM sqlite_master").fetchall()

        with redirect("app.db", **empty), pytest.raises(sqlite3.DatabaseError):
            early.executescript(SETUP)


def test_an_open_temporary_file_can_be_redirected(empty, tmp_path):
    with tempfile.NamedTemporaryFile(dir=tmp_path) as file, redirect(file.name, **empty):
        assert is_replicated(sqlite3.connect(file.name))
