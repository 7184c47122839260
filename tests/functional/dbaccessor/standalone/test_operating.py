"""Runs the commands in docs/how-to/operate-members.md verbatim, on three members with TLS."""

import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

import dbaccessor
from clusters.served_members import LIBRARY, Served
from system import typed_commands

pytestmark = pytest.mark.long

PAGE = typed_commands.ROOT / "docs" / "how-to" / "operate-members.md"
COMMANDS = re.findall(r"`(python -m [^`]+|dbaccessor [\w-]+ DIRECTORY[^`]*)`", PAGE.read_text())
# The test also writes, so it omits the options that limit the client's certificate.
COMMANDS += re.findall(r"^ *(python -m .+?) --database ", PAGE.read_text(), re.MULTILINE)


class Operator:
    """Runs the guide's commands on the first member's machine. MEMBER and ADDRESS refer to the third member."""

    def __init__(self, members):
        self.members = members
        self.untyped = set(COMMANDS)

    def type(self, verb, options="", status=0):
        """Run the command that has this subcommand, and return its stderr."""
        (line,) = (command for command in COMMANDS if verb in command.split())
        self.untyped.discard(line)
        line = re.sub(r"\[.*\]", "", line)
        line = re.sub("DIRECTORY…?", "0", line)
        line = re.sub("MEMBER|ADDRESS", self.members.addresses[2], line)
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        environment = {**os.environ, "PATH": path, "PYTHONPATH": LIBRARY}
        words = ["bash", "-c", f"{line} {options}"]
        done = subprocess.run(words, cwd=self.members.root, env=environment, capture_output=True, timeout=120)
        assert done.returncode == status, (line, done.stdout, done.stderr)
        return done.stderr.decode()

    def copy_secret(self):
        shutil.copy(self.members.root / "secret" / "authority.json", self.members.arguments(0)["secret"])

    def wipe_third(self):
        self.members.kill(2)
        shutil.rmtree(self.members.root / "2")

    def start(self, n):
        self.members.start(n)
        self.members.leader()

    def query(self, sql):
        place = {"members": self.members.addresses, "tls": self.members.root / "client-tls"}
        try:
            return dbaccessor.connect(**place, autocommit=True, wait_seconds=60).execute(sql).fetchall()
        finally:
            dbaccessor.close_all()


def test_every_command_runs_as_typed_and_the_data_stays(tmp_path):
    members = Served(tmp_path)
    operator = Operator(members)
    operator.type("found")
    operator.copy_secret()
    with members:
        operator.type("status")
        operator.type("client")
        operator.query("CREATE TABLE t AS SELECT 7")

        operator.type("remove-member")
        operator.wipe_third()
        operator.type("add-member")
        operator.start(2)
        operator.wipe_third()
        operator.type("replace-member")
        operator.start(2)

        for step in ("rotate", "retire"):
            operator.type(step)
            operator.copy_secret()
            for n in range(3):
                members.stop(n)
                operator.start(n)
            operator.type("client")
            assert operator.query("SELECT * FROM t") == [(7,)]

        members.kill(1)
        members.kill(2)
        deadline = time.monotonic() + 60
        while "--force" not in (refusal := operator.type("rebuild", status=1)):  # It first waits for an election.
            assert time.monotonic() < deadline, refusal
            time.sleep(0.2)
        operator.type("status", status=4)
        operator.type("rebuild", "--force")
        assert operator.query("SELECT * FROM t") == [(7,)]

        members.stop(0)
        operator.type("status", status=5)
        operator.type("recover")
        operator.type("recover", "--apply")
        members.start(0)
        assert operator.query("SELECT * FROM t") == [(7,)]
    assert operator.untyped == set()
