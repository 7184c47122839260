"""The tests of our own C files pass under AddressSanitizer, in the tests' processes and in those of members."""

import os
import subprocess
from pathlib import Path

import pytest

from plugins import member_processes
from system.sanitizer import Sanitizer

ROOT = Path(__file__).parents[2]
TESTS = {
    "local_query": "tests/unit/dbaccessor/client/local_reads/test_replica_connection.py",
    "local_reads": "tests/functional/dbaccessor/client/local_reads",
    "local_transactions": "tests/functional/dbaccessor/client/local_transactions",
    "wal_checksum": "tests/unit/dbaccessor/member/replica/test_wal_checksum.py",
    "wire_rows": "tests/unit/dbaccessor/dqlite/protocol/test_compiled_rows.py",
    "shared_commit": "tests/functional/dbaccessor/dqlite/test_sharing_leader.py",
    "concurrent": "tests/functional/dbaccessor/client/test_concurrent.py",
    "transcript": "tests/functional/dbaccessor/client/test_concurrent_histories.py",
    "series": "tests/functional/dbaccessor/dqlite/test_series_request.py",
    "page_copy": "tests/functional/dbaccessor/backup/test_loading.py",
    "vacuum": "tests/functional/dbaccessor/client/test_vacuum.py",
    "database_load": "tests/functional/dbaccessor/member/test_database_load.py",
    "read_only": "tests/functional/dbaccessor/member/test_limited_certificates.py",
    "sized_text": "tests/functional/dbaccessor/dqlite/test_text_with_nul.py",
    "time_zone": "tests/functional/dbaccessor/dqlite/test_time_zones.py",
    "shared_outcomes": "tests/functional/dbaccessor/client/test_shared_commit.py",
    "empty_writes": "tests/functional/dbaccessor/client/test_empty_writes.py",
    "held_responses": "tests/functional/dbaccessor/dqlite/test_held_responses.py",
    "large_entries": "tests/functional/dbaccessor/dqlite/test_large_entries.py",
    "parts": "tests/functional/dbaccessor/dqlite/test_parts.py",
    "deep_statements": "tests/functional/dbaccessor/dqlite/test_deep_statements.py",
    "sqlite_patches": "tests/functional/dbaccessor/dqlite/test_sqlite_patches.py",
    "replace_patch": "tests/functional/dbaccessor/dqlite/test_replace_patch.py",
    "confinement": "tests/functional/dbaccessor/member/test_applications.py",
    "confined_clients": "tests/functional/dbaccessor/member/test_application_clients.py",
}
# Each Python gets the sanitizer from its script. Other programs must not inherit it, because dd fails under it.
PYTEST = "import os, sys, pytest; del os.environ['LD_PRELOAD']; sys.exit(pytest.main())"
OVERFLOW = """
import ctypes
from dbaccessor.dqlite import library_file
engine = ctypes.CDLL(library_file.path())
engine.sqlite3_malloc.restype = ctypes.c_void_p
engine.sqlite3_randomness(100, ctypes.c_void_p(engine.sqlite3_malloc(8)))
"""
CONNECTING = """
import sys, dbaccessor
print(dbaccessor.connect("data", "127.177.255.1", start_seconds=120).execute("SELECT 1").scalar(), flush=True)
sys.stdin.read()
"""

pytestmark = pytest.mark.timeout(3600)


@pytest.fixture
def sanitizer(tmp_path):
    return Sanitizer(tmp_path)


def test_the_sanitizer_reports_an_overflow_in_the_engine(sanitizer):
    done = subprocess.run([sanitizer.python(), "-c", OVERFLOW], env={}, check=False)

    assert done.returncode != 0
    (report,) = sanitizer.reports()
    assert "heap-buffer-overflow" in report
    assert "sqlite3_randomness" in report


def test_the_member_of_a_program_runs_under_the_sanitizer(sanitizer, tmp_path):
    command = [*member_processes.SHELL, sanitizer.python(), "-c", CONNECTING]

    with subprocess.Popen(command, cwd=tmp_path, env={}, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout.readline() == b"1\n"
        maps = Path(f"/proc/{member_processes.only(tmp_path / 'data')}/maps").read_text()

    assert str(sanitizer.library) in maps
    assert sanitizer.reports() == []


@pytest.mark.parametrize("name", TESTS)
def test_our_c_code_passes_under_the_sanitizer(name, sanitizer):
    # With Python's own allocator, the sanitizer would not know where a small buffer of Python ends.
    environment = os.environ | {"PYTHONMALLOC": "malloc"}
    command = [sanitizer.python(), "-c", PYTEST, "-q", "-m", "not long", "--timeout=600", TESTS[name]]

    done = subprocess.run(command, cwd=ROOT, env=environment, check=False)

    assert "\n\n".join(sanitizer.reports()) == ""
    assert done.returncode == 0
