"""The programs and commands of docs/how-to/sqlite3.md run as they stand there."""

import contextlib
import os
import re
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from plugins import member_processes

ROOT = Path(__file__).parents[4]


@pytest.mark.long
@pytest.mark.parametrize("has_started_too_early", [False, True])
@pytest.mark.parametrize("folder", ["docs/how-to", "tests/golden/released-docs/a271cc13"], ids=["today", "0.5.0"])
def test_a_program_moves_to_a_cluster_with_its_data(tmp_path, folder, has_started_too_early):
    def run(*words):
        environment = {**os.environ, "PYTHONPATH": str(ROOT / "lib")}
        line = [*member_processes.SHELL, sys.executable, *words]
        return subprocess.run(line, cwd=tmp_path, env=environment, text=True, capture_output=True, timeout=90)

    page = (ROOT / folder / "sqlite3.md").read_text().replace("127.0.0.", f"127.80.{os.getpid() % 250}.")
    for name, program in re.findall(r'```python\n(?="""([\w.]+):)(.*?)```', page, re.DOTALL):
        (tmp_path / name).write_text(program)
    with contextlib.closing(sqlite3.connect(tmp_path / "notes.db")) as file:
        file.executescript("CREATE TABLE note (text); INSERT INTO note VALUES ('old')")

    if has_started_too_early:
        command = re.search(r"`(dbaccessor import .*?)`", run("redirected.py").stderr)[1]
    else:
        command = re.search(r"^dbaccessor import .*", page, re.MULTILINE)[0]
    imported = run("-m", *command.split())

    assert imported.returncode == 0, imported.stderr
    assert run("notes.py").stdout == "2\n"
    assert run("redirected.py").stdout == "[('old',), ('buy milk',)]\n"
