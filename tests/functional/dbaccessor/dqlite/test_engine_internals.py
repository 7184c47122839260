"""Our patches of libdqlite's checksums, trace records, threads and clean-up."""

import asyncio
import ctypes
import platform
import random
import re
import signal
import subprocess
import sys
import threading
from pathlib import Path

from dbaccessor.dqlite import library_file, native
from dbaccessor.dqlite.raft import disk_log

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


def test_the_crash_trace_tells_the_threads_apart(nodes, tmp_path):
    nodes.found()
    asyncio.run(write_random_rows(nodes, 1))
    nodes.stop(0)

    with (tmp_path / "trace").open("wb") as file:
        ctypes.CDLL(library_file.path()).dqlite_print_crash_trace(file.fileno())

    records = re.findall(rb"^\t \d+ (\d+) \S+ (\w+)", (tmp_path / "trace").read_bytes(), re.MULTILINE)
    threads = {function: int(thread) for thread, function in records}
    assert threads[b"dqlite_node_stop"] == threading.get_native_id()
    assert threads[b"handle_exec_sql"] != threading.get_native_id()


def test_a_failed_assertion_prints_its_traces_and_aborts_although_stderr_is_not_read():
    with subprocess.Popen([sys.executable, "-c", FAILING, library_file.path()], stderr=subprocess.PIPE) as child:
        status = child.wait(30)
        said = child.stderr.read().decode()

    assert status == -signal.SIGABRT
    assert said.count("generate node id") == 256
    assert "n->initialized" in said.splitlines()[-1]
    if platform.libc_ver()[0] == "glibc":
        assert re.match(r".*\(dqlite_fail\+0x.*\n.*libdqlite\.so\.0\(", said)


def test_the_loop_parses_a_deep_schema_where_threads_have_small_stacks(nodes):
    """As with musl, whose threads get 128 KiB unless they ask for more."""
    libc = ctypes.CDLL(None)
    default, small = ctypes.create_string_buffer(128), ctypes.create_string_buffer(128)
    libc.pthread_getattr_default_np(default)
    libc.pthread_attr_init(small)
    libc.pthread_attr_setstacksize(small, ctypes.c_size_t(128 << 10))
    libc.pthread_setattr_default_np(small)
    try:
        nodes.found()
    finally:
        libc.pthread_setattr_default_np(default)

    async def run(sql):
        async with nodes.connect(await nodes.wait_for_leader()) as connection:
            await connection.open_database("main")
            return (await connection.execute(sql)).rows_affected

    asyncio.run(run(f"CREATE TABLE t (x CHECK ({' OR '.join(['x'] * 990)}))"))

    assert asyncio.run(run("INSERT INTO t VALUES (1)")) == 1


def test_a_node_that_cannot_be_created_leaves_nothing_behind(nodes, tmp_path):
    library = native.load()
    nodes.found()  # The first loop of a process opens descriptors that all later ones share.
    nodes.stop(0)
    descriptors = len(list(Path("/proc/self/fd").iterdir()))
    handle = library.ffi.new("dqlite_node **")

    for _ in range(20):
        assert library.c.dqlite_node_create(7, b"name", bytes(tmp_path / "missing"), handle) != 0
        library.c.dqlite_node_destroy(handle[0])

    assert len(list(Path("/proc/self/fd").iterdir())) <= descriptors
    nodes.start(0)
    asyncio.run(write_random_rows(nodes, 1))
