"""Which statements survive a real leader change. test_failover.py covers each way of sending a statement."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.dqlite.protocol import wire_connection
from dbaccessor.dqlite.protocol.connection import Connection

pytestmark = pytest.mark.long

ENDLESS = "WITH RECURSIVE n (i) AS (VALUES (1) UNION ALL SELECT i FROM n) SELECT max(i) FROM n"


@pytest.fixture
def three(tmp_path):
    with Members(tmp_path, block=112) as members:
        members.form()
        yield members


def test_slow_queries_end_with_their_leader(three, monkeypatch):
    async def read():
        async with await dbaccessor.connect_async(**three.outside) as database:
            await database.read(ENDLESS, deadline_seconds=60)

    connections, leader = [], three.leader()
    for driver in (SyncConnection, Connection):

        def send(connection, data, send=driver.send):
            connections.extend([connection] if ENDLESS.encode() in data else [])
            send(connection, data)

        monkeypatch.setattr(driver, "send", send)
    with ThreadPoolExecutor(2) as threads:
        queries = [threads.submit(three.connect(statement_seconds=60).execute, ENDLESS)]
        queries.append(threads.submit(asyncio.run, read()))
        deadline = time.monotonic() + 30
        while sum(each.led_at - each.asked_at > wire_connection.SLOW_STATEMENT_SECONDS for each in connections) < 2:
            assert time.monotonic() < deadline
            time.sleep(0.05)
        three.kill(leader)

    assert all("not resent to the next leader" in str(query.exception()) for query in queries)
    assert len(connections) == 2


def test_a_short_query_fails_over_however_long_it_has_waited_for_a_frozen_leader(three, monkeypatch):
    monkeypatch.setattr(wire_connection, "SLOW_STATEMENT_SECONDS", 0.1)
    db = three.connect()

    three.freeze(three.leader())

    assert db.execute("SELECT 7").scalar() == 7
