"""An application that calls `redirect` on import works under uWSGI, or logs the options that it needs."""

import contextlib
import os
import signal
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest

import dbaccessor
from clusters.served_members import Served

APPLICATION = """
import contextlib, os, sqlite3, dbaccessor.sqlite3
dbaccessor.sqlite3.redirect("app.db", directory=os.environ["DB_DIRECTORY"])

def application(_, start):
    with contextlib.closing(sqlite3.connect("app.db", timeout=60, isolation_level=None)) as db:
        db.execute("CREATE TABLE IF NOT EXISTS visit (n)")
        db.execute("INSERT INTO visit VALUES (1)")
    start("200 OK", [])
    return [str(os.getpid()).encode()]
"""
REMEDY = "--lazy-apps and --enable-threads"


@pytest.fixture
def members(tmp_path):
    with Served(tmp_path) as members:
        yield members
        dbaccessor.close_all()


@contextlib.contextmanager
def serving(members, *options):
    (members.root / "app.py").write_text(APPLICATION)
    line = [Path(sys.executable).with_name("uwsgi"), "--master", "--processes", "2", "--wsgi-file", "app.py", *options]
    line += ["--http-socket", f"{members.addresses[0]}:8000", "--virtualenv", sys.prefix, "--logto", "uwsgi.log"]
    environment = {**os.environ, "DB_DIRECTORY": members.arguments(0)["directory"]}
    (members.root / "uwsgi.log").touch()
    with subprocess.Popen(line, cwd=members.root, env=environment, start_new_session=True) as server:
        try:
            yield server
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)


def wait_for_log(members, text, count=1):
    deadline = time.monotonic() + 60
    while (log := (members.root / "uwsgi.log").read_text()).count(text) < count:
        assert time.monotonic() < deadline, log
        time.sleep(0.1)
    return log


def visit(members):
    """Send ten requests, and return the pids of the workers that responded."""
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    workers = set()
    for _ in range(10):
        with browser.open(f"http://{members.addresses[0]}:8000", timeout=90) as response:
            workers.add(response.read())
    return workers


def test_lazy_workers_serve_through_a_failover_and_a_reload(members):
    with serving(members, "--lazy-apps", "--enable-threads") as server:
        wait_for_log(members, "ready in", 2)
        old_workers = visit(members)

        members.kill(leader := members.leader())
        members.start(leader)
        old_workers |= visit(members)

        server.send_signal(signal.SIGHUP)
        wait_for_log(members, "ready in", 4)
        assert not visit(members) & old_workers

        server.send_signal(signal.SIGINT)
        assert server.wait(90) == 0

    log = wait_for_log(members, "goodbye")
    assert [text for text in (REMEDY, "Segmentation", "NO MERCY", "Traceback") if text in log] == []
    assert dbaccessor.connect(members.arguments(0)["directory"]).execute("SELECT count(*) FROM visit").scalar() == 30


def test_connecting_in_the_master_logs_the_options_that_work(members):
    with serving(members):
        assert "may hang" in wait_for_log(members, REMEDY)


def test_a_mounted_application_logs_the_option_that_works(members):
    options = ("--lazy-apps", "--enable-threads", "--manage-script-name", "--mount", "/second=app.py")
    with serving(members, *options):
        assert "may hang" in wait_for_log(members, "--single-interpreter")
