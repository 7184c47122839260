"""One member in another process, for the tests that need no fault."""

import contextlib

import pytest

import releases
from dbaccessor.client.aio.schema import quoted
from embeddedmembers import Members
from memberprocesses import no_member_outlives_its_module as no_member_outlives_its_module
from memberprocesses import no_member_outlives_its_test as no_member_outlives_its_test

RELEASES = {"0.3.0": "20f16146", "0.4.0": "bd6b14e0"}


@pytest.fixture
def released(tmp_path, request):
    """The packages of 0.3.0, or of the version that the test gives as an indirect parameter."""
    commit = RELEASES[getattr(request, "param", "0.3.0")]
    releases.unpack(commit, tmp_path, "lib")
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
