"""A program holds the GIL during its transaction while another waits for the write lock."""

import asyncio
import contextlib
import gc
import json
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters.served_members import LIBRARY, Served
from dbaccessor import dbapi
from dbaccessor.member.proxy import revocation
from dbaccessor.state import status_socket
from injection import freezing
from programs import busy_writer

LOST = "retry the transaction: its connection was lost"


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    with Served(tmp_path_factory.mktemp("served")) as members:
        write(members, "CREATE TABLE upload (size)")
        yield members
        dbaccessor.close_all()


def write(served, sql=busy_writer.INSERT, timeout=10):
    with contextlib.closing(dbaccessor.connect(**served.outside, autocommit=True, timeout=timeout)) as db:
        db.execute(sql)


def directory(served, role="follower"):
    return str(served.root / str((served.leader() + (role == "follower")) % 3))


@contextlib.contextmanager
def busy(*words, **arguments):
    line = [sys.executable, busy_writer.__file__, json.dumps(arguments), *words]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(line, env={"PYTHONPATH": LIBRARY}, text=True, **pipes) as program:
        try:
            assert program.stdout.readline() == "busy\n"
            yield program
        finally:
            program.kill()


def child_that_inherits(descriptor):
    """Start a child that keeps the socket open, as a `multiprocessing` worker does."""
    return subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[descriptor])


def outcome(program):
    return program.communicate("\n", timeout=60)[0].strip()


@pytest.mark.parametrize(
    ("role", "words", "seconds"),
    [
        ("follower", (), 1.5),
        pytest.param("leader", (), 1.5, marks=pytest.mark.long),
        pytest.param("follower", ("async",), 1.5, marks=pytest.mark.long),
        pytest.param("follower", (), revocation.IDLE_CLIENT_SECONDS + 2, marks=pytest.mark.long),
    ],
)
def test_busy_program_keeps_its_transaction(served, role, words, seconds):
    with busy(*words, directory=directory(served, role)) as program:
        with pytest.raises(dbapi.Unavailable, match="locked"):
            write(served, timeout=seconds)

        assert outcome(program) == "committed"


def test_stopped_program_loses_its_transaction(served):
    with busy(directory=directory(served)) as program:
        freezing.freeze(program)
        write(served)
        program.send_signal(signal.SIGCONT)

        assert LOST in outcome(program)


@pytest.mark.long
def test_busy_remote_client_loses_its_transaction(served):
    with busy(**served.outside) as program:
        write(served, timeout=5)

        assert LOST in outcome(program)


def test_program_that_has_closed_its_client_is_not_busy(served):
    db = dbaccessor.connect(directory(served))
    db.execute(busy_writer.INSERT)

    dbaccessor.close_all()
    write(served, timeout=5)

    with pytest.raises(dbapi.Unavailable, match=LOST):
        db.commit()


def test_forked_child_does_not_keep_the_lock_of_a_dropped_connection(served):
    db = dbaccessor.connect(directory(served))
    db.execute(busy_writer.INSERT)

    with child_that_inherits(db._session.transaction.replayable.connection._stream._descriptor):
        del db
        gc.collect()
        write(served, timeout=3)


def test_forked_child_does_not_keep_the_lock_of_a_cancelled_transaction(served):
    async def run():
        async with await dbaccessor.connect_async(directory(served)) as database:
            with contextlib.ExitStack() as stack:
                with contextlib.suppress(asyncio.CancelledError):
                    async with database.transaction() as tx:
                        stack.enter_context(child_that_inherits(tx._work.connection.descriptor()))
                        raise asyncio.CancelledError
                await asyncio.to_thread(write, served, timeout=3)

    asyncio.run(run())


def test_program_that_stays_busy_loses_its_transaction_after_idle_seconds(served):
    with busy(directory=directory(served), idle_seconds=2) as program:
        write(served, timeout=7)

        assert "retry" in outcome(program)


@pytest.mark.long
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_member_that_stops_waits_for_its_busy_program(served, role):
    own = served.root / directory(served, role)
    with busy(directory=str(own)) as program, ThreadPoolExecutor() as threads:
        with pytest.raises(dbapi.Unavailable, match="locked"):
            write(served, timeout=1)
        stopped = threads.submit(served.stop, int(own.name))
        while b"to finish, for at most" not in status_socket.ask(own):  # This raises once the member has stopped.
            time.sleep(0.05)
        said = outcome(program)
        stopped.result()
    served.start(int(own.name))

    assert said == "committed"
