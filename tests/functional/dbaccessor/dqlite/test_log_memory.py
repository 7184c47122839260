"""A member's memory depends on the size of its data, and not on how much was written."""

import contextlib
import re
from pathlib import Path

import pytest

import dbaccessor
from clusters.served_members import Served
from plugins import library_version

DATA_MIB = 150


def peak_mib(pid):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10


@pytest.mark.long
@library_version.patched
def test_rewriting_all_data_again_and_again_needs_no_more_memory_than_the_manual_advises(tmp_path):
    with Served(tmp_path) as members, contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        db = dbaccessor.connect(**members.outside, autocommit=True, wait_seconds=60)
        db.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, content BLOB)")

        for number in range(10 * DATA_MIB):
            db.execute("REPLACE INTO t VALUES (?, randomblob(1 << 20))", [number % DATA_MIB])

        assert max(peak_mib(process.pid) for process in members._processes.values()) < 3 * DATA_MIB + 512
