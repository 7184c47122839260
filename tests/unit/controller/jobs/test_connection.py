"""A job's connection after a transaction has failed."""

import contextlib
from unittest import mock

import pytest

from controller.jobs.connection import JobConnection, JobSession
from controller.jobs.sqlite_channel import SqliteChannel
from dbaccessor import dbapi
from dbaccessor.sql import statements


@pytest.fixture
def channel(tmp_path):
    with contextlib.closing(SqliteChannel(tmp_path / "db")) as channel:
        channel.ask("alone", "CREATE TABLE t (a)")
        yield channel


def test_a_repeated_begin_does_not_hide_that_the_ddl_before_it_is_lost(channel):
    connection = JobConnection(JobSession(channel), autocommit=False)
    connection.execute("CREATE UNIQUE INDEX once ON t (a)")
    channel.close()
    with pytest.raises(dbapi.OperationalError, match="was rolled back"):
        connection.execute("BEGIN IMMEDIATE")

    with pytest.raises(dbapi.OperationalError, match="the last commit failed"):
        connection.execute("BEGIN IMMEDIATE")

    connection.rollback()
    connection.execute("BEGIN IMMEDIATE")
    assert connection.in_transaction


def test_the_next_transaction_does_not_commit_one_whose_rollback_was_interrupted_twice(channel):
    session = JobSession(channel)
    insert = statements.read("INSERT INTO t VALUES (?)")
    session.begin()
    session.run(insert, ("rolled back",))
    interrupt = mock.Mock(side_effect=KeyboardInterrupt)
    with (
        mock.patch.multiple(session, uncommitted=mock.Mock(discard=interrupt), abandon=interrupt),
        pytest.raises(KeyboardInterrupt),
    ):
        session.roll_back()

    session.begin()
    session.run(insert, ("committed",))
    session.commit()

    assert channel.ask("alone", "SELECT a FROM t").returned.rows == (("committed",),)
