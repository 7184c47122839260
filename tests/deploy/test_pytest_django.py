"""A Django project runs its tests with pytest-django and the wheel, without changing its own database."""

import subprocess
import sys

SETTINGS = """
INSTALLED_APPS = ["django.contrib.contenttypes", "django.contrib.auth"]
OPTIONS = {"directory": "data", "address": "127.85.0.9", "members": ["127.85.0.9"]}
DATABASES = {"default": {"ENGINE": "dbaccessor.frameworks.django", "NAME": "main", "OPTIONS": OPTIONS}}
"""
TESTS = """
import pytest
from django.contrib.auth.models import User

@pytest.mark.parametrize("_", [pytest.param(n, marks=pytest.mark.django_db(transaction=n > 1)) for n in range(4)])
def test_each_test_begins_without_rows(_):
    User.objects.create(username="tested")
    assert User.objects.count() == 1
"""


def test_pytest_django_uses_a_database_of_its_own(wheel, folder):
    subprocess.run([sys.executable, "-m", "venv", folder / "venv"], check=True)
    subprocess.run([folder / "venv/bin/pip", "install", "-q", wheel, "django", "pytest-django"], check=True)
    (folder / "settings.py").write_text(SETTINGS)
    (folder / "test_users.py").write_text(TESTS)

    def run(*words):
        line, environment = [folder / "venv/bin/python", "-m", *words], {"DJANGO_SETTINGS_MODULE": "settings"}
        return subprocess.check_output(line, cwd=folder, env=environment, text=True, timeout=300)

    users = "from django.contrib.auth.models import User; users = User.objects; "
    run("django", "migrate")
    run("django", "shell", "-c", users + "users.create(username='real')")

    for options in (["--reuse-db"], ["--reuse-db"], []):
        assert "4 passed" in run("pytest", "test_users.py", *options)
    assert "[<User: real>]" in run("django", "shell", "-c", users + "print(list(users.all()))")
