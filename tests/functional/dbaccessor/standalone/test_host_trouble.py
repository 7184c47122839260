"""Trouble on a standalone member's own machine: its log, its limits, its sockets and its directories."""

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

import dbaccessor
from clusters import served_members
from clusters.served_members import Served, ready_member
from dbaccessor import dbapi
from dbaccessor.cli import entry_point
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.standalone import member_client
from dbaccessor.state import status_socket
from injection import freezing, shortages
from injection.failing_malloc import FailingMalloc
from injection.log_pipe import LogPipe
from message_facts import has_facts
from plugins import capabilities, member_processes
from system import memory_limit, preloaded, private_dns

ADDRESS = f"127.79.{os.getpid() % 250}.2"


@pytest.fixture(autouse=True)
def _close_connections():
    yield
    dbaccessor.close_all()


def until(fact, seconds=60):
    deadline = time.monotonic() + seconds
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def connect(directory, **options):
    return dbaccessor.connect(directory, autocommit=True, wait_seconds=30, **options)


def test_failover_succeeds_while_the_log_reader_is_stalled(tmp_path):
    with LogPipe(tmp_path / "log") as log, Served(tmp_path, log=log.path) as served:
        leader = served.leader()
        db = connect(tmp_path / str((leader + 1) % 3))
        db.execute("CREATE TABLE t (x)")

        with log.stalled():
            served.kill(leader)
            db.execute("INSERT INTO t VALUES (1)")

        assert db.execute("SELECT x FROM t").fetchall() == [(1,)]
        until(lambda: "election" in log.text())


def test_status_tells_a_hung_member_and_deleted_sockets_from_a_stopped_member(tmp_path, capsys, monkeypatch):
    def status():
        assert entry_point.main(["status", str(tmp_path)]) == 5
        return capsys.readouterr().err

    with ready_member(tmp_path, ADDRESS) as process:
        monkeypatch.setattr(status_socket, "_ANSWER_SECONDS", 0.1)
        monkeypatch.setattr(member_client, "_ASK_SECONDS", 0.1)
        freezing.freeze(process)
        hung = status()
        process.send_signal(signal.SIGCONT)
        for path in tmp_path.glob("*.socket"):
            path.unlink()
        without_sockets = status()

    assert has_facts(hung, "running but not responding", "SIGKILL")
    assert has_facts(without_sockets, "sockets have been deleted", "restart")
    assert "no member is running" not in hung + without_sockets
    assert "no member is running" in status()


@pytest.mark.long
def test_documented_connections_are_served_with_a_shells_file_limit(tmp_path):
    async def hold_connections(pid):
        connector = OutsideConnector(lambda: {ADDRESS: ADDRESS})
        async with contextlib.AsyncExitStack() as stack:
            for _ in range(370):
                connection = await connector.to_leader(deadline=asyncio.get_running_loop().time() + 10)
                await stack.enter_async_context(connection)
                await connection.open_database("main")
            return len(os.listdir(f"/proc/{pid}/fd"))

    with ready_member(tmp_path / "a", ADDRESS, through=["prlimit", "--nofile=1024:"], log=tmp_path / "log") as member:
        assert asyncio.run(hold_connections(member.pid)) > 1024

    assert "Too many open files" not in (tmp_path / "log").read_text()


def test_member_that_a_program_starts_raises_only_its_own_file_limit(tmp_path):
    program = (
        "import pathlib, resource, sys, dbaccessor\n"
        "from plugins import member_processes\n"
        "dbaccessor.connect(sys.argv[1], sys.argv[2])\n"
        "for pid in (0, member_processes.only(pathlib.Path(sys.argv[1]))):\n"
        "    print(resource.prlimit(pid, resource.RLIMIT_NOFILE)[0])"
    )
    line = [*member_processes.SHELL, "prlimit", "--nofile=1024:4096", sys.executable, "-c", program, tmp_path, ADDRESS]

    done = subprocess.run(line, env=preloaded.environment(), capture_output=True, text=True, timeout=60)

    assert done.stdout.split() == ["1024", "4096"], done.stderr


@pytest.mark.long
@pytest.mark.parametrize("shortage", [shortages.of_address_space, shortages.of_files, shortages.of_threads])
def test_idle_member_survives_a_shortage(tmp_path, shortage):
    with ready_member(tmp_path / "a", ADDRESS, log=tmp_path / "log") as process:
        db = connect(tmp_path / "a")
        db.execute("CREATE TABLE t (x)")

        with shortage(process.pid):
            time.sleep(12)  # The length of the shortage is the fault. The disk is checked twice meanwhile.

        db.execute("INSERT INTO t VALUES (1)")
        assert process.poll() is None
    assert len((tmp_path / "log").read_text().splitlines()) < 50


@pytest.mark.long
def test_node_restarts_after_raft_has_run_out_of_memory_without_a_leader(tmp_path):
    malloc, log = FailingMalloc(tmp_path), tmp_path / "log"
    with Served(tmp_path, variables=malloc.environment, log=log) as served:
        db = connect(tmp_path / "0")
        db.execute("CREATE TABLE t (x)")
        served.kill(1)
        served.kill(2)
        until(lambda: served_members.status(tmp_path / "0")["cluster"]["leader"] is None)

        with malloc.failing():
            until(lambda: "Raft has stopped" in log.read_text())

        served.start(1)
        db.execute("INSERT INTO t VALUES (1)")
        assert not (tmp_path / "0" / "aside").exists()


@pytest.mark.long
def test_new_member_does_not_join_through_a_link_however_little_data_there_is(tmp_path):
    with Served(tmp_path) as served:
        served.stop(2)
        shutil.rmtree(tmp_path / "2")
        for name in ("2", "large-disk"):
            (tmp_path / name).mkdir()
        (tmp_path / "2" / "dqlite").symlink_to(tmp_path / "large-disk")

        served.start(2)

        until(lambda: has_facts(str(served_members.status(tmp_path / "2")), "symbolic link", "move all of"))
        assert not any((tmp_path / "large-disk").iterdir())


@pytest.mark.long
def test_data_behind_a_link_is_not_put_aside(tmp_path):
    with Served(tmp_path) as served:
        connect(tmp_path / "0").execute("CREATE TABLE t AS SELECT 1 AS x")
        served.stop(2)
        data = tmp_path / "2" / "dqlite"
        shutil.copytree(data, tmp_path / "large-disk")
        shutil.rmtree(data)
        data.symlink_to(tmp_path / "large-disk")
        served.start(2)

        until(lambda: has_facts(str(served_members.status(tmp_path / "2")), "symbolic link", "move all of"))
        assert data.is_symlink()

        served.stop(2)
        data.unlink()
        (tmp_path / "large-disk").rename(data)
        shutil.move(tmp_path / "2", tmp_path / "large-disk")
        (tmp_path / "2").symlink_to(tmp_path / "large-disk")
        served.start(2)
        served.leader()
        assert connect(tmp_path / "2").execute("SELECT x FROM t").scalar() == 1


@pytest.mark.long
def test_member_starts_on_its_original_data_behind_a_link(tmp_path):
    with ready_member(tmp_path / "a", ADDRESS):
        connect(tmp_path / "a").execute("CREATE TABLE t AS SELECT 1 AS x")
    (tmp_path / "a" / "dqlite").rename(tmp_path / "elsewhere")
    (tmp_path / "a" / "dqlite").symlink_to(tmp_path / "elsewhere")

    with ready_member(tmp_path / "a", ADDRESS):
        assert connect(tmp_path / "a").execute("SELECT x FROM t").scalar() == 1


@pytest.mark.long
def test_state_directory_with_the_longest_documented_path_has_a_replica_and_backups(tmp_path):
    root = Path(f"{tmp_path}/{'d' * 150}/".ljust(398, "d"))
    root.mkdir(parents=True)

    with Served(root):
        connect(root / "0").execute("CREATE TABLE t (x)")

        until(lambda: served_members.status(root / "0")["local-reads"]["on"])
        assert connect(root / "0").execute("SELECT count(*) FROM t").scalar() == 0
        assert entry_point.main(["backup", str(root / "0"), str(root / "0" / "backup.tar")]) == 0


@pytest.mark.long
def test_member_above_its_cgroups_memory_limit_is_killed_and_loses_nothing(tmp_path):
    parent = memory_limit.parent_cgroup()
    if parent is None or not os.access(parent, os.W_OK):
        capabilities.report_missing("cgroups", "no writable cgroup has the memory controller")
    with memory_limit.cgroup(parent, 32) as cgroup, Served(tmp_path) as served:
        leader = served.leader()
        db = connect(tmp_path / str((leader + 1) % 3))
        db.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, body)")
        memory_limit.enter(cgroup, served.pid(leader))

        for number in range(60):
            db.execute("INSERT INTO t VALUES (?, randomblob(1000000))", (number,))

        assert memory_limit.count_kills(cgroup) > 0
        served.kill(leader)
        served.start(leader)
        served.leader()
        assert connect(tmp_path / str(leader)).execute("SELECT count(*) FROM t").scalar() == 60


def full_temporary_directory_story(_, folder):
    temporary = folder / "tmp"
    temporary.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", temporary], check=True)
    with contextlib.suppress(OSError), (temporary / "filler").open("wb", buffering=0) as filler:
        while filler.write(bytes(4096)):
            pass
    sort = "WITH n(i) AS (VALUES (1) UNION SELECT i + 1 FROM n LIMIT 5000) SELECT randomblob(1000) FROM n ORDER BY 1"
    with Served(folder, variables={"TMPDIR": str(temporary)}) as served:
        served.kill(leader := served.leader())
        db = connect(folder / str((leader + 1) % 3), local_reads=False)
        db.execute("CREATE TABLE t (x)")
        with pytest.raises(dbapi.OperationalError, match="full"):
            db.execute(f"INSERT INTO t {sort}")
        db.execute("INSERT INTO t VALUES (1)")

        (temporary / "filler").unlink()
        db.execute(f"INSERT INTO t {sort}")
        assert db.execute("SELECT count(*) FROM t").scalar() == 5001
        dbaccessor.close_all()


@pytest.mark.long
def test_full_temporary_directory_fails_only_the_statements_that_need_it(tmp_path):
    private_dns.run(full_temporary_directory_story, tmp_path)


def silent_resolver_story(hosts, folder):
    names = {f"db-{n}": f"127.0.1.{n + 1}" for n in range(3)}
    hosts.set(names)
    served = Served(folder)
    served.addresses = list(names)
    served.outside["members"] = ",".join(names)
    with served:
        leader = served.leader()
        survivor = (leader + 1) % 3
        db = connect(folder / str(survivor))
        db.execute("CREATE TABLE t (x)")

        with hosts.silent_dns():
            hosts.set(dict.fromkeys(names, ()))
            time.sleep(25)  # The length of the outage is the fault. It outlasts the resolver's timeout.
            served.kill(leader)
            db.execute("INSERT INTO t VALUES (1)")
            served.start(leader)
            until(lambda: "does not resolve" in str(member_client.ask(folder / str(leader))))
            served.stop(survivor)
            hosts.set(names)

        served.start(survivor)
        served.leader()
        assert db.execute("SELECT x FROM t").fetchall() == [(1,)]
        dbaccessor.close_all()


@pytest.mark.long
@pytest.mark.timeout(240)
def test_members_fail_over_and_stop_while_the_resolver_never_responds(tmp_path):
    private_dns.run(silent_resolver_story, tmp_path)
