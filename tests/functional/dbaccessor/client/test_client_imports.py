"""A program that only uses a member loads none of the code that runs one."""

import importlib.util
import os
import subprocess
import sys

import pytest

import dbaccessor
from clusters.served_members import LIBRARY
from dbaccessor import authority

ADDRESS = f"127.87.{os.getpid() % 250}.201"
PACKAGES = {"cffi", "cryptography", "prometheus_client", "yaml"}
PARTS = ("backup", "dqlite.roles", "member", "standalone.process", "state.store")


def loaded_by(code):
    program = f"import sys, dbaccessor\n{code}\nprint(*sys.modules)"
    environment = {**os.environ, "PYTHONPATH": LIBRARY}
    return set(subprocess.check_output([sys.executable, "-c", program], env=environment, text=True, timeout=60).split())


@pytest.fixture(scope="module")
def callers(tmp_path_factory):
    """Run one member under TLS. Yield the arguments of `connect` for each kind of program."""
    root = tmp_path_factory.mktemp("imports")
    authority.found(root / "authority")
    authority.sign_client(root / "authority", root / "client")
    member = {
        "directory": str(root / "data"),
        "address": ADDRESS,
        "members": ADDRESS,
        "secret": str(root / "authority"),
    }
    try:
        dbaccessor.connect(**member).close()
        yield {
            "member": member,
            "local": {"directory": member["directory"]},
            "remote": {"members": ADDRESS, "tls": str(root / "client")},
        }
    finally:
        dbaccessor.close_all()


@pytest.mark.parametrize("part", PARTS)
def test_each_part_that_a_program_must_not_load_exists(part):
    assert importlib.util.find_spec(f"dbaccessor.{part}").origin is not None


@pytest.mark.parametrize("kind", ["member", "local", "remote"])
def test_client_reads_a_row_without_importing_member_code(callers, kind):
    loaded = loaded_by(f"assert dbaccessor.connect(**{callers[kind]}).execute('SELECT 7').fetchone()[0] == 7")

    assert loaded & (PACKAGES | {f"dbaccessor.{part}" for part in PARTS}) == set()


def test_ready_loads_neither_a_client_nor_an_event_loop(callers):
    words = ["ready", callers["local"]["directory"]]

    loaded = loaded_by(f"from dbaccessor.cli import entry_point\nassert entry_point.main({words}) == 0")

    assert loaded & {*PACKAGES, "asyncio", "dbaccessor.dqlite", "dbaccessor.network"} == set()
