"""A statement stays on the replica if the leader can repeat it with the same effect, and otherwise moves there."""

import asyncio
import os
import time

import pytest

import dbaccessor
from clusters.replica_site import ADD, COUNT_TO, Site, content
from clusters.replica_writer import obstacle
from dbaccessor import dbapi
from dbaccessor.client.local_transactions import leader_requests, overlay
from dbaccessor.client.sync.connection import SyncConnection
from message_facts import has_facts

NOW = "unixepoch('subsec')"
STAYS = (
    "INSERT INTO made_up DEFAULT VALUES",
    "SELECT random(), datetime('now')",
    "INSERT INTO raffle VALUES ('a'), ('b')",
    "SAVEPOINT draft",
    "INSERT INTO history SELECT 1, number FROM lucky",
    "ROLLBACK TO draft",
    f"{COUNT_TO.format(50)} INSERT INTO history SELECT i, randomblob(i) FROM n ORDER BY random() LIMIT 3",
    f"UPDATE page SET views = {NOW} || date('2020-01-31', '+1 month') RETURNING random()",
    "INSERT INTO search VALUES (hex(randomblob(4)))",
)
MOVES = {
    "UPDATE page SET views = datetime('now', 'local' || 'time')": "time zone",
    "SELECT datetime(0, 'unixepoch', 'u' || 'tc')": "time zone",
    "INSERT INTO history VALUES (1, randomblob(70000))": "random bytes",
    "UPDATE page SET views = sin(id)": "function",
    "INSERT INTO crowded DEFAULT VALUES": "maximum rowid",
    "INSERT INTO area VALUES (1, 2, 3)": "virtual table",
    "INSERT INTO history SELECT id, low FROM area": "virtual table",
    "CREATE INDEX IF NOT EXISTS by_views ON page (views)": "CREATE",
    "PRAGMA table_info(page)": "PRAGMA",
    "SELECT sqlite_version()": "depends on connection state",
    "DELETE FROM schema_commit_mark WHERE changed IS NULL": "commit mark table",
    "UPDATE page SET views = 7 /* without an end": "comment",
    "INSERT INTO history VALUES (1, zeroblob(2000000))": "too big",
    f"{COUNT_TO.format(6)} INSERT INTO history SELECT i, zeroblob(900000) FROM n": "full",
    f"{COUNT_TO.format(20000)} SELECT i FROM n": "large result",
}


def test_a_statement_that_the_leader_could_run_differently_moves_the_transaction(site):
    for number, (sql, reason) in enumerate(MOVES.items()):
        with site.db.transaction():
            site.db.execute(ADD, (f"before {number}",))
            assert obstacle(site.db) is None
            site.db.execute(sql).fetchall()
            assert has_facts(obstacle(site.db) or "", reason), sql
            site.db.execute(ADD, (f"after {number}",))
            seen = content(site.db)
        assert content(site.remote) == seen, sql
        site.remote.execute("DELETE FROM history")

    assert len(site.titles()) == 1 + 2 * len(MOVES)


def test_the_leader_stores_the_times_and_random_values_that_the_replica_has_used(site, round_trips):
    with site.db.transaction():
        for sql in STAYS * 2:
            site.db.execute(sql).fetchall()
            assert obstacle(site.db) is None, sql
        seen = content(site.db)

    assert len(round_trips) == 2
    assert content(site.remote) == seen
    assert len({token for _, _, token in seen["made_up"]}) == 2


def test_text_with_nul_is_the_same_on_the_replica_and_the_leader(site):
    query = "SELECT title FROM page WHERE instr(title, char(0))"
    with site.db.transaction():
        site.db.execute("INSERT INTO page (title) VALUES (? ->> 0)", [r'["admin\u0000x"]'])
        seen = site.db.execute(query).scalar()
        assert obstacle(site.db) is None

    assert seen == site.db.execute(query).scalar() == site.remote.execute(query).scalar() == "admin\0x"


def test_random_values_are_sent_with_their_request_and_do_not_outlive_it(site, monkeypatch):
    monkeypatch.setattr(leader_requests, "MAX_INPUT_BYTES", 20)
    draw = "INSERT INTO made_up DEFAULT VALUES RETURNING *"
    with site.db.transaction():
        seen = [site.db.execute(draw).fetchone() for _ in range(7)]
        assert obstacle(site.db) is None
        site.db.execute("SELECT sqlite_version()")
        seen.append(site.db.execute(draw).fetchone())

    assert content(site.remote)["made_up"] == seen
    assert len({token for _, _, token in seen}) == 8


@pytest.mark.filterwarnings("ignore:.*use of fork")
def test_forked_workers_draw_different_values(site):
    def draw(db):
        with db.transaction():
            db.execute("INSERT INTO made_up DEFAULT VALUES")
            return obstacle(db) is None

    assert draw(site.db)
    for _ in range(2):
        if not (child := os.fork()):
            try:
                os._exit(0 if draw(site.connect()) else 2)
            finally:
                os._exit(1)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0

    assert site.remote.execute("SELECT count(DISTINCT token) FROM made_up").scalar() == 3


def shift_leaders_time(monkeypatch, seconds):
    decode = leader_requests.Grant.decode
    monkeypatch.setattr(leader_requests.Grant, "decode", lambda grant, at: decode(grant, at + int(seconds * 1e6)))


def test_current_time_is_not_behind_the_programs_clock_after_a_slow_grant(three, monkeypatch):
    def decode_late(*answer):
        time.sleep(0.02)
        return decode(*answer)

    site = Site(three)
    decode = leader_requests.Grant.decode
    monkeypatch.setattr(leader_requests.Grant, "decode", decode_late)
    lags_ms = []
    for _ in range(10):
        with site.db.transaction():
            site.db.execute("DELETE FROM history")
            own_ms = time.time_ns() // 1_000_000
            lags_ms.append(own_ms - site.db.execute(f"SELECT round({NOW} * 1000)").scalar())
            assert obstacle(site.db) is None

    assert min(lags_ms) <= 0  # A stalled machine may exceed what the client compensates.


def test_current_time_comes_from_the_leader_and_advances_within_the_transaction(site, monkeypatch):
    shift_leaders_time(monkeypatch, -3600)
    with site.db.transaction():
        first = site.db.execute(f"SELECT {NOW}").scalar()
        time.sleep(0.011)
        site.db.execute(f"UPDATE page SET views = {NOW}")

    assert first + 0.01 < site.remote.execute("SELECT views FROM page").scalar() <= time.time() - 3600 < first + 60


def test_fast_client_clock_does_not_advance_the_time_after_a_wait_for_the_lock(three, monkeypatch):
    def lock_late(connection, *arguments, **options):
        time.sleep(0.2)  # As if another writer held the lock.
        return lock_and_query(connection, *arguments, **options)

    def record_advance(grant, *arguments):
        corrected, skew = correct_clock(grant, *arguments)
        advances_ms.append((corrected.clock_offset - grant.clock_offset) / 1000)
        return corrected, skew

    lock_and_query, correct_clock = SyncConnection.lock_and_query, leader_requests.Grant.correct_clock
    real_clock, advances_ms = time.clock_gettime_ns, []
    monkeypatch.setattr(time, "clock_gettime_ns", lambda n: real_clock(n) + 10**8 * (n == time.CLOCK_REALTIME))
    monkeypatch.setattr(SyncConnection, "lock_and_query", lock_late)
    monkeypatch.setattr(leader_requests.Grant, "correct_clock", record_advance)
    for _ in range(3):  # Each database has its own connections. A stalled machine may spoil one measurement.
        site = Site(three)
        with site.db.transaction():
            site.db.execute("DELETE FROM history")

    assert min(advances_ms) < 20


def test_the_time_does_not_go_back_after_a_program_whose_clock_has_drifted(site, monkeypatch):
    shift_leaders_time(monkeypatch, 0.04)
    times = []
    for sql in f"SELECT {NOW}", f"UPDATE page SET views = {NOW} RETURNING views":
        for db in site.db, site.remote:
            with db.transaction():
                times.append(db.execute(sql).scalar())

    assert times == sorted(times)


def test_the_leader_stores_no_time_that_its_clock_has_not_reached(three, monkeypatch, caplog):
    site = Site(three)
    monkeypatch.setattr(site.db._session._overlays, "_inputs_paused_until", 0)  # This ends the pause after the test.
    with monkeypatch.context() as patch:
        shift_leaders_time(patch, 3600)
        with site.db.transaction():
            site.db.execute(f"UPDATE page SET views = {NOW}")

    assert time.time() - 60 < site.remote.execute("SELECT views FROM page").scalar() <= time.time()
    assert has_facts(caplog.text, "time", "clock")
    with site.db.transaction():
        assert site.db.execute("SELECT twice(1)").scalar() == 2
        site.db.execute(f"SELECT {NOW}")
        assert has_facts(obstacle(site.db), "clock")


def test_a_watch_sees_a_transaction_from_the_replica(site):
    async def story():
        async with await dbaccessor.connect_async(site.directory, database=site.name) as database:
            watch = database.watch("page")
            await watch.start()
            with site.db.transaction():
                site.db.execute(ADD, ("news",))
                site.db.execute("REPLACE INTO page (title) VALUES ('news')")
                assert obstacle(site.db) is None
            return [await asyncio.wait_for(anext(watch), 30) for _ in range(3)]

    changes = asyncio.run(story())

    assert [(change.operation, *change.key) for change in changes] == [("insert", 2), ("delete", 2), ("insert", 3)]


# The value says whether the statement leaves nothing behind.
VIOLATIONS = {
    "INSERT INTO page (title) VALUES ('home')": True,
    "INSERT INTO page (title, views) VALUES ('undone', random()), ('home', 0) RETURNING id": True,
    "INSERT INTO tag VALUES (99, 'orphan', 0)": True,
    "UPDATE page SET title = 'same'": True,
    "INSERT INTO post (body) VALUES ('twin'), ('twin')": True,
    "INSERT OR FAIL INTO page (title) VALUES ('kept'), ('home')": False,
    "INSERT OR FAIL INTO search (rowid, body) VALUES (50, 'kept'), (50, 'twin')": False,
    "INSERT INTO guarded VALUES (1), (-1)": False,
    "INSERT INTO typed VALUES (1), ('text')": False,
}


def violate(db, sql):
    """Return everything that a transaction sees of a violation, and whether it stayed on the replica."""
    db.execute("BEGIN")
    db.execute(ADD, ("news",))
    db.execute("INSERT INTO post (body) VALUES ('before')")
    with pytest.raises(dbapi.IntegrityError) as error:
        db.execute(sql)
    has_stayed = getattr(db._session.transaction.replayable, "is_on_replica", False)
    seen = [str(error.value), error.value.sqlite_errorcode, content(db)]
    seen.append(db.execute("SELECT * FROM counters").fetchall())  # This moves the transaction.
    seen.append(content(db))
    db.rollback()
    return seen, has_stayed


def test_a_violation_has_the_leaders_outcome_and_moves_only_if_it_leaves_changes(site):
    site.remote.execute("CREATE VIEW counters AS SELECT changes(), last_insert_rowid()")
    site.remote.execute("PRAGMA foreign_keys = ON")
    for sql, is_undone in VIOLATIONS.items():
        on_leader, _ = violate(site.remote, sql)
        assert violate(site.db, sql) == (on_leader, is_undone), sql


def test_error_is_raised_at_its_statement_and_the_transaction_continues(site):
    with site.db.transaction():
        site.db.execute(ADD, ("news",))
        with pytest.raises(dbapi.IntegrityError, match="page.title"):
            site.db.execute("INSERT OR FAIL INTO page (title) VALUES ('kept'), ('news')")
        site.db.execute(ADD, ("shop",))

    assert site.titles() == ["home", "news", "kept", "shop"]


@pytest.mark.parametrize("is_replayed", [False, True])
def test_executemany_keeps_the_rows_before_a_violation_and_stays_on_the_replica(site, is_replayed):
    with site.db.transaction():
        for sql, titles in (ADD, "abcbd"), ("INSERT INTO page (title, views) VALUES (?, random())", "efgfh"):
            with pytest.raises(dbapi.IntegrityError):
                site.db.executemany(sql, [(title,) for title in titles])
        assert obstacle(site.db) is None
        if is_replayed:
            site.db._session.transaction.replayable.connection.close()

    assert site.titles() == ["home", *"abcefg"]


FTS5_VARIANTS = {
    "plain": "",
    "secure-delete": "INSERT INTO search (search, rank) VALUES ('secure-delete', 1)",
    "contentless": "DROP TABLE search; CREATE VIRTUAL TABLE search USING fts5(body, content='', contentless_delete=1)",
}


@pytest.mark.parametrize("variant", FTS5_VARIANTS)
def test_a_full_text_index_is_sound_although_the_replica_has_written_other_pages(site, variant):
    site.remote.executescript(FTS5_VARIANTS[variant])
    find = "SELECT rowid FROM search WHERE search MATCH 'word' ORDER BY rowid"
    for ends_with, first in ("ROLLBACK", 100), ("COMMIT", 10), ("COMMIT", 20):
        site.db.execute("BEGIN")
        for n in range(first, first + 6):
            site.db.execute("INSERT INTO search (rowid, body) VALUES (?, 'a word')", (n,))
            with pytest.raises(dbapi.IntegrityError):
                site.db.execute("INSERT INTO post (body) VALUES ('word'), ('word')")
        site.db.execute("UPDATE search SET body = 'other' WHERE rowid = ?", (first,))
        site.db.execute("DELETE FROM search WHERE rowid = ?", (first + 1,))
        seen = site.db.execute(find).fetchall()
        assert obstacle(site.db) is None
        site.db.execute(ends_with)

    site.remote.execute("INSERT INTO search (search) VALUES ('integrity-check')")
    assert site.remote.execute(find).fetchall() == seen == [(n,) for n in (12, 13, 14, 15, 22, 23, 24, 25)]


@pytest.mark.parametrize("end", ["COMMIT", "SELECT sqlite_version()"])
@pytest.mark.parametrize(
    "write", ["UPDATE page SET views = random()", "INSERT INTO tag VALUES (1, hex(randomblob(8)), 0)"]
)
def test_leader_rejects_writes_whose_effect_differs_from_the_replica(three, monkeypatch, caplog, write, end):
    site = Site(three)
    before = content(site.remote)
    monkeypatch.setattr(site.db._session._overlays, "_paused_until", 0)  # This ends the pause after the test.
    site.db.execute("BEGIN")
    with monkeypatch.context() as patch:
        patch.setattr(overlay, "Effect", lambda digest, _inputs: leader_requests.Effect(digest))
        site.db.execute(f"{write} RETURNING *")
    with pytest.raises(dbapi.Unavailable, match="nothing was committed"):
        site.db.execute(end)
    site.db.rollback()

    assert content(site.remote) == before
    assert has_facts(caplog.text, "disagrees", "other rows or values")
    with site.db.transaction():
        site.db.execute(write)
        assert has_facts(obstacle(site.db), "disagreed")
