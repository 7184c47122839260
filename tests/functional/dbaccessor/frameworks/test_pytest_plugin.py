"""The `dbaccessor_database` fixture, in pytest runs of a user's project."""

import os
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import time
import tomllib
from pathlib import Path

import pytest

from dbaccessor import errors
from dbaccessor.standalone import member_client
from dbaccessor.testing import member
from message_facts import with_facts
from system import typed_commands

ROOT = Path(__file__).parents[4]
PLUGIN = "dbaccessor.testing.plugin"


class Project:
    """A user's directory with tests, and a temporary directory that only their runs use."""

    def __init__(self, root):
        self.root = root
        self.temporary = root / "temporary & more"
        self.temporary.mkdir()

    def write(self, name, source):
        (self.root / name).write_text(textwrap.dedent(source))

    def environment(self, **variables):
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        return environment | {"PYTHONPATH": str(ROOT / "lib"), "TMPDIR": str(self.temporary), **variables}

    def start(self, *arguments, **variables):
        environment = self.environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", **variables)
        command = [sys.executable, "-m", "pytest", "-q", "-Werror", "-p", PLUGIN, *arguments]
        return subprocess.Popen(
            command, cwd=self.root, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True
        )

    def run(self, *arguments, **variables):
        with self.start(*arguments, **variables) as process:
            output = process.communicate()[0]
        assert process.returncode == 0, output
        return output

    def leftovers(self):
        """Return the members' directories, and the processes that refer to them."""
        paths = list(self.temporary.glob("dbaccessor-*"))
        for process in Path("/proc").glob("[0-9]*"):
            try:
                if os.fsencode(self.temporary) in (process / "cmdline").read_bytes():
                    paths.append(process)
            except OSError:
                continue
        return paths


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def wait_for(fact):
    deadline = time.monotonic() + 60
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.05)


@pytest.mark.parametrize("file", ["pyproject.toml", "lib/pyproject.toml"])
def test_each_distribution_registers_the_plugin(file):
    assert tomllib.loads((ROOT / file).read_text())["project"]["entry-points"]["pytest11"] == {"dbaccessor": PLUGIN}


@pytest.mark.timeout(300)
def test_the_manuals_examples_pass_with_xdist_and_leave_nothing(project):
    for number, heading in enumerate(("", "With SQLAlchemy", "With asyncio")):
        project.write(f"test_{number}.py", typed_commands.block("test", heading))

    assert "4 passed" in project.run("-p", "xdist", "-n2")
    assert project.leftovers() == []


def test_tests_share_a_member_but_no_data_whatever_they_leave_open(project):
    project.write(
        "test_it.py",
        """
        import asyncio, time
        import pytest
        from sqlalchemy import text
        from sqlalchemy.ext.asyncio import create_async_engine
        import dbaccessor

        directories = set()
        leaked_connections = []

        @pytest.mark.parametrize("ending", ["commit", "leak", "close_all", "commit"])
        def test_is_empty(dbaccessor_database, ending):
            directories.add(dbaccessor_database.directory)
            assert len(directories) == 1
            controller = dbaccessor.connect(dbaccessor_database.directory, database="controller")
            deadline = time.monotonic() + 50
            while controller.execute("SELECT count(*) FROM namespace_list WHERE namespace != 'main'").scalar() > 1:
                assert time.monotonic() < deadline, "an earlier test's database was not deleted"
                time.sleep(0.05)
            db = dbaccessor_database.connect()
            db.execute("CREATE TABLE t (x)")
            db.commit()
            db.execute("INSERT INTO t VALUES (1)")
            leaked_connections.append(db)
            if ending == "commit":
                db.commit()
            elif ending == "close_all":
                dbaccessor.close_all()

        def test_async_engine(dbaccessor_database):
            async def create_table():
                engine = create_async_engine(dbaccessor_database.url)
                async with engine.begin() as connection:
                    await connection.execute(text("CREATE TABLE t AS SELECT 7"))
                await engine.dispose()

            asyncio.run(create_table())
            assert dbaccessor_database.connect().execute("SELECT * FROM t").scalar() == 7
        """,
    )

    # A member that read these variables would refuse to start.
    assert "5 passed" in project.run(DBACCESSOR_SECRET="/nonexistent", DBACCESSOR_MEMBERS="127.0.0.9")
    assert project.leftovers() == []


def test_killed_run_leaves_nothing(project):
    project.write(
        "test_it.py",
        """
        import pathlib, time

        def test_hangs(dbaccessor_database):
            pathlib.Path("started").touch()
            time.sleep(100)
        """,
    )
    with project.start() as process:
        try:
            wait_for((project.root / "started").exists)
            assert len(project.leftovers()) == 3  # The directory, the member and its keeper.
        finally:
            os.killpg(process.pid, signal.SIGKILL)

    wait_for(lambda: not project.leftovers())


def test_run_without_the_fixture_imports_nothing_more(project):
    project.write(
        "test_it.py",
        """
        import sys

        def test_modules():
            names = {name for name in sys.modules if name.startswith("dbaccessor")}
            assert names == {"dbaccessor", "dbaccessor.testing", "dbaccessor.testing.plugin"}
        """,
    )

    assert "1 passed" in project.run()


@pytest.mark.parametrize("earlier_import", ["sys", "dbaccessor, controller"])
def test_entry_point_neither_rewrites_the_library_nor_warns(project, earlier_import):
    (project.root / "ha_controller-1.dist-info").mkdir()
    project.write("ha_controller-1.dist-info/METADATA", "Name: ha-controller\nVersion: 1\n")
    project.write("ha_controller-1.dist-info/RECORD", "dbaccessor/__init__.py,,\ncontroller/__init__.py,,\n")
    project.write("ha_controller-1.dist-info/entry_points.txt", f"[pytest11]\ndbaccessor = {PLUGIN}\n")
    project.write(
        "test_it.py",
        """
        from importlib.machinery import SourceFileLoader
        import controller.logs, dbaccessor.errors

        def test_loaders(pytestconfig):
            assert pytestconfig.pluginmanager.has_plugin("dbaccessor")
            assert type(dbaccessor.errors.__loader__) is type(controller.logs.__loader__) is SourceFileLoader
        """,
    )
    program = f"import sys, pytest, {earlier_import}; sys.exit(pytest.main(['-Werror::pytest.PytestWarning']))"

    subprocess.run([sys.executable, "-c", program], cwd=project.root, env=project.environment(), check=True)


def test_member_takes_another_port_if_its_own_was_taken(monkeypatch, tmp_path):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with socket.create_server(("127.0.0.1", 0)) as rival:
        ports = [rival.getsockname()[1]]
        find_free_port = member._find_free_port
        monkeypatch.setattr(member, "_find_free_port", lambda: ports.pop() if ports else find_free_port())

        with member.running() as temporary_member, temporary_member.new_database() as database:
            assert member_client.ask(database.directory).is_ready

    assert list(tmp_path.iterdir()) == []


def test_member_that_cannot_start_reports_why(monkeypatch, tmp_path):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(member, "_START_ATTEMPTS", 1)
    monkeypatch.setenv("HA_CONTROLLER_LIBDQLITE", "/nonexistent/engine")

    with pytest.raises(errors.NotReady, match=with_facts("has exited", "/nonexistent/engine")), member.running():
        pass

    assert list(tmp_path.iterdir()) == []
