"""A member runs only on the engine. A client works without it."""

import os
import subprocess
import sys

import pytest

import dbaccessor
from message_facts import has_facts
from plugins import member_processes

ADDRESS = f"127.71.{os.getpid() % 250}.1"
CONNECT = """
import sys, dbaccessor
print(dbaccessor.connect(*sys.argv[1:], autocommit=True).execute("SELECT sum(n) FROM t").scalar())
"""
VARIABLE = "HA_CONTROLLER_LIBDQLITE"


def run_with_library(library, *arguments):
    command = [*member_processes.SHELL, sys.executable, *arguments]
    environment = os.environ | {VARIABLE: str(library)}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)


@pytest.fixture
def other_libdqlite(tmp_path):
    library = tmp_path / "libdqlite.so.0"
    source = "int dqlite_version_number(void) { return 11807; }"
    subprocess.run(["cc", "-shared", "-fPIC", "-x", "c", "-", "-o", library], input=source, text=True, check=True)
    return library


@pytest.mark.needs("cc")
def test_member_refuses_another_libdqlite(other_libdqlite, tmp_path):
    done = run_with_library(other_libdqlite, "-c", CONNECT, tmp_path / "data", ADDRESS)

    assert done.returncode == 1
    assert has_facts(done.stderr.splitlines()[-1], str(other_libdqlite), "is not the engine", f"Unset {VARIABLE}")
    assert not list(tmp_path.glob("data/**/metadata*"))


def test_member_without_the_engine_fails_with_the_remedy(tmp_path):
    done = run_with_library("none", "-m", "dbaccessor", "serve", tmp_path / "data", "--address", ADDRESS)

    assert done.returncode == 1
    assert has_facts(done.stderr, "engine", "cannot be loaded", f"Unset {VARIABLE}")


def test_client_without_the_engine_reads_from_the_leader(tmp_path):
    try:
        dbaccessor.connect(tmp_path, ADDRESS, autocommit=True).execute("CREATE TABLE t AS SELECT 7 AS n")

        client = run_with_library("none", "-c", CONNECT, tmp_path)
        status = run_with_library("none", "-m", "dbaccessor", "status", tmp_path)
    finally:
        dbaccessor.close_all()

    assert client.stdout == "7\n"
    assert has_facts(client.stderr, "sending reads to the leader", "engine")
    assert (ADDRESS in status.stdout, status.stderr) == (True, "")
