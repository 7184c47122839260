"""The test suites of SQLAlchemy and Django, against three members under TLS, from a follower's machine."""

import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import django
import pytest

HERE = Path(__file__).parent
DOWNLOADS = HERE.parents[1] / "build" / "conformance"
QUERY_TESTS = """
    basic transactions transaction_hooks lookup queries aggregation expressions bulk_create get_or_create update delete
    many_to_many datetimes dates model_fields db_functions
"""
SCHEMA_TESTS = "schema introspection constraints migrations"


@pytest.fixture(scope="session")
def django_tests():
    """The folder of Django's tests, which only its source package has."""
    name = f"django-{django.__version__}"
    if not (DOWNLOADS / name).exists():
        download = ["download", "--no-deps", "--no-binary", ":all:", "--no-build-isolation", "--dest", DOWNLOADS]
        subprocess.run([sys.executable, "-m", "pip", *download, f"django=={django.__version__}"], check=True)
        with tarfile.open(DOWNLOADS / f"{name}.tar.gz") as archive:
            archive.extractall(DOWNLOADS, [member for member in archive if member.name.startswith(f"{name}/tests/")])
    return DOWNLOADS / name / "tests"


@pytest.mark.parametrize("driver", ["dbaccessor", "dbaccessor+async"])
def test_sqlalchemy(follower, driver):
    sa = pytest.importorskip("sqlalchemy")
    query = {name: follower[name] for name in follower.keys() & {"directory", "local_reads"}}
    url = sa.URL.create(driver, database="main", query=query)
    options = ["-q", "--tb=short", "-p", "no:cacheprovider", "-c", "test.cfg", "--dburi", str(url), "suite.py"]

    assert subprocess.run([sys.executable, "-m", "pytest", *options], cwd=HERE / "alchemy").returncode == 0


@pytest.mark.parametrize("labels", [QUERY_TESTS, SCHEMA_TESTS], ids=["queries", "schema"])
def test_django(follower, django_tests, labels):
    environment = {**os.environ, "PYTHONPATH": f"{HERE}:{HERE.parents[1] / 'lib'}", "MEMBER": json.dumps(follower)}
    line = [sys.executable, "runtests.py", "--settings=djangosettings", "--parallel=1", "--noinput", *labels.split()]

    assert subprocess.run(line, cwd=django_tests, env=environment).returncode == 0
