"""Fixtures for three members with TLS, and a new database for each test. The fault tests are in tests/cluster."""

import logging

import pytest

from clusters.embedded_members import Members
from clusters.replica_site import Site
from dbaccessor.client.local_transactions import overlays
from dbaccessor.client.sync.connection import SyncConnection


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("three"), block=113) as members:
        members.form(local_reads=True)
        yield members


@pytest.fixture
def site(three, caplog):
    yield Site(three)
    warnings = [record for record in caplog.get_records("call") if record.levelno >= logging.WARNING]
    assert not [record.getMessage() for record in warnings if record.name == overlays.log.name]


@pytest.fixture
def round_trips(monkeypatch):
    sent, send = [], SyncConnection.send
    monkeypatch.setattr(SyncConnection, "send", lambda self, data: (sent.append(data), send(self, data)))
    monkeypatch.setattr("dbaccessor.client.core.marking._ANCHOR_SECONDS", 3600)
    return sent
