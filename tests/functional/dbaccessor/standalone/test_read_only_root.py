"""Members, programs and commands work when the state directory is the only writable location."""

import os
import subprocess
import sys

import pytest

from clusters.served_members import LIBRARY
from plugins import member_processes

pytestmark = pytest.mark.needs("namespaces")

# The program makes the usual places read-only in its own mount namespace. Each statement outgrows SQLite's caches.
PREAMBLE = """
import os, pathlib, subprocess, sys
volume = pathlib.Path(sys.argv[1])
addresses = [f"127.89.{os.getpid() % 250}.{n}" for n in (1, 2, 3)]
subprocess.run(["mount", "--bind", volume, volume], check=True)
for folder in ("/tmp", "/var/tmp"):
    subprocess.run(["mount", "--rbind", folder, folder], check=True)
for folder in ("/tmp", "/var/tmp", "/"):
    subprocess.run(["mount", "-o", "remount,bind,ro", folder], check=True)
import dbaccessor
FILL = '''
    CREATE TABLE word (uses NOT NULL, text);
    WITH n(i) AS (VALUES (1) UNION SELECT i + 1 FROM n LIMIT 3000)
    INSERT INTO word SELECT 0, hex(randomblob(900)) FROM n
'''
def work(db):
    db.executescript(FILL)
    db.create_function("only_here", 1, len)
    assert len(db.execute("SELECT only_here(text), text FROM word ORDER BY text").fetchall()) == 3000
    with db.transaction():
        for _ in range(2):
            db.execute("UPDATE word SET uses = uses + 1 WHERE rowid < 300")
    db.executescript("CREATE INDEX by_text ON word (text)")
"""
ALONE = """
work(dbaccessor.connect(volume / "a", addresses[0]))
"""
COMMANDS = """
def command(*words):
    subprocess.run([sys.executable, "-m", "dbaccessor", *words], check=True)
command("backup", volume / "a", volume / "backup.tar")
command("export", volume / "a", volume / "export.db")
dbaccessor.close_all()
command("restore", volume / "a", volume / "backup.tar", "--put-aside")
command("import", volume / "new", volume / "export.db", "--member", addresses[1])
"""
THREE = """
from concurrent.futures import ThreadPoolExecutor
with ThreadPoolExecutor(3) as pool:
    list(pool.map(lambda address: dbaccessor.connect(volume / address, address, addresses).close(), addresses))
work(dbaccessor.connect(volume / addresses[1], addresses[1], addresses))
"""


@pytest.mark.parametrize(
    "program",
    [
        pytest.param(ALONE, id="alone"),
        pytest.param(ALONE + COMMANDS, id="commands", marks=pytest.mark.long),
        pytest.param(THREE, id="replica", marks=pytest.mark.long),
    ],
)
def test_temporary_files_go_to_the_state_directory(tmp_path, program):
    environment = {name: value for name, value in os.environ.items() if "TMP" not in name and name != "TEMP"}
    line = [*member_processes.SHELL, "unshare", "--mount", sys.executable, "-c", PREAMBLE + program, tmp_path]

    done = subprocess.run(
        line, cwd="/", env={**environment, "PYTHONPATH": LIBRARY}, capture_output=True, text=True, timeout=110
    )

    assert done.returncode == 0, done.stderr
