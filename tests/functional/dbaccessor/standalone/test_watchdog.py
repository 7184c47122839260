"""A member that burns CPU time while a loop is stuck exits with the reason. A busy or stopped member keeps running."""

import contextlib
import os
import signal
import time

import pytest

import dbaccessor
from clusters.served_members import Served, ready_member
from dbaccessor import dbapi
from injection import freezing
from programs import stuck_member

AS_FIRST_PROCESS = ("unshare", "--map-root-user", "--pid", "--kill-child", "--mount-proc")


def member(directory, prefix=()):
    address = f"127.78.{os.getpid() % 250}.2"
    return ready_member(directory, address, through=prefix, program=[stuck_member.__file__])


def run(directory, sql, seconds=30):
    limits = {"wait_seconds": seconds, "statement_seconds": seconds}
    return dbaccessor.connect(directory, autocommit=True, local_reads=False, **limits).execute(sql).fetchall()


@pytest.mark.parametrize(
    "prefix",
    [(), pytest.param(AS_FIRST_PROCESS, marks=[pytest.mark.long, pytest.mark.needs("localjuju")])],
    ids=["plain", "pid 1"],
)
def test_call_that_holds_the_gil_makes_the_member_exit(tmp_path, capfd, prefix):
    with member(tmp_path, prefix) as process:
        run(tmp_path, "SELECT 1")
        with pytest.raises(dbapi.Error):
            run(tmp_path, "SELECT hold_gil()", 1)

        assert process.wait(30) == 1

    said = capfd.readouterr().err
    assert "stuck_member.py" in said
    assert "while its event loop is blocked" in said


def test_stuck_libdqlite_loop_makes_the_member_exit(tmp_path, capfd):
    with member(tmp_path) as process:
        run(tmp_path, "SELECT burn_in_node_loop(1000, FALSE)")
        with pytest.raises(dbapi.Error):
            run(tmp_path, "CREATE TABLE t (x)", 1)

        assert process.wait(30) == 1

    said = capfd.readouterr().err
    assert "because libdqlite has used" in said


@pytest.mark.long
def test_member_survives_a_slow_statement_and_a_long_replay(tmp_path):
    with member(tmp_path) as process:
        run(tmp_path, "SELECT burn(2), burn_in_node_loop(2, TRUE)")
        run(tmp_path, "CREATE TABLE t (x)")

        assert process.poll() is None


@pytest.mark.long
@pytest.mark.timeout(300)
def test_three_members_survive_a_stop_of_two_minutes(tmp_path):
    with Served(tmp_path) as served, contextlib.ExitStack() as ending:
        ending.callback(dbaccessor.close_all)
        run(tmp_path / "0", "CREATE TABLE t AS SELECT 1 AS x")

        for process in served._processes.values():
            freezing.freeze(process)
        time.sleep(120)  # The length of the pause is the fault.
        for process in served._processes.values():
            process.send_signal(signal.SIGCONT)

        run(tmp_path / "1", "INSERT INTO t VALUES (2)")
        served.leader()
        assert run(tmp_path / "2", "SELECT x FROM t") == [(1,), (2,)]
