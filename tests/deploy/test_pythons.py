"""Members on different Python versions, run from the wheel by a non-root user, form a cluster and print nothing."""

import subprocess

import pytest

VERSIONS = ("3.12", "3.13", "3.14", "3.14t", "3.15")
MEMBERS = ["127.85.0.1", "127.85.0.2", "127.85.0.3"]
NOBODY = {"user": 65534, "group": 65534, "extra_groups": [], "env": {}, "text": True}
PROGRAM = f"""
import asyncio, sys
import dbaccessor

place = sys.argv[1], sys.argv[1], {MEMBERS}

async def count():
    async with await dbaccessor.connect_async(*place, secret="authority.json") as db:
        return await db.scalar("SELECT count(*) > 0 FROM visit")

db = dbaccessor.connect(*place, secret="authority.json", autocommit=True, start_seconds=200, wait_seconds=60)
db.execute("CREATE TABLE IF NOT EXISTS visit (who)")
db.execute("INSERT INTO visit VALUES (?)", (sys.argv[1],))
runs_a_node = "dbaccessor.dqlite.native" in sys.modules
print(asyncio.run(count()), runs_a_node, flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize("version", VERSIONS)
def test_three_members_serve_under_tls_and_print_nothing(version, wheel, folder, program):
    subprocess.run([program(f"python{version}"), "-m", "venv", folder / "venv"], check=True)
    python, pipes = folder / "venv/bin/python", dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    subprocess.run([python, "-m", "pip", "install", "-q", "--only-binary=:all:", wheel], check=True)
    subprocess.run([python, "-m", "dbaccessor.authority", "found", "."], cwd=folder, check=True, **NOBODY)

    programs = [subprocess.Popen([python, "-c", PROGRAM, each], cwd=folder, **pipes, **NOBODY) for each in MEMBERS]
    try:
        said = [each.stdout.readline() for each in programs]
        status = subprocess.run([python, "-m", "dbaccessor", "ready", MEMBERS[0]], cwd=folder, **NOBODY)
    finally:
        endings = [(each.communicate(timeout=100), each.returncode) for each in programs]

    assert endings == [(("", ""), 0)] * 3
    assert (said, status.returncode) == (["1 False\n"] * 3, 0)
