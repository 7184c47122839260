"""An upgrade replaces the files under running programs, which then start their member from the new ones."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from clusters.embedded_members import Members
from plugins import member_processes
from samples import releases

# Answers each line of input. Only a local read can call `here`, and REGEXP is a function of the member.
PROGRAM = """
import asyncio, json, sys
import dbaccessor, dbaccessor.frameworks.dialect

arguments = json.loads(sys.argv[1]) | {"local_reads": True}
db = dbaccessor.connect(**arguments, autocommit=True, wait_seconds=60)
db.create_function("here", 0, lambda: 1)
db.execute("CREATE TABLE IF NOT EXISTS t (a)")

async def count():
    async with await dbaccessor.connect_async(**arguments) as database:
        return await database.scalar("SELECT count(*) FROM t", deadline_seconds=60)

print(dbaccessor.__version__, flush=True)
for _ in sys.stdin:
    assert all(getattr(dbaccessor, name) for name in dbaccessor.__all__ if name != "DbAccessor")
    db.execute("INSERT INTO t SELECT 1 WHERE 'abc' REGEXP 'b'")
    assert db.execute("SELECT 'abc' REGEXP 'b'").scalar() == 1
    print(db.execute("SELECT count(*) FROM t WHERE here()").scalar(), asyncio.run(count()), flush=True)
"""


@contextlib.contextmanager
def program(packages, arguments):
    line = [sys.executable, "-c", PROGRAM, json.dumps(arguments)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(line, env={**os.environ, "PYTHONPATH": str(packages)}, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def reads_locally(status):
    return status["local-reads"]["on"]


def insert_and_count(process):
    print(file=process.stdin, flush=True)
    return [int(count) for count in process.stdout.readline().split()]


@pytest.mark.parametrize("released", releases.SUPPORTED, indirect=True)
@pytest.mark.parametrize("ending", [signal.SIGTERM, pytest.param(signal.SIGKILL, marks=pytest.mark.long)])
def test_an_upgraded_member_keeps_serving_the_programs_that_still_run(tmp_path, released, ending, request):
    with Members(tmp_path) as members, contextlib.ExitStack() as stack:
        members.start(1, 2, library=released, imports=["dbaccessor.frameworks.dialect"])
        stack.callback(member_processes.kill, tmp_path / "0")
        old = stack.enter_context(program(released, members.arguments(0)))
        assert old.stdout.readline().strip() == request.node.callspec.params["released"]
        members.wait_for_status(0, reads_locally)

        shutil.rmtree(released / "dbaccessor")
        shutil.copytree(Path(dbaccessor.__file__).parent, released / "dbaccessor")
        assert insert_and_count(old) == [1, 1]

        member_processes.send(tmp_path / "0", ending)
        members.wait_for_status(0, lambda status: status["version"] == dbaccessor.__version__ and reads_locally(status))
        assert insert_and_count(old) == [2, 2]

        new = stack.enter_context(program(released, members.arguments(0)))
        assert new.stdout.readline() == f"{dbaccessor.__version__}\n"
        assert insert_and_count(new) == [3, 3]
        assert insert_and_count(old) == [4, 4]
