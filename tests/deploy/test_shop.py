"""The wheel alone runs the FastAPI example on three members, where the machine's libdqlite cannot be loaded."""

import itertools
import json
import os
import shlex
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from plugins import member_processes
from system.http_requests import try_request

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "docs" / "examples" / "shop"
ADDRESSES = [f"127.84.{os.getpid() % 250}.{10 + n}" for n in range(3)]
KILLS = [("program", "member"), ("member", "program"), ("member",), ("program",)]


@pytest.fixture
def venv(wheel, tmp_path):
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "venv"], check=True)
    # uvicorn runs on uvloop if that is installed, as it is with uvicorn[standard].
    packages = [wheel, "fastapi", "uvicorn", "uvloop", "sqlalchemy[asyncio]", "alembic"]
    subprocess.run([tmp_path / "venv/bin/pip", "install", "-q", *packages], check=True)
    return tmp_path / "venv" / "bin"


def without_system_libraries(*words):
    """Return a command line that runs in a mount namespace in which libdqlite and libuv are empty files."""
    files = {path.resolve() for name in ("dqlite", "uv") for path in Path("/usr/lib").glob(f"*/lib{name}.so*")}
    hide = "".join(f"mount --bind /dev/null {shlex.quote(str(file))} && " for file in files)
    return ["unshare", "--mount", "sh", "-c", hide + 'exec "$@"', "sh", *words]


def ask(n, path, method="GET"):
    """Return the body of a successful response, else None."""
    return try_request(f"http://{ADDRESSES[n]}:18081{path}", 30, method)


def until(fact):
    deadline = time.monotonic() + 120
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.1)


@pytest.mark.timeout(900)
def test_no_acknowledged_request_is_lost_while_programs_and_members_are_killed_and_a_migration_runs(venv, tmp_path):
    subprocess.run([venv / "python", "-m", "dbaccessor.authority", "found", tmp_path], check=True)
    acknowledged, enough, servers = [], threading.Event(), {}

    def start(n, program, *words):
        query = f"directory={tmp_path}/{n}&address={ADDRESSES[n]}&members={','.join(ADDRESSES)}"
        url = f"dbaccessor:///main?{query}&secret={tmp_path}/authority.json"
        environment = {"PATH": os.environ["PATH"], "DATABASE_URL": url, "PYTHONDONTWRITEBYTECODE": "1"}
        return subprocess.Popen(without_system_libraries(venv / program, *words), cwd=EXAMPLE, env=environment)

    def serve(n):
        servers[n] = start(n, "uvicorn", "--host", ADDRESSES[n], "--port=18081", "--log-level=warning", "shop:app")

    def write():
        for number in itertools.takewhile(lambda _: not enough.is_set(), itertools.count()):
            if ask(number % 3, f"/orders/{number}", "PUT") is not None:
                acknowledged.append(str(number))  # noqa: PERF401

    def wait_for_writes():
        wanted = len(acknowledged) + 20
        until(lambda: len(acknowledged) >= wanted)

    writer = threading.Thread(target=write)
    try:
        for n in range(3):
            serve(n)
        until(lambda: all(ask(n, "/docs") for n in range(3)))
        assert start(1, "alembic", "upgrade", "0001").wait(120) == 0
        writer.start()
        for step, (victims, n) in enumerate(itertools.product(KILLS, range(3))):
            for victim in victims:
                wait_for_writes()
                if victim == "program":
                    servers[n].kill()
                    servers[n].wait()
                else:
                    member_processes.send(tmp_path / str(n), signal.SIGKILL)
            if step == 1:
                assert start(2, "alembic", "upgrade", "head").wait(120) == 0
            wait_for_writes()
            if "program" in victims:
                serve(n)
            until(lambda n=n: ask(n, "/docs"))
            until(lambda n=n: subprocess.run([venv / "dbaccessor", "status", tmp_path / str(n)]).returncode == 0)
        for n in range(3):
            member_processes.send(tmp_path / str(n), signal.SIGKILL)
        wait_for_writes()
        enough.set()
        writer.join()

        assert set(json.loads(ask(1, "/orders"))) >= set(acknowledged)
        placed = [venv / "dbaccessor", "sql", tmp_path / "0", "SELECT count(*) FROM shop_order WHERE placed IS NULL"]
        assert subprocess.check_output(placed, text=True).split() == ["count(*)", "0"]
        installed = subprocess.check_output([venv / "pip", "freeze"], text=True).lower()
        assert [name for name in ("ops==", "jinja2", "typer", "rich", "websockets") if name in installed] == []
    finally:
        enough.set()
        for server in servers.values():
            server.kill()
            server.wait()
