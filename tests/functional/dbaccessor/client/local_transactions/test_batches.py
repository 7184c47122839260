"""Batches of writes in a transaction that begins on the replica."""

import pytest

from clusters.replica_writer import obstacle
from dbaccessor import dbapi
from dbaccessor.client.local_transactions import transaction
from fault_run import batches


@pytest.mark.parametrize(
    ("count", "has_function", "moves"), [(99, False, False), (100, False, True), (100, True, False)]
)
def test_a_large_batch_moves_the_transaction_unless_it_may_need_a_function(site, count, has_function, moves):
    site.remote.execute("CREATE TABLE tally AS SELECT 0 AS n")

    with site.db.transaction():
        site.db.execute("SELECT 1")  # The connection has a function, which has made it wait for the replica.
        site.db._session.transaction.replayable._is_patient = has_function
        assert site.db.executemany("UPDATE tally SET n = n + ?", [(1,)] * count).rowcount == count
        assert obstacle(site.db) == ("it has a large batch of writes" if moves else None)

    assert site.remote.execute("SELECT n FROM tally").scalar() == count


def test_a_failing_row_keeps_the_earlier_ones_and_their_counters(site):
    site.remote.execute("CREATE TABLE tally (n UNIQUE)")

    with site.db.transaction():
        with pytest.raises(dbapi.IntegrityError):
            site.db.executemany("INSERT INTO tally VALUES (?)", [(n % 51,) for n in range(90)])
        assert site.db.execute("SELECT last_insert_rowid()").scalar() == 51
        assert obstacle(site.db) is None

    assert site.remote.execute("SELECT count(*) FROM tally").scalar() == 51


def test_scripts_and_rows_leave_the_same_on_the_replica_and_on_the_leader(site, monkeypatch):
    monkeypatch.setattr(transaction, "_MIN_WRITES_TO_MOVE", 1000)
    site.remote.executescript(";".join(batches.SCHEMA))

    batches.write(site.remote, "leader")
    site.remote.commit()
    batches.write(site.db, "replica")
    assert obstacle(site.db) is None
    site.db.commit()

    assert not list(batches.problems(site.remote.execute(batches.SUMMARY).fetchall(), ["leader", "replica"], []))


def test_total_changes_includes_triggers_and_cascades_on_the_replica(site):
    with site.db.transaction():
        earlier_changes = site.db.total_changes
        site.db.executemany("INSERT INTO tag (page, name) VALUES (1, ?)", [("a",), ("b",)])
        assert site.db.execute("UPDATE page SET title = 'start'").rowcount == 1
        assert site.db.execute("DELETE FROM page").rowcount == 1

        assert (site.db.total_changes - earlier_changes, obstacle(site.db)) == (2 + 2 + 3, None)
