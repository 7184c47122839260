"""BEGIN CONCURRENT: a transaction runs without the write lock, and commits only if its results are still the same."""

import asyncio
import contextlib
import contextvars
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters import replica_writer
from clusters.embedded_members import Members
from dbaccessor import dbapi, errors
from dbaccessor.client.sync.connection import SyncConnection
from dbaccessor.client.transaction_state import MAX_CONFLICTS
from dbaccessor.dqlite.workarounds import reader_gate
from injection.lost_requests import lose as lose

SCHEMA = """
    CREATE TABLE counter (id INTEGER PRIMARY KEY, n); INSERT INTO counter VALUES (1, 0), (2, 0);
    CREATE TABLE item (id INTEGER PRIMARY KEY, name UNIQUE);
    CREATE TABLE ticket (id INTEGER PRIMARY KEY AUTOINCREMENT, name UNIQUE);
    CREATE TABLE child (item REFERENCES item DEFERRABLE INITIALLY DEFERRED);
"""
ADD = "UPDATE counter SET n = n + 1 WHERE id = 1"
READ = "SELECT n FROM counter WHERE id = 1"
COMMIT = b"SHARE"
COUNT_TO = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {})"


class Site(contextlib.ExitStack):
    """A new database. `db` is a connection for ordinary transactions, which fail if they cannot get the lock."""

    def __init__(self, members):
        super().__init__()
        self.members = members
        self.name, first = replica_writer.new_database(members, SCHEMA)
        first.close()
        self.db = self.connect(timeout=0)

    def connect(self, **options):
        db = self.members.connect(**{"database": self.name, "autocommit": True, "foreign_keys": True, **options})
        return self.enter_context(contextlib.closing(db))

    def begin(self, *statements, **options):
        db = self.connect(**options)
        for sql in ("BEGIN CONCURRENT", *statements):
            db.execute(sql)
        return db

    def rows(self, sql):
        return [tuple(row) for row in self.db.execute(sql)]

    def count(self):
        return self.db.execute(READ).scalar()

    def run_async(self, work):
        async def main():
            async with await dbaccessor.connect_async(**self.members.outside, database=self.name) as db:
                return await work(db)

        return asyncio.run(main())


@pytest.fixture
def site(alone):
    with Site(alone) as made:
        yield made


@contextlib.contextmanager
def conflict():
    with pytest.raises(dbapi.Unavailable, match="retry") as raised:
        yield
    assert raised.value.sqlite_errorname == "SQLITE_BUSY_SNAPSHOT"


def has_lock(db):
    return not db._session.transaction.replayable.is_concurrent


@pytest.mark.parametrize("like_sqlite3", [False, True])
def test_it_neither_waits_for_the_lock_nor_shows_its_changes(site, like_sqlite3):
    site.db.execute("BEGIN IMMEDIATE")
    db = site.begin(ADD, timeout=0, like_sqlite3=like_sqlite3)
    site.db.execute("UPDATE counter SET n = 10")
    site.db.commit()

    assert (db.execute(READ).scalar(), site.count()) == (1, 10)
    db.execute("ROLLBACK")
    assert site.count() == 10


def test_writes_to_one_row_do_not_conflict_unless_it_was_read(site):
    first, second = site.begin(ADD), site.begin(ADD)
    site.db.execute(ADD)

    second.commit()
    first.commit()

    assert site.count() == 3


@pytest.mark.parametrize(
    ("seen", "change"),
    [
        (READ, ADD),
        (READ, "UPDATE counter SET n = 0.0"),
        (f"{ADD} RETURNING n", ADD),
        ("SELECT * FROM item WHERE name = 'a'", "INSERT INTO item (name) VALUES ('a')"),
        ("UPDATE counter SET n = 5 WHERE n = 0", ADD),
        ("INSERT INTO item (name) VALUES ('a')", "INSERT INTO item (name) VALUES ('a')"),
        ("INSERT INTO counter VALUES (1, 0)", "DELETE FROM counter"),
        ("SELECT * FROM later", "CREATE TABLE later (n)"),
    ],
)
def test_a_changed_outcome_is_a_conflict_that_stores_nothing(site, seen, change):
    db = site.begin("INSERT INTO ticket (name) VALUES ('early')")
    with contextlib.suppress(dbapi.IntegrityError, dbapi.OperationalError):
        db.execute(seen)
    db.execute("INSERT INTO ticket (name) VALUES ('late')")
    site.db.execute(change)

    with conflict():
        db.commit()

    assert not db.in_transaction and site.rows("SELECT * FROM ticket") == []


def test_queries_alone_read_one_snapshot_and_never_conflict(site):
    db = site.begin(READ)
    site.db.execute(ADD)

    assert db.execute(READ).scalar() == 0
    db.commit()


def test_savepoints_and_failed_statements_are_repeated(site):
    db = site.begin("INSERT INTO item (name) VALUES ('kept')", "SAVEPOINT a", ADD, "ROLLBACK TO a", "SAVEPOINT b")
    with pytest.raises(dbapi.IntegrityError):
        db.execute("INSERT INTO item (name) VALUES ('undone'), ('kept')")
    db.executemany("INSERT INTO item (name) VALUES (?)", [(n,) for n in range(3)])
    seen = db.execute("SELECT * FROM item").fetchall()
    assert not has_lock(db)

    db.commit()

    assert (site.rows("SELECT * FROM item"), len(seen), site.count()) == (seen, 4, 0)


def test_or_rollback_ends_the_transaction(site):
    db = site.begin(ADD)
    with pytest.raises(dbapi.IntegrityError):
        db.execute("INSERT OR ROLLBACK INTO counter VALUES (1, 0)")
    with pytest.raises(dbapi.OperationalError, match="rollback"):
        db.execute(ADD)
    db.rollback()

    db.execute(ADD)
    assert site.count() == 1


def test_the_time_and_random_values_are_those_that_the_program_saw(site):
    db = site.begin("INSERT INTO item (name) VALUES (random()), (randomblob(100000)), (unixepoch('subsec'))")
    seen = db.execute("SELECT * FROM item ORDER BY random()").fetchall()
    site.db.execute(f"{COUNT_TO.format(100_000)} SELECT count(*) FROM n")  # The clock advances.

    db.commit()

    assert site.rows("SELECT * FROM item") == sorted(seen)


def test_a_deferred_foreign_key_fails_the_commit(site):
    db = site.begin(ADD, "INSERT INTO child VALUES (7)")

    with pytest.raises(dbapi.IntegrityError, match="FOREIGN KEY"):
        db.commit()

    site.db.execute(ADD)
    assert site.count() == 1


def test_full_text_index_is_updated(site):
    site.db.executescript(
        "CREATE VIRTUAL TABLE search USING fts5(name);"
        "CREATE TRIGGER t AFTER INSERT ON item BEGIN INSERT INTO search (rowid, name) VALUES (new.id, new.name); END"
    )
    search = "SELECT rowid, highlight(search, 0, '[', ']') FROM search WHERE search MATCH '{}'"
    writers = {name: site.begin(f"INSERT INTO item (name) VALUES ('{name}')") for name in ("ant", "bee")}
    seen = [db.execute(search.format(name)).fetchone() for name, db in writers.items()]

    for db in writers.values():
        db.commit()

    assert site.rows(search.format("ant OR bee")) == seen
    site.db.execute("INSERT INTO search (search) VALUES ('integrity-check')")


# Rowids


@pytest.mark.parametrize("table", ["item", "ticket"])
def test_inserts_keep_their_ids_in_any_order_beside_ordinary_ones(site, table):
    def insert(db, name):
        return db.execute(f"INSERT INTO {table} (name) VALUES (?)", (name,)).lastrowid, name

    first, second, third = (site.begin(READ) for _ in range(3))
    rows = [insert(first, "a"), insert(first, "b"), insert(second, "c"), insert(site.db, "d")]
    second.commit()
    rows += [insert(site.db, "e"), insert(third, "f"), insert(first, "g")]
    third.commit()
    first.commit()
    rows.append(insert(site.db, "h"))

    assert [rowid for rowid, _ in rows] == [1000, 1001, 2000, 1, 2001, 3000, 4000, 4001]
    assert site.rows(f"SELECT * FROM {table}") == sorted(rows)
    assert site.rows("PRAGMA integrity_check") == [("ok",)]


@pytest.mark.parametrize(
    "change",
    [
        "INSERT INTO ticket VALUES (1000, 'other')",
        f"{COUNT_TO.format(1000)} INSERT INTO ticket (name) SELECT i FROM n",
        f"{COUNT_TO.format(1000)} INSERT INTO ticket (name) SELECT i FROM n; DELETE FROM ticket",
    ],
)
def test_an_id_that_another_row_has_had_is_a_conflict(site, change):
    db = site.begin("INSERT INTO ticket (name) VALUES ('mine')")
    site.db.executescript(change)
    rows = site.rows("SELECT * FROM ticket")

    with conflict():
        db.commit()

    assert site.rows("SELECT * FROM ticket") == rows


def test_a_table_with_the_largest_rowid_accepts_inserts(site):
    site.db.execute(f"INSERT INTO item VALUES ({2**63 - 2}, 'last but one')")

    site.begin("INSERT INTO item (name) VALUES ('last')").commit()

    assert site.rows("SELECT max(id) FROM item") == [(2**63 - 1,)]


def test_a_watch_reports_changes_in_commit_order(site):
    async def watch(db):
        changes = db.watch("item")
        await changes.start()
        first, second = (site.begin(f"INSERT INTO item (name) VALUES ('{name}')") for name in "ab")
        second.commit()
        seen = [await anext(changes)]
        first.commit()
        return [*seen, await anext(changes)]

    assert [change.key for change in site.run_async(watch)] == [(2000,), (1000,)]


# Statements that need the lock


NEED_LOCK = [
    "CREATE TABLE later (n)",
    "CREATE TEMP TABLE later (n)",
    "PRAGMA user_version = 3",
    "ANALYZE",
    "SAVEPOINT guest",
    "UPDATE counter SET n = RAND() WHERE id = 2 RETURNING n",
]


@pytest.mark.parametrize("sql", NEED_LOCK)
@pytest.mark.parametrize("is_first", [True, False])
def test_other_statements_take_the_lock_and_keep_earlier_ids(site, sql, is_first):
    db = site.begin(*[sql] * is_first)
    rowid = db.execute("INSERT INTO item (name) VALUES ('a')").lastrowid
    if not is_first:
        site.db.execute(ADD)
        db.execute(sql)

    assert has_lock(db)
    db.commit()
    assert site.rows("SELECT id FROM item") == [(rowid,)] == [(1 if is_first else 1000,)]


def test_taking_the_lock_can_conflict(site):
    db = site.begin(READ, "INSERT INTO item (name) VALUES ('a')")
    site.db.execute(ADD)

    with conflict():
        db.execute("CREATE TABLE later (n)")
    with pytest.raises(dbapi.Unavailable, match="rollback"):
        db.execute(ADD)

    assert (site.rows("SELECT * FROM item"), site.count()) == ([], 1)


def test_commit_waits_for_the_lock_until_its_timeout(site):
    patient, impatient = site.begin(ADD), site.begin(ADD, timeout=0)
    site.db.execute("BEGIN IMMEDIATE")

    with ThreadPoolExecutor() as threads:
        commit = threads.submit(patient.commit)
        for db in (impatient, site.begin(ADD, timeout=0)):  # The leader rejects each request after a second.
            with pytest.raises(dbapi.Unavailable, match="lock"):
                db.commit()
        site.db.commit()
        commit.result()

    assert site.count() == 1


# The protocol


def test_neither_begin_nor_the_check_takes_a_round_trip_of_its_own(site, monkeypatch):
    sends, send = [], SyncConnection.send
    monkeypatch.setattr(SyncConnection, "send", lambda self, data: sends.append(data) or send(self, data))

    site.begin(READ, ADD).commit()

    assert [READ.encode() in data for data in sends if b"begin_concurrent" in data] == [True]
    assert [COMMIT in data for data in sends if b"end_concurrent" in data] == [True]


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.parametrize("lost", [ADD.encode(), b"INTO item", COMMIT])
def test_it_commits_once_if_a_request_or_its_response_is_lost(site, lose, lost, arrives):
    requests = lose(lost, arrives=arrives)

    db = site.begin(ADD)
    db.execute("INSERT INTO item (name) VALUES ('a')")
    db.commit()

    assert requests and (site.count(), site.rows("SELECT name FROM item")) == (1, [("a",)])


def test_it_commits_after_its_anchor_has_been_pruned(site):
    db = site.begin(ADD)
    site.db.execute("BEGIN IMMEDIATE")
    site.db.execute("UPDATE schema_commit_mark SET mark_id = mark_id + 1")
    site.db.commit()

    db.commit()

    assert site.count() == 1


def test_a_transaction_takes_the_lock_when_overlapping_ones_have_kept_the_log_from_being_emptied(site):
    async def overlap(database):
        async with database.transaction(read_only=True, deadline_seconds=60) as reader:
            await reader.query(READ)
            site.db.execute("UPDATE counter SET n = randomblob(?) WHERE id = 2", (reader_gate.CLOSING_FRAMES * 4096,))

    site.run_async(overlap)

    db = site.begin(ADD)
    assert has_lock(db)
    deadline = time.monotonic() + 30
    while has_lock(db):  # A snapshot may keep the log from being emptied a little longer.
        assert time.monotonic() < deadline
        db.commit()
        db.execute("BEGIN CONCURRENT")
        db.execute(ADD)


def test_an_id_that_an_earlier_open_transaction_has_taken_is_not_reserved(site):
    batch = site.connect(local_transactions=False)
    batch.execute("BEGIN IMMEDIATE")
    batch.execute(f"{COUNT_TO.format(1200)} INSERT INTO ticket (name) SELECT i FROM n")
    db = site.begin("INSERT INTO ticket (name) VALUES ('mine')")
    batch.commit()
    site.db.execute("DELETE FROM ticket")

    db.commit()

    assert site.rows("SELECT id > 1200 FROM ticket") == [(1,)]


def test_ids_stay_reserved_after_their_transaction_has_taken_the_lock(site):
    first = site.begin("INSERT INTO item (name) VALUES ('first')", "PRAGMA user_version = 2")
    second = site.begin("INSERT INTO item (name) VALUES ('second')")

    first.commit()
    second.commit()

    assert site.rows("SELECT name FROM item ORDER BY id") == [("first",), ("second",)]


def test_ids_are_reserved_after_a_schema_change_was_rolled_back(site):
    site.begin(READ)
    insert = f"{COUNT_TO.format(1000)} INSERT INTO item (name) SELECT i FROM n"
    site.db.executescript(f"BEGIN IMMEDIATE; CREATE TABLE new (n); {insert}; ROLLBACK")

    for db in [site.begin(f"INSERT INTO item (name) VALUES ({n})") for n in range(2)]:
        db.commit()

    assert site.rows("SELECT count(*) FROM item") == [(2,)]


def test_the_rows_that_a_trigger_changes_are_part_of_the_outcome(site):
    site.db.executescript("""
        CREATE VIEW seat AS SELECT * FROM counter;
        CREATE TRIGGER take INSTEAD OF UPDATE ON seat BEGIN UPDATE counter SET n = new.n WHERE id = old.id; END;
    """)
    first, second = (site.begin(f"UPDATE seat SET n = {n} WHERE id = 1 AND n = 0") for n in (1, 2))
    assert first.total_changes == second.total_changes == 1

    first.commit()

    with conflict():
        second.commit()


def test_an_r_tree_is_updated(site):
    site.db.execute("CREATE VIRTUAL TABLE area USING rtree (id, low, high)")

    for sql in ("INSERT INTO area VALUES (1, 0, 1), (2, 0, 1)", "DELETE FROM area WHERE id = 1"):
        db = site.begin(sql)
        assert not has_lock(db)
        db.commit()

    assert site.rows("SELECT id FROM area WHERE high > 0") == [(2,)]


@pytest.mark.parametrize("container", [list, iter])
def test_a_bulk_write_takes_the_lock_and_stores_each_row_once(site, container):
    db = site.begin(READ)
    names = [(f"{n:02000}",) for n in range(2500)]

    assert db.executemany("INSERT INTO item (name) VALUES (?)", container(names)).rowcount == len(names)

    assert has_lock(db)
    db.commit()
    assert site.rows("SELECT name FROM item ORDER BY id") == names


@pytest.mark.long
def test_a_statement_that_changes_too_many_pages_says_to_take_the_lock(site):
    db = site.begin(READ)

    with pytest.raises(dbapi.OperationalError, match="BEGIN IMMEDIATE"):
        db.execute(f"{COUNT_TO.format(5000)} INSERT INTO counter (n) SELECT zeroblob(60000) || 'x' FROM n")


# Retries


def test_retry_conflicts_works_with_a_transaction_that_is_always_open(site):
    db, locks = site.connect(like_sqlite3=True, autocommit=False), []
    db.concurrent = True
    db.rollback()

    @dbaccessor.retry_conflicts
    def copy():
        with db:
            (value,) = db.execute(READ).fetchone()
            locks.append(has_lock(db))
            if not has_lock(db):
                contextvars.Context().run(site.db.execute, ADD)  # This is another caller's write.
            db.execute("UPDATE counter SET n = ? WHERE id = 2", (value,))

    copy()
    copy()

    assert locks == 2 * ([False] * MAX_CONFLICTS + [True])


@pytest.mark.parametrize("options", [{}, {"like_sqlite3": True, "autocommit": sqlite3.LEGACY_TRANSACTION_CONTROL}])
def test_retry_conflicts_takes_the_lock_in_the_end(site, options):
    db, locks = site.connect(**options), []
    db.concurrent = True

    @dbaccessor.retry_conflicts
    def double():
        with db.transaction():
            value = db.execute(READ).scalar()
            locks.append(has_lock(db))
            if not has_lock(db):
                contextvars.Context().run(site.db.execute, ADD)  # This is another caller's write.
            db.execute("UPDATE counter SET n = ? WHERE id = 1", (2 * value,))
        return value

    assert (double(), site.count()) == (MAX_CONFLICTS, 2 * MAX_CONFLICTS)
    assert locks == [False] * MAX_CONFLICTS + [True]


def test_retry_conflicts_never_repeats_a_commit(site):
    db, locks = site.connect(), []
    db.concurrent = True

    @dbaccessor.retry_conflicts
    def commit_twice():
        for _ in range(2):
            with db.transaction():
                db.execute(ADD)
                locks.append(has_lock(db))

    commit_twice()

    assert locks == [False, True]


def test_retry_conflicts_leaves_a_conflict_to_the_function_that_began_the_transaction(site):
    db, calls = site.connect(), []
    db.concurrent = True

    @dbaccessor.retry_conflicts
    def inner():
        calls.append("inner")
        db.execute("CREATE TABLE later (n)")

    @dbaccessor.retry_conflicts
    def outer():
        calls.append("outer")
        with db.transaction():
            db.execute(READ)
            if len(calls) == 1:
                contextvars.Context().run(site.db.execute, ADD)
            inner()

    outer()

    assert calls == ["outer", "inner"] * 2


def test_retry_conflicts_passes_on_other_errors(site):
    calls = []

    @dbaccessor.retry_conflicts
    def fail():
        calls.append(1)
        site.db.execute("INSERT INTO counter VALUES (1, 0)")

    with pytest.raises(dbapi.IntegrityError):
        fail()
    assert calls == [1]


def test_database_run_takes_the_lock_in_the_end(site):
    values = []

    async def double(transaction):
        values.append((await transaction.query(READ)).scalar())
        if transaction._work.is_concurrent:
            await asyncio.to_thread(site.db.execute, ADD)
        await transaction.execute("UPDATE counter SET n = ? WHERE id = 1", (2 * values[-1],))

    site.run_async(lambda db: db.run(double, concurrent=True))

    assert (values, site.count()) == (list(range(MAX_CONFLICTS + 1)), 2 * MAX_CONFLICTS)


def test_asyncio_blocks_overlap_and_report_conflicts(site):
    async def overlap(db):
        with pytest.raises(dbaccessor.NotReady, match="retry") as raised:
            async with db.transaction(concurrent=True) as outer:
                await outer.execute(f"{ADD} RETURNING n")
                async with db.transaction(concurrent=True) as inner:
                    await inner.execute(ADD)
                    await inner.execute("CREATE TABLE later (n)")
        return raised.value.code

    assert (site.run_async(overlap), site.count()) == (errors.BUSY_SNAPSHOT, 1)


# Other leaders


def test_after_a_failover_each_row_has_the_id_that_its_program_saw(tmp_path):
    with Members(tmp_path, block=131) as members:
        members.form()
        with Site(members) as site:
            blind = site.begin(ADD)
            writers = [site.begin(), site.begin()]
            ids = [db.execute("INSERT INTO ticket DEFAULT VALUES").lastrowid for db in writers]
            members.kill(members.leader())

            blind.commit()
            with conflict():
                writers[1].commit()
            writers[0].commit()

            assert (site.count(), site.rows("SELECT id FROM ticket")) == (1, [(ids[0],)])


@pytest.mark.long
def test_overlapping_transactions_never_make_the_leader_hand_over(tmp_path):
    def write(db):
        db.concurrent = True
        leaders = set()
        for _ in range(100):
            with db.transaction():
                db.execute("UPDATE counter SET n = randomblob(200000) WHERE id = 2")
                db.execute(ADD)
                leaders.add(db._session.transaction.replayable.connection.name)
        return leaders

    with Members(tmp_path, block=131) as members:
        members.form()
        with Site(members) as site, ThreadPoolExecutor(12) as threads:
            leaders = set().union(*threads.map(write, [site.connect() for _ in range(12)]))

            assert (len(leaders), site.count()) == (1, 1200)


@pytest.mark.long
@pytest.mark.parametrize("released", ["0.11.0"], indirect=True)
def test_it_takes_the_lock_on_a_leader_of_the_previous_release(tmp_path, released):
    with Members(tmp_path, count=1, block=131) as members:
        members.form(library=released)
        with Site(members) as site:
            db = site.begin(READ, ADD)
            assert has_lock(db)
            db.commit()
            assert site.count() == 1
