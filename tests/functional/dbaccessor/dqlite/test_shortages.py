"""Our patches that keep a node from hanging when its process is short of memory or threads, or stderr is blocked."""

import asyncio
import contextlib
import resource
import signal
import socket
import subprocess
import sys

import pytest

from clusters.dqlite_nodes import Processes
from dbaccessor import errors
from dbaccessor.dqlite import library_file
from injection.failing_malloc import FailingMalloc
from injection.log_pipe import LogPipe
from system import preloaded

PREAMBLE = """
import pathlib, resource, sys
from clusters.dqlite_nodes import InProcess
from dbaccessor import errors
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
nodes = InProcess(pathlib.Path(sys.argv[1]))
"""
# The margin grows until the node starts, so the start fails first at its thread, and then while it loads the log.
STARTING = """
import asyncio, os
from injection import shortages
async def fill():
    async with nodes.connect(await nodes.wait_for_leader(), 30) as connection:
        await connection.open_database("main")
        await connection.execute("CREATE TABLE t AS SELECT zeroblob(40000000)")
nodes.found()
asyncio.run(fill())
nodes.stop(0)
for spare_mib in range(4, 1000, 16):
    try:
        with shortages.of_address_space(os.getpid(), spare_mib << 20):
            nodes.start(0, bind_address=f"@{nodes.socket_name(0)}-{spare_mib}")
        break
    except (errors.NotReady, RuntimeError) as error:
        print(error)
    except MemoryError:
        pass
nodes.stop(0)
"""
FAILED_ASSERTION = """
import ctypes
ctypes.CDLL(sys.argv[2]).dqlite_node_describe_last_entry(ctypes.create_string_buffer(1 << 20), None, None)
"""


class WithEnvironment(Processes):
    def __init__(self, folder, environment, monkeypatch):
        super().__init__(folder, 1)

        def start(module, words, inherited):
            line, pipe = [sys.executable, "-m", module, *words], subprocess.PIPE
            return subprocess.Popen(line, env=inherited | environment, stdin=pipe, stdout=pipe, text=True)

        monkeypatch.setattr(preloaded, "converse", start)


def test_write_lock_is_released_if_mmap_fails(tmp_path):
    async def play(nodes):
        await nodes.grow()
        async with nodes.connect(await nodes.wait_for_leader()) as first, nodes.connect(0) as second:
            await first.open_database("main")
            await second.open_database("main")
            await first.execute("CREATE TABLE t (x)")
            for _ in range(500):  # Each of libuv's threads allocates memory for its first statement.
                await first.execute("DELETE FROM t")
            pid = nodes.children[0].pid
            limits = resource.prlimit(pid, resource.RLIMIT_DATA, (1, resource.RLIM_INFINITY))
            with pytest.raises(errors.DbAccessorError, match="memory"):
                await first.execute("INSERT INTO t VALUES (1)")
            resource.prlimit(pid, resource.RLIMIT_DATA, limits)

            await second.execute("INSERT INTO t VALUES (2)")
            await first.execute("INSERT INTO t VALUES (3)")
            return list((await first.query("SELECT x FROM t")).rows)

    with contextlib.closing(Processes(tmp_path, 1)) as nodes:
        assert asyncio.run(play(nodes)) == [(2,), (3,)]


@pytest.mark.needs("cc")
def test_node_accepts_connections_after_it_had_no_memory_for_one(tmp_path, monkeypatch):
    malloc = FailingMalloc(tmp_path)
    with contextlib.closing(WithEnvironment(tmp_path, malloc.environment, monkeypatch)) as nodes:
        asyncio.run(nodes.grow())

        with malloc.failing(), socket.create_connection(("127.0.0.1", nodes.ports[0]), 10) as dropped:
            assert dropped.recv(1) == b""

        assert asyncio.run(nodes.wait_for_leader()) == 0


@pytest.mark.long
def test_start_without_memory_is_not_mistaken_for_damaged_data(tmp_path):
    line = [sys.executable, "-c", PREAMBLE + STARTING, tmp_path]
    # Don't let a new thread reuse a stack, or an arena that is already reserved.
    environment = preloaded.environment(GLIBC_TUNABLES="glibc.pthread.stack_cache_size=0:glibc.malloc.arena_max=1")

    done = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=110)

    assert done.returncode == 0, done.stderr
    assert "cannot create a thread" in done.stdout
    assert "out of memory" in done.stdout


@pytest.mark.long
def test_failed_assertion_exits_although_stderr_is_full(tmp_path):
    line = [sys.executable, "-c", PREAMBLE + FAILED_ASSERTION, tmp_path, library_file.path()]

    with LogPipe(tmp_path / "log") as log, log.stalled(), log.path.open("wb") as stderr:
        done = subprocess.run(line, env=preloaded.environment(), stderr=stderr, timeout=60)

    assert done.returncode == 128 + signal.SIGABRT
