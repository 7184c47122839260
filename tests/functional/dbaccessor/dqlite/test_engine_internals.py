"""Our faster checksums and trace records in libdqlite give the same results as the original ones."""

import asyncio
import ctypes
import random
import re
import threading

from dbaccessor.dqlite import native
from dbaccessor.dqlite.raft import disk_log
from plugins import library_version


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
    assert threads[b"dqlite_node_start"] == threading.get_native_id()
    assert threads[b"handle_exec_sql"] != threading.get_native_id()
