"""The programs and commands in docs/how-to/sqlite3.md work as written."""

import contextlib
import os
import re
import sqlite3
import subprocess
import sys
import sysconfig
import time
import urllib.request
import venv
from pathlib import Path

import pytest

import dbaccessor
from dbaccessor.sqlite3 import marker
from plugins import member_processes

ROOT = Path(__file__).parents[4]
NETWORK = f"127.80.{os.getpid() % 250}."
# Like many applications, this one connects while it is imported.
WIKI = """
import sqlite3, sys
db = sqlite3.connect("wiki.db", isolation_level=None)
db.execute("CREATE TABLE IF NOT EXISTS visit (at)")

def wsgi(_, start):
    db.execute("INSERT INTO visit VALUES (1)")
    start("204 No Content", [])
    return []

async def asgi(scope, _, send):
    if scope["type"] == "http":
        db.execute("INSERT INTO visit VALUES (1)")
        await send({"type": "http.response.start", "status": 204})
        await send({"type": "http.response.body"})

app = asgi if "uvicorn" in sys.modules else wsgi
"""


def save_programs(folder, target):
    """Save the page's programs and the examples that it names. Return the text of both."""
    page = (ROOT / folder / "sqlite3.md").read_text().replace("127.0.0.", NETWORK)
    for name, program in re.findall(r'```python\n(?="""([\w.]+):)(.*?)```', page, re.DOTALL):
        (target / name).write_text(program)
    for path in re.findall(r"`(docs/examples/[\w/]+\.py)`", page):
        program = (ROOT / path).read_text().replace("127.0.0.", NETWORK)
        (target / Path(path).name).write_text(program)
        page += program
    return page


@pytest.mark.long
@pytest.mark.parametrize("has_started_too_early", [False, True])
@pytest.mark.parametrize("folder", ["docs/how-to", "tests/golden/released-docs"], ids=["today", "released"])
def test_a_program_moves_to_a_cluster_with_its_data(tmp_path, folder, has_started_too_early):
    def run(*words):
        environment = {**os.environ, "PYTHONPATH": str(ROOT / "lib")}
        line = [*member_processes.SHELL, sys.executable, *words]
        return subprocess.run(line, cwd=tmp_path, env=environment, text=True, capture_output=True, timeout=90)

    page = save_programs(folder, tmp_path)
    with contextlib.closing(sqlite3.connect(tmp_path / "notes.db")) as file:
        file.executescript("CREATE TABLE note (text); INSERT INTO note VALUES ('old')")

    if has_started_too_early:
        command = re.search(r"`(dbaccessor import .*?)`", run("redirected.py").stderr)[1]
    else:
        command = re.search(r"^ *(dbaccessor import .*)", page, re.MULTILINE)[1]
    imported = run("-m", *command.split())

    assert imported.returncode == 0, imported.stderr
    assert "move the file away" in run("redirected.py").stderr
    move = re.search(r"^ *(mv notes.db .*)", (ROOT / "docs/how-to/sqlite3.md").read_text(), re.MULTILINE)[1]
    subprocess.run(["sh", "-c", move], cwd=tmp_path, check=True)
    assert run("notes.py").stdout == "2\n"
    assert run("redirected.py").stdout == "[('old',), ('buy milk',)]\n"


@pytest.mark.long
@pytest.mark.parametrize("command", ["gunicorn", "uvicorn", "python run_server.py"])
@pytest.mark.parametrize("folder", ["docs/how-to", "tests/golden/released-docs"], ids=["today", "released"])
def test_a_server_with_its_own_command_writes_to_the_cluster(tmp_path, folder, command):
    page = save_programs(folder, tmp_path)
    (tmp_path / "wiki.py").write_text(WIKI)
    name, *words = re.search(rf"^ *{command} --.*", page, re.MULTILINE)[0].split()
    line = [Path(sys.executable).with_name(name), *words, "--host" if name == "uvicorn" else "--bind", NETWORK + "1"]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "lib"), "HOME": str(tmp_path)}
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    deadline = time.monotonic() + 90
    visits = 0

    with subprocess.Popen(line, cwd=tmp_path, env=environment, stderr=subprocess.PIPE, text=True) as server:
        try:
            while visits < 10 and time.monotonic() < deadline and server.poll() is None:
                with contextlib.suppress(OSError), browser.open(f"http://{NETWORK}1:8000", timeout=60):
                    visits += 1
                time.sleep(0.1)
            stored = visits and dbaccessor.connect(tmp_path / "data").execute("SELECT count(*) FROM visit").scalar()
        finally:
            dbaccessor.close_all()
            server.terminate()
            said = server.communicate(timeout=60)[1]
            member_processes.kill(tmp_path / "data")

    assert stored == 10, said


@pytest.mark.long
def test_a_redirect_at_the_start_of_python_does_nothing_in_the_member(tmp_path):
    venv.create(tmp_path / "venv", symlinks=True)
    (packages,) = tmp_path.glob("venv/lib/*/site-packages")
    (packages / "early.pth").write_text(f"{ROOT / 'lib'}\n{sysconfig.get_path('purelib')}\nimport early\n")
    # Without the rule, each member would start the next. So the third process stops that.
    (packages / "early.py").write_text(f"""
import dbaccessor.sqlite3
with open({str(tmp_path / "starts")!r}, "a") as starts:
    count = starts.write("x") and starts.tell()
if count < 3:
    dbaccessor.sqlite3.redirect("app.db", directory="data", address="{NETWORK}1")
""")
    program = "import sqlite3; print(type(sqlite3.connect('app.db').execute('CREATE TABLE t (a)')))"
    line = [*member_processes.SHELL, tmp_path / "venv/bin/python", "-c", program]

    done = subprocess.run(line, cwd=tmp_path, capture_output=True, text=True, timeout=90)

    assert "dbaccessor" in done.stdout, done.stderr
    assert (tmp_path / "starts").read_text() == "xx"


@pytest.mark.long
def test_sitecustomize_redirects_a_process_that_the_program_starts(tmp_path):
    save_programs("docs/how-to", tmp_path)
    module = tmp_path / "sitecustomize.py"
    module.write_text(module.read_text().replace("/srv/wiki", str(tmp_path)))
    child = "import sqlite3; sqlite3.connect('wiki.db').execute('CREATE TABLE t AS SELECT 7')"
    program = f"""
import sqlite3, subprocess, sys
subprocess.run([sys.executable, "-c", {child!r}], check=True)
print(sqlite3.connect("wiki.db").execute("SELECT * FROM t").fetchall())
"""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(tmp_path), str(ROOT / "lib")])}
    line = [*member_processes.SHELL, sys.executable, "-c", program]

    done = subprocess.run(line, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=90)

    assert done.stdout == "[(7,)]\n", done.stderr
    assert marker.is_marker(tmp_path / "wiki.db")


@pytest.mark.parametrize(
    ("folder", "mistake"),
    [("tests/golden/released-docs", "secret='missing.json'"), ("docs/how-to", "secret=undefined_name")],
    ids=["released", "today"],
)
def test_a_service_fails_if_sitecustomize_does(tmp_path, folder, mistake):
    save_programs(folder, tmp_path)
    module = tmp_path / "sitecustomize.py"
    module.write_text(
        module.read_text().replace("/srv/wiki", str(tmp_path)).replace("address=", f"{mistake}, address=")
    )
    line = [sys.executable, "-c", "import sqlite3; sqlite3.connect('wiki.db').execute('CREATE TABLE t (a)')"]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(tmp_path), str(ROOT / "lib")])}

    done = subprocess.run(line, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=90)

    assert done.returncode == 1, done.stderr
    assert not (tmp_path / "wiki.db").exists()


@pytest.mark.needs("sqlite3")
def test_merging_a_file_keeps_the_counters_of_the_other_tables(tmp_path):
    (command,) = re.findall(r"`(sqlite3 cache\.db .*?)`", (ROOT / "docs/how-to/sqlite3.md").read_text())
    create = "CREATE TABLE {0} (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO {0} VALUES (7)".format
    with contextlib.closing(sqlite3.connect(tmp_path / "cache.db")) as file:
        file.executescript(create("cache"))
    try:
        db = dbaccessor.connect(tmp_path / "data", f"{NETWORK}9", autocommit=True)
        db.executescript(f"{create('orders')}; DELETE FROM orders")

        subprocess.run(
            ["sh", "-c", command], cwd=tmp_path, env={"PATH": f"{Path(sys.executable).parent}:/usr/bin"}, check=True
        )

        for table in ("orders", "cache"):
            assert db.execute(f"INSERT INTO {table} DEFAULT VALUES").lastrowid == 8
    finally:
        dbaccessor.close_all()
