"""Fixtures that provide real controllers, members and nodes for the dbaccessor tests."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters.dqlite_nodes import InProcess, Processes
from clusters.embedded_members import Members
from clusters.loopback import Cluster
from dbaccessor import errors
from dbaccessor.client.aio.schema import quoted
from dbaccessor.dqlite import native
from plugins.member_processes import no_member_outlives_its_module as no_member_outlives_its_module
from plugins.member_processes import no_member_outlives_its_test as no_member_outlives_its_test
from samples import releases


@pytest.fixture
def released(tmp_path, request):
    """The packages of the version that the test gives as an indirect parameter."""
    releases.unpack(releases.COMMITS[request.param], tmp_path, "lib")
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


@pytest.fixture(scope="session", autouse=True)
def _library() -> None:
    try:
        native.load()
    except errors.LibraryTooOld as error:
        pytest.fail(f"{error} (scripts/setup installs it)")


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[InProcess]:
    cluster = InProcess(tmp_path)
    yield cluster
    cluster.close()


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Processes]:
    """Three nodes in separate processes, not yet started."""
    cluster = Processes(tmp_path, 3)
    yield cluster
    cluster.close()


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path, tls=True) as loopback_cluster:
        yield loopback_cluster
