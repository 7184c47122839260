"""One member in another process, for the tests that need no fault."""

import contextlib
import subprocess
from pathlib import Path

import pytest

from dbaccessor.schema import quoted
from embeddedmembers import Members
from memberprocesses import no_member_outlives_its_module as no_member_outlives_its_module
from memberprocesses import no_member_outlives_its_test as no_member_outlives_its_test

LAST_RELEASE = "20f16146"


@pytest.fixture
def released(tmp_path):
    root = Path(__file__).parents[3]
    packed = subprocess.run(["git", "archive", LAST_RELEASE, "lib"], cwd=root, capture_output=True, check=False)
    if packed.returncode:
        pytest.skip(f"this checkout does not have the commit {LAST_RELEASE}")
    subprocess.run(["tar", "x", "-C", tmp_path], input=packed.stdout, check=True)
    return tmp_path / "lib"


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("alone"), count=1, block=79) as members:
        members.form(imports=["dbaccessor.frameworks.django.base"])
        yield members


@pytest.fixture
def empty(alone):
    """The arguments for a connection to an empty database."""
    with contextlib.closing(alone.connect()) as db:
        for (table,) in db.execute("SELECT name FROM sqlite_schema WHERE type = 'table'").fetchall():
            if not table.startswith(("schema_", "sqlite_")):
                db.execute(f"DROP TABLE IF EXISTS {quoted(table)}")
        db.commit()
    return alone.outside
