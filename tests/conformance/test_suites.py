"""The test suites of SQLAlchemy and Django, run from a follower's machine against three members with TLS."""

import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import django
import pytest

from clusters.served_members import Served

HERE = Path(__file__).parent
DOWNLOADS = HERE.parents[1] / "build" / "conformance"
QUERY_TESTS = """
    basic transactions transaction_hooks lookup queries aggregation expressions bulk_create get_or_create update delete
    many_to_many datetimes dates model_fields db_functions
"""
SCHEMA_TESTS = "schema introspection constraints migrations"
OLDEST_DJANGO = "4.2.30"
OLDEST_DJANGO_TESTS = "basic transactions lookup aggregation bulk_create datetimes schema introspection constraints"
PIP = [sys.executable, "-m", "pip"]


def django_tests(version):
    """Return the directory of Django's tests, which only its source package has."""
    name = f"django-{version}"
    if not (DOWNLOADS / name).exists():
        download = ["download", "--no-deps", "--no-binary", ":all:", "--no-build-isolation", "--dest", DOWNLOADS]
        subprocess.run([*PIP, *download, f"django=={version}"], check=True)
        with tarfile.open(DOWNLOADS / f"{name}.tar.gz") as archive:
            tests = [member for member in archive if member.name.startswith(f"{name}/tests/")]
            archive.extractall(DOWNLOADS, tests, filter="data")
    return DOWNLOADS / name / "tests"


def run_python(words, folder, member, packages=()):
    path = os.pathsep.join(map(str, [*packages, HERE, HERE.parents[1] / "lib"]))
    environment = {**os.environ, "PYTHONPATH": path, "MEMBER": json.dumps(member)}
    return subprocess.run([sys.executable, *words], cwd=folder, env=environment).returncode


def run_django_tests(labels, version, member, packages=()):
    words = ["runtests.py", "--settings=django_settings", "--parallel=1", "--noinput", *labels.split()]
    return run_python(words, django_tests(version), member, packages)


@pytest.mark.parametrize("driver", ["dbaccessor", "dbaccessor+async"])
def test_sqlalchemy(follower, driver):
    sa = pytest.importorskip("sqlalchemy")
    query = {name: follower[name] for name in follower.keys() & {"directory", "local_reads"}}
    url = sa.URL.create(driver, database="main", query=query)
    options = ["-q", "--tb=short", "-p", "no:cacheprovider", "-c", "test.cfg", "--dburi", str(url), "suite.py"]

    assert subprocess.run([sys.executable, "-m", "pytest", *options], cwd=HERE / "alchemy").returncode == 0


@pytest.mark.parametrize("labels", [QUERY_TESTS, SCHEMA_TESTS], ids=["queries", "schema"])
def test_django(follower, labels):
    assert run_django_tests(labels, django.__version__, follower) == 0


def test_oldest_django_migrates_a_new_project_and_passes_a_part_of_its_suite(tmp_path):
    packages = [DOWNLOADS / f"installed-django-{OLDEST_DJANGO}"]
    if not packages[0].exists():
        subprocess.run([*PIP, "install", "--no-deps", "--target", *packages, f"django=={OLDEST_DJANGO}"], check=True)
    assert run_python(["-m", "django", "startproject", "new"], tmp_path, {}, packages) == 0
    with (tmp_path / "new/new/settings.py").open("a") as settings:
        settings.write("from django_settings import DATABASES\n")

    with Served(tmp_path, packages=packages) as members:
        follower = members.arguments((members.leader() + 1) % 3)
        for words in (["migrate"], ["migrate", "--check"]):
            assert run_python(["manage.py", *words], tmp_path / "new", follower, packages) == 0
        assert run_django_tests(OLDEST_DJANGO_TESTS, OLDEST_DJANGO, follower, packages) == 0
