"""Our faster checksums and trace records in libdqlite give the original results, and an abort prints the trace."""

import asyncio
import ctypes
import platform
import random
import re
import signal
import subprocess
import sys
import threading

from dbaccessor.dqlite import native
from dbaccessor.dqlite.raft import disk_log
from plugins import library_version

# Each new id adds a record to the trace. The last call asserts that its node is initialized.
FAILING = """
import ctypes, resource, sys
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
engine = ctypes.CDLL(sys.argv[1])
for _ in range(10_000):
    engine.dqlite_generate_node_id(b"address")
engine.dqlite_node_describe_last_entry(ctypes.create_string_buffer(1 << 20), None, None)
"""


async def write_random_rows(nodes, count):
    async with nodes.connect(await nodes.wait_for_leader(), 30) as connection:
        await connection.open_database("main")
        await connection.execute("CREATE TABLE t (x)")
        for number in range(count):
            await connection.execute("INSERT INTO t VALUES (?)", (random.Random(number).randbytes(1001 * number),))


def test_the_checksums_of_the_log_agree_with_zlib(nodes):
    nodes.found()
    asyncio.run(write_random_rows(nodes, 20))
    nodes.stop(0)

    log = disk_log.read(nodes.directory(0))

    assert log.damage == ""
    assert log.index > 20


@library_version.patched
def test_the_crash_trace_tells_the_threads_apart(nodes, tmp_path):
    nodes.found()
    asyncio.run(write_random_rows(nodes, 1))
    nodes.stop(0)

    with (tmp_path / "trace").open("wb") as file:
        ctypes.CDLL(native.library_path()).dqlite_print_crash_trace(file.fileno())

    records = re.findall(rb"^\t \d+ (\d+) \S+ (\w+)", (tmp_path / "trace").read_bytes(), re.MULTILINE)
    threads = {function: int(thread) for thread, function in records}
    assert threads[b"dqlite_node_stop"] == threading.get_native_id()
    assert threads[b"handle_exec_sql"] != threading.get_native_id()


@library_version.patched
def test_a_failed_assertion_prints_its_traces_and_aborts_although_stderr_is_not_read():
    with subprocess.Popen([sys.executable, "-c", FAILING, native.library_path()], stderr=subprocess.PIPE) as child:
        status = child.wait(30)
        said = child.stderr.read().decode()

    assert status == -signal.SIGABRT
    assert said.count("generate node id") == 256
    assert "n->initialized" in said.splitlines()[-1]
    if platform.libc_ver()[0] == "glibc":
        assert re.match(r".*\(dqlite_fail\+0x.*\n.*libdqlite\.so\.0\(", said)
