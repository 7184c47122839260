"""The programs in docs/how-to/use-from-python.md and django.md run exactly as written."""

import contextlib
import os
import re
import signal
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest

from dbaccessor.standalone.process import clients
from plugins import member_processes

ROOT = Path(__file__).parents[4]
PAGES = ("use-from-python.md", "django.md")
PAGE = "".join((ROOT / "docs" / "how-to" / page).read_text() for page in PAGES)
RELEASED = "".join((ROOT / "tests" / "golden" / "released-docs" / page).read_text() for page in PAGES)
NETWORK = f"127.80.{os.getpid() % 250}."

# The rest of a Django project.
SETTINGS = "SECRET_KEY = ROOT_URLCONF = 'urls'; ALLOWED_HOSTS = ['*']\n"
SETTINGS += "INSTALLED_APPS = ['django.contrib.contenttypes', 'django.contrib.auth']\n"
URLS = """
import uuid
from django.contrib.auth.models import User
from django.http import HttpResponse
from django.urls import path

def join(request):
    User.objects.create(username=uuid.uuid4().hex)
    return HttpResponse(str(User.objects.filter(date_joined__month__gte=1).count()))

urlpatterns = [path("", join)]
"""


@pytest.fixture(params=[PAGE, pytest.param(RELEASED, marks=pytest.mark.long)], ids=["today", "released"])
def start(tmp_path, request):
    """Write the page's programs, with loopback addresses of our own. Return a function that starts Python there."""
    for name, program in re.findall(r'```python\n(?="""([\w.]+):)(.*?)```', request.param, re.DOTALL):
        (tmp_path / name).write_text(program.replace("127.0.0.", NETWORK))
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "lib"), "DJANGO_SETTINGS_MODULE": "settings"}
    environment |= {"DB_DIRECTORY": "data", "DB_ADDRESS": NETWORK + "9", "DB_MEMBERS": NETWORK + "9"}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}

    def kill(process):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    def run(*words):
        line = [*(() if "gunicorn" in words else member_processes.SHELL), sys.executable, *words]
        process = subprocess.Popen(line, cwd=tmp_path, env=environment, text=True, start_new_session=True, **pipes)
        started.enter_context(process)
        started.callback(kill, process)
        return process

    with contextlib.ExitStack() as started:
        yield run
    member_processes.kill(tmp_path)


def finish(process, typed=""):
    """Return what the process has printed. On a busy machine, a member may log a warning, but never a traceback."""
    said, logged = process.communicate(typed, timeout=90)
    assert process.returncode == 0 and "Traceback" not in logged, said + logged
    return said


def test_three_members_start_together_and_stop_quietly_at_exit(start):
    members = [start("visits.py", str(n), f"{NETWORK}{n}") for n in (1, 2, 3)]

    assert sorted(member.stdout.readline() for member in members) == ["1\n", "2\n", "3\n"]
    assert finish(members[0], "\n") == ""
    assert finish(start("visitors.py", "2", NETWORK + "2")).split() == [f"{NETWORK}{n}" for n in (1, 2, 3)]
    assert [finish(member, "\n") for member in members[1:]] == ["", ""]


@pytest.mark.parametrize(
    "how",
    ["-ksync", pytest.param("--preload", marks=pytest.mark.long), pytest.param("-kgevent", marks=pytest.mark.long)],
)
@pytest.mark.long
def test_django_runs_under_gunicorn_alongside_manage_py_and_one_member_outlives_its_workers(start, tmp_path, how):
    with (tmp_path / "settings.py").open("a") as settings:
        settings.write(SETTINGS)
    (tmp_path / "urls.py").write_text(URLS)
    server = start("-m", "gunicorn", how, "--workers", "2", "--bind", f"{NETWORK}9:18080", "wsgi")

    def workers():
        return set(map(int, Path(f"/proc/{server.pid}/task/{server.pid}/children").read_text().split()))

    def wait_for_workers(other_than):
        deadline = time.monotonic() + 60
        while len(found := workers()) != 2 or found & other_than:
            assert server.poll() is None and time.monotonic() < deadline
            time.sleep(0.05)
        return found

    def join():
        with urllib.request.urlopen(f"http://{NETWORK}9:18080/", timeout=60) as answer:
            return int(answer.read())

    member = member_processes.only(tmp_path / "data")
    assert "Applying auth.0001_initial... OK" in finish(start("-m", "django", "migrate"))
    assert [join(), join()] == [1, 2]
    for count, reloads in ((3, False), (4, True)):
        old, began = workers(), time.monotonic()
        for pid in [server.pid] if reloads else old:
            os.kill(pid, signal.SIGHUP if reloads else signal.SIGKILL)
        wait_for_workers(other_than=old)
        assert join() == count
        before, member = member, member_processes.only(tmp_path / "data")
        assert member == before or time.monotonic() - began > clients.LINGER_SECONDS

    os.kill(member, signal.SIGKILL)
    assert join() == 5
    server.terminate()
    finish(server)
