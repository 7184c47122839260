"""Programs of the DB-API that write side by side, or are interrupted, and what their work costs."""

import contextlib
import signal
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor

from programs.compared import facts
from programs.compared.facts import attempt, note

_SCHEMA = "CREATE TABLE visit (who UNIQUE, n DEFAULT 0); INSERT INTO visit (who) VALUES ('first')"
_INSERT = "INSERT INTO visit (who) VALUES (?)"
_RAISE = "UPDATE visit SET n = n + 1"
_THREADS = 16


def _open(connect, count=1, **options):
    connect().executescript(_SCHEMA)
    return [connect(autocommit=True, **options) for _ in range(count)]


def writers_behind_a_lock(connect):
    """This program comes first, so that the process has no connections of earlier ones."""
    holder, *writers = _open(connect, 1 + _THREADS)
    with ThreadPoolExecutor(_THREADS) as pool:
        for sql in (_RAISE, f"{_RAISE} RETURNING who"):
            connections = []
            commits = []
            for _ in range(3):
                with facts.counting_commits(commits):
                    with holder.transaction():
                        holder.execute(_RAISE)
                        waiting = [pool.submit(db.execute, sql) for db in writers]
                        time.sleep(0.3)  # No documented call shows that a write waits, so the counts have slack.
                    for write in waiting:
                        write.result()
                connections.append(facts.count_connections())
            if sql == _RAISE:  # A later count would depend on when idle connections end.
                facts.note_counts("connections", connections, slack=2)
            facts.note_counts(f"commits for {sql}", commits, slack=6)


def each_writer_gets_its_own_outcome(connect):
    def write(db, thread):
        for n in range(10):
            with contextlib.suppress(sqlite3.IntegrityError):
                who = f"{thread} {n}" if n % 3 else "first"
                reported.append((db.execute(_INSERT, [who]).lastrowid, who))

    writers = _open(connect, _THREADS)
    reported = [(1, "first")]
    with ThreadPoolExecutor(_THREADS) as pool:
        list(pool.map(write, writers, range(_THREADS)))
    note("wrong ids", set(reported) ^ set(map(tuple, writers[0].execute("SELECT rowid, who FROM visit"))))


def transactions_lose_no_update(connect):
    def add(db):
        with db.transaction():
            seen = db.execute("SELECT n FROM visit").scalar()
            db.execute("UPDATE visit SET n = ?", [seen + 1])
            with contextlib.suppress(KeyError), db.transaction():
                db.execute("DELETE FROM visit")
                raise KeyError
        return seen

    with ThreadPoolExecutor(8) as pool:
        note("seen", sorted(pool.map(add, _open(connect, 4) * 10)))


def transaction_moves_between_threads(connect):
    (db,) = _open(connect)
    for sql in ("BEGIN", _RAISE, "SELECT n FROM visit", "COMMIT"):
        with ThreadPoolExecutor(1) as pool:
            attempt(sql, pool.submit(db.execute, sql).result)


def lock_is_not_freed_in_time(connect):
    (holder,) = _open(connect)
    with holder.transaction(), ThreadPoolExecutor(1) as pool:
        holder.execute(_RAISE)
        for option in ("autocommit", "like_sqlite3"):
            db = connect(timeout=0.2, check_same_thread=False, **{option: True})
            attempt(f"{option} reads", db.execute, "SELECT n FROM visit")
            attempt(f"{option} writes", pool.submit(db.execute, _INSERT, [option]).result)


def closing_frees_the_lock(connect):
    (other,) = _open(connect)
    db = connect()
    db.execute(_INSERT, ["never committed"])
    db.close()
    attempt("next write", other.execute, _RAISE)


def outdated_snapshot(connect):
    (writer,) = _open(connect)
    db = connect(like_sqlite3=True)
    db.execute("BEGIN")
    attempt("first", db.execute, "SELECT n FROM visit")
    writer.execute(_RAISE)
    attempt("second", db.execute, "SELECT n FROM visit")
    attempt("write", db.execute, _RAISE)


def signal_interrupts_a_statement(connect):
    def interrupt(*_):
        raise KeyError("interrupted")

    (db,) = _open(connect)
    endless = "WITH c (x) AS (SELECT 1 UNION ALL SELECT x FROM c) SELECT count(*) FROM c"
    signal.signal(signal.SIGALRM, interrupt)
    for name, before, sql in (
        ("query", (), endless),
        ("write", (), f"UPDATE visit SET n = ({endless})"),
        ("transaction", ("BEGIN", _RAISE), endless),
    ):
        for each in before:
            db.execute(each)
        signal.setitimer(signal.ITIMER_REAL, 0.3)
        attempt(name, db.execute, sql)
        db.rollback()
        attempt(f"after the {name}", db.execute, _INSERT, [name])


def requests(connect):
    def transaction(*lines):
        with db.transaction():
            for sql in lines:
                db.execute(sql)

    (db,) = _open(connect)
    stand_in = connect(like_sqlite3=True, detect_types=sqlite3.PARSE_DECLTYPES)
    works = {
        "a query": lambda: db.execute("SELECT n FROM visit").fetchall(),
        "a query with types": lambda: stand_in.execute("SELECT * FROM visit").fetchall(),
        "a query on a new connection": lambda: connect().execute("SELECT n FROM visit").fetchall(),
        "a write": lambda: db.execute(_RAISE),
        "a write that returns text": lambda: db.execute(f"{_RAISE} RETURNING who"),
        "a write and its commit": lambda: (stand_in.execute(_RAISE), stand_in.commit()),
        "a transaction that reads": lambda: transaction("SELECT n FROM visit"),
        "a transaction of ten writes": lambda: transaction(*[_RAISE] * 10),
        "a transaction with the time": lambda: transaction(_RAISE, f"{_RAISE} WHERE date() > ''"),
        "many updates": lambda: db.executemany(f"{_RAISE} WHERE ?", [[1]] * 20),
        "many inserts": lambda: db.executemany(_INSERT, [[None]] * 20),
        "many inserts from an iterator": lambda: db.executemany(_INSERT, iter([[None]] * 20)),
    }
    for name, work in works.items():
        counts = []
        for _ in range(9):
            db.execute("SELECT n FROM visit").fetchall()  # The replica catches up.
            with facts.counting_requests(counts):
                work()
        facts.note_counts(name, counts)
