"""The commands in the Django and SQLAlchemy guides move a project from its SQLite file to three members."""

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

from plugins import member_processes

ROOT = Path(__file__).parents[4]
NETWORK = f"127.142.{os.getpid() % 250}."

DJANGO_URLS = """
from django.contrib.auth.models import User
from django.http import HttpResponse
from django.urls import path

def join(request):
    User.objects.create(username=str(User.objects.count()))
    return HttpResponse(str(User.objects.filter(date_joined__month__gte=1, is_active=True).count()))

urlpatterns = [path("", join)]
"""
SQLALCHEMY_WSGI = """
from shop.database import engine

def application(environment, start_response):
    with engine.begin() as connection:
        number = connection.exec_driver_sql("INSERT INTO user DEFAULT VALUES").lastrowid
    start_response("200 OK", [])
    return [str(number).encode()]
"""
ALEMBIC_ENV = """
from alembic import context
from shop.database import engine

with engine.connect() as connection:
    context.configure(connection)
    with context.begin_transaction():
        context.run_migrations()
"""
MIGRATION = """
from alembic import op

revision, down_revision = "first", None

def upgrade():
    op.execute("CREATE TABLE user (id INTEGER PRIMARY KEY, joined DATETIME)")
    op.execute("INSERT INTO user DEFAULT VALUES")
"""


def shell(folder, script):
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    return subprocess.Popen(["sh", "-ec", script], cwd=folder, env=environment, start_new_session=True)


def run(folder, script):
    assert shell(folder, script).wait(90) == 0, script


def make_django(folder, programs):
    run(folder, "django-admin startproject shop .; python manage.py migrate")
    run(folder, "python manage.py createsuperuser --noinput --username old --email old@example.com")
    (folder / "shop/urls.py").write_text(DJANGO_URLS)
    for name, text in [*programs.items(), ("settings.py", "ALLOWED_HOSTS = ['*']")]:
        with (folder / "shop" / name).open("a") as file:
            file.write(text)


def make_sqlalchemy(folder, programs):
    run(folder, "mkdir shop; alembic init migrations")
    (folder / "shop/database.py").write_text(programs["database.py"])
    (folder / "shop/wsgi.py").write_text(SQLALCHEMY_WSGI)
    (folder / "migrations/env.py").write_text(ALEMBIC_ENV)
    (folder / "migrations/versions/first.py").write_text(MIGRATION)
    run(folder, "DATABASE_URL=sqlite:///db.sqlite3 alembic upgrade head")


def command_for_the_secret():
    """Return the command that the guides link to. It creates secret/authority.json in the working directory."""
    page = (ROOT / "docs/how-to/operate-members.md").read_text()
    return re.search(r"`(python -m dbaccessor.authority found .*?)`", page)[1] + "\n"


def join(machine):
    with urllib.request.urlopen(f"http://{NETWORK}{machine}:8000/", timeout=60) as answer:
        return int(answer.read())


def kill(server):
    if server.poll() is None:
        os.killpg(server.pid, signal.SIGKILL)
        server.wait(30)


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("name", "make_project"), [("django", make_django), ("sqlalchemy", make_sqlalchemy)])
@pytest.mark.parametrize("folder", ["docs/how-to", "tests/golden/released-docs"], ids=["today", "released"])
def test_a_project_moves_to_three_members_and_outlives_its_first_machine(tmp_path, folder, name, make_project):
    page = (ROOT / folder / f"{name}.md").read_text()
    page = page.replace("10.0.0.", NETWORK).replace("/etc/shop", str(tmp_path))
    *own_secret, variables, import_file, serve, check = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    (create_secret,) = own_secret or [command_for_the_secret()]
    make_project(tmp_path, dict(re.findall(r'```python\n(?="""([\w.]+):)(.*?)```', page, re.DOTALL)))

    def on(machine, script):
        own = variables.replace(f"DB_ADDRESS={NETWORK}1", f"DB_ADDRESS={NETWORK}{machine}")
        return own.replace("/var/lib/shop", f"{tmp_path}/{machine}") + script

    run(tmp_path, create_secret + on(1, import_file))
    with contextlib.ExitStack() as ending:
        ending.callback(member_processes.kill, tmp_path)
        servers = [shell(tmp_path, on(machine, serve)) for machine in (1, 2, 3)]
        for server in servers:
            ending.callback(kill, server)
        deadline = time.monotonic() + 90
        while shell(tmp_path, "dbaccessor status 3").wait(30):
            assert time.monotonic() < deadline
            time.sleep(0.5)
        run(tmp_path, on(3, check))
        assert [join(machine) for machine in (1, 2, 3)] == [2, 3, 4]

        kill(servers[0])
        member_processes.kill(tmp_path / "1")

        assert join(2) == 5
