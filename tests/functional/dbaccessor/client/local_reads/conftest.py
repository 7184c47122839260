"""Fixtures for a follower's replica in a three-member cluster with TLS. The fault tests are in tests/cluster."""

import pytest

from clusters.embedded_members import Members
from clusters.reader_pair import Pair
from dbaccessor.client.local_reads.replica_connection import ReplicaConnection


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("three"), block=83) as members:
        members.form(local_reads=True, imports=["programs.wanted_functions"])
        members.follower = (members.leader() + 1) % 3
        members.directory = members.root / str(members.follower)
        yield members


@pytest.fixture
def answers(monkeypatch):
    """The queries that the replica has answered."""
    answered, run = [], ReplicaConnection.run

    def counted(self, query, release):
        rows = run(self, query, release)
        answered.append(query.statement.sql)
        return rows

    monkeypatch.setattr(ReplicaConnection, "run", counted)
    return answered


@pytest.fixture
def pair(three, answers):
    return Pair(three, answers)
