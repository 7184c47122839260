"""A release's programs and commands work with the current member's sockets, and vice versa."""

import json
import os
import subprocess
import sys

import pytest

from clusters.embedded_members import Members
from clusters.loopback import LIB
from samples import releases

PROGRAM = """
import json, sys, dbaccessor
assert dbaccessor.__file__.startswith(sys.argv[2]), dbaccessor.__file__
print(dbaccessor.connect(**json.loads(sys.argv[1])).execute("SELECT 7").fetchone()[0])
"""


@pytest.mark.long
@pytest.mark.parametrize("released", releases.SUPPORTED, indirect=True)
@pytest.mark.parametrize("old", ["member", "caller"])
def test_all_three_sockets_work_across_versions(tmp_path, released, old):
    library = released if old == "caller" else LIB
    directory = tmp_path / "0"

    def python(*words, status=0):
        environment = {**os.environ, "PYTHONPATH": str(library)}
        done = subprocess.run(
            [sys.executable, *words], env=environment, capture_output=True, text=True, timeout=90, check=False
        )
        assert done.returncode == status, done.stderr
        return done.stderr if status else done.stdout

    with Members(tmp_path, count=1) as members:
        members.form(library=released if old == "member" else None)
        pid = members.member_pid(0)

        assert python("-c", PROGRAM, json.dumps(members.arguments(0)), library) == "7\n"
        assert python("-m", "dbaccessor", "ready", directory) == ""
        assert json.loads(python("-m", "dbaccessor", "status", directory, "--format", "json"))["state"] == "serving"
        assert "last" in python("-m", "dbaccessor", "remove-member", directory, members.addresses[0], status=1)
        new_address = members.addresses[0] + "1"
        assert new_address in python("-m", "dbaccessor", "add-member", directory, new_address)
        assert members.member_pid(0) == pid
