"""Compares random concurrent transactions with their serial execution on a plain file.

HA_CONTROLLER_SEEDS="7 8 9" runs other seeds.
"""

import contextlib
import os
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from clusters import replica_writer
from dbaccessor import dbapi, errors
from system import engine_sqlite3

SEEDS = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "").split()] or [
    1,
    *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 21)),
]
SCHEMA = """
    CREATE TABLE account (id INTEGER PRIMARY KEY, balance CHECK (balance >= 0));
    CREATE TABLE post (id INTEGER PRIMARY KEY AUTOINCREMENT, account REFERENCES account ON DELETE CASCADE, slug UNIQUE);
    CREATE INDEX post_account ON post (account);
    CREATE TABLE note (id INTEGER PRIMARY KEY, account, amount);
    CREATE INDEX note_account ON note (account);
    CREATE TABLE tag (name PRIMARY KEY, uses) WITHOUT ROWID;
    CREATE TABLE audit (account, balance);
    CREATE TRIGGER audited AFTER UPDATE ON account BEGIN INSERT INTO audit VALUES (new.id, new.balance); END;
    CREATE TABLE turn (position INTEGER PRIMARY KEY, name);
    WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 12) INSERT INTO account SELECT i, 20 FROM n;
"""
TABLES = ("account", "post", "note", "tag", "audit", "turn")
# The cluster chooses `:id`, and the file gets the id that the program saw.
STATEMENTS = (
    "SELECT balance FROM account WHERE id = :account",
    "SELECT id, slug FROM post WHERE account = :account ORDER BY id",
    "SELECT sum(amount) FROM note WHERE account = :account",
    "SELECT uses FROM tag WHERE name = :amount",
    "UPDATE account SET balance = balance + :amount WHERE id = :account",
    "UPDATE account SET balance = balance - :amount WHERE id = :account",
    "UPDATE account SET balance = balance / 2.0 WHERE id = :account RETURNING balance",
    "UPDATE OR FAIL account SET balance = balance - :amount WHERE id BETWEEN :account AND :account + 1",
    "INSERT INTO post VALUES (:id, :account, :slug)",
    "INSERT OR REPLACE INTO post VALUES (:id, :account, :slug)",
    "INSERT INTO note VALUES (:id, :account, :amount)",
    "INSERT INTO note VALUES (:id, :account, (SELECT total(balance) FROM account)) RETURNING id",
    "INSERT INTO tag VALUES (:amount, 1) ON CONFLICT DO UPDATE SET uses = uses + 1",
    "DELETE FROM note WHERE account = :account AND amount < :amount",
    "DELETE FROM account WHERE id = :account AND balance < 5",
    "INSERT OR IGNORE INTO account VALUES (:account, 20)",
    "SAVEPOINT s",
    "ROLLBACK TO s",
    "RELEASE s",
)
# This records the commit order, without showing it to the program.
TAKE_TURN = "INSERT INTO turns VALUES (:name)"
TURNS = """
    CREATE VIEW turns AS SELECT name FROM turn;
    CREATE TRIGGER taken INSTEAD OF INSERT ON turns BEGIN INSERT INTO turn (name) VALUES (new.name); END;
"""


def outcome_of(db, sql, values):
    """Return what the program sees, and the id of a new row."""
    earlier_changes = db.total_changes
    try:
        cursor = db.execute(sql, values)
        rows = repr([tuple(row) for row in cursor])
    except Exception as error:
        if isinstance(error, dbapi.Unavailable) or not hasattr(error, "sqlite_errorcode"):
            raise
        return error.sqlite_errorcode, None
    return (rows, cursor.rowcount, db.total_changes - earlier_changes), cursor.lastrowid if ":id" in sql else None


class Transaction:
    def __init__(self, db, rng, name, begin):
        self.db = db
        self.name = name
        self.steps = []
        self._rng = rng
        db.execute(begin)

    def add(self, sql=None):
        rng = self._rng
        sql = sql or rng.choice(STATEMENTS)
        values = {"account": rng.randint(1, 12), "amount": rng.randint(1, 15), "slug": rng.randrange(60)}
        values |= {"name": self.name, "id": None}
        outcome, values["id"] = outcome_of(self.db, sql, values)
        self.steps.append((sql, values, outcome))

    def commit(self):
        """Return False after a conflict."""
        self.add(TAKE_TURN)
        try:
            self.db.commit()
        except dbapi.Unavailable as error:
            if error.sqlite_errorcode != errors.BUSY_SNAPSHOT:
                raise
            self.db.rollback()
            return False
        return True

    def is_same_on(self, file):
        """Run the statements on the file, and commit them if all have the outcomes that the program saw."""
        file.execute("BEGIN")
        is_same = all(outcome_of(file, sql, values)[0] == outcome for sql, values, outcome in self.steps)
        file.execute("COMMIT" if is_same else "ROLLBACK")
        return is_same


@pytest.fixture
def connect(alone):
    name, first = replica_writer.new_database(alone, SCHEMA + TURNS)
    with contextlib.ExitStack() as stack:
        stack.callback(first.close)
        yield lambda: stack.enter_context(
            contextlib.closing(alone.connect(database=name, autocommit=True, foreign_keys=True))
        )


@pytest.fixture
def file(tmp_path):
    with contextlib.closing(engine_sqlite3.load().connect(tmp_path / "serial", isolation_level=None)) as db:
        db.executescript(f"PRAGMA synchronous = OFF; PRAGMA foreign_keys = ON; {SCHEMA} {TURNS}")
        yield db


def assert_same_content(db, file):
    for table in TABLES:
        sql = f"SELECT * FROM {table}"
        assert repr([tuple(row) for row in db.execute(sql)]) == repr(file.execute(sql).fetchall()), table
    assert db.execute("PRAGMA integrity_check").scalar() == "ok"


@pytest.mark.parametrize("seed", SEEDS)
def test_a_transaction_commits_if_and_only_if_it_has_the_same_outcomes_in_serial(connect, file, seed):
    rng, ordinary = random.Random(seed), connect()
    slots = dict.fromkeys(connect() for _ in range(4))
    commits = []

    for number in range(1200):
        db = rng.choice(list(slots))
        if rng.random() < 0.08:
            transaction = Transaction(ordinary, rng, number, "BEGIN IMMEDIATE")
            transaction.add()
            assert transaction.commit() and transaction.is_same_on(file)
        elif (transaction := slots[db]) is None:
            slots[db] = Transaction(db, rng, number, "BEGIN CONCURRENT")
        elif rng.random() < 0.75:
            transaction.add()
        else:
            slots[db] = None
            commits.append(transaction.commit())
            assert commits[-1] == transaction.is_same_on(file), transaction.steps

    assert_same_content(ordinary, file)
    assert commits.count(True) > 50 and commits.count(False) > 3


@pytest.mark.parametrize("seed", SEEDS)
def test_transactions_that_share_commits_are_serializable_in_commit_order(connect, file, seed):
    def write(writer, db):
        rng, committed = random.Random(f"{seed} {writer}"), {}
        for number in range(30):
            begin = "BEGIN CONCURRENT" if rng.random() < 0.85 else "BEGIN IMMEDIATE"
            transaction = Transaction(db, rng, f"{writer} {number}", begin)
            for _ in range(rng.randint(1, 5)):
                transaction.add()
            if transaction.commit():
                committed[transaction.name] = transaction
        return committed

    connections = [connect() for _ in range(8)]
    with ThreadPoolExecutor(len(connections)) as threads:
        committed = {name: it for part in threads.map(write, range(8), connections) for name, it in part.items()}

    order = [name for (name,) in connections[0].execute("SELECT name FROM turn ORDER BY position")]
    assert sorted(order) == sorted(committed)
    for name in order:
        assert committed[name].is_same_on(file), committed[name].steps
    assert_same_content(connections[0], file)
