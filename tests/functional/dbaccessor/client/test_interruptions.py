"""Raises a signal handler's exception at each point in the client in turn, on three members with TLS."""

import contextlib
import gc
import itertools
import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dbaccessor
from clusters import replica_writer
from clusters.embedded_members import Members
from dbaccessor import dbapi
from injection.interrupter import Anything, Exit, Interrupter

pytestmark = [
    # An exception can come between making a socket or a coroutine, and its first use.
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore:coroutine .* was never awaited"),
]

INSERT = "INSERT INTO entry VALUES (?, ?)"
SAMPLE = 25
SEED = int(os.environ.get("HA_CONTROLLER_SEEDS", "1").split()[0])
_keys = itertools.count()


@pytest.fixture(scope="module")
def three(tmp_path_factory):
    with Members(tmp_path_factory.mktemp("three"), block=111) as members:
        members.form(local_reads=True)
        members.directory = str(members.root / str(members.leader()))  # A local read there asks a voter too.
        members.connect(autocommit=True).executescript(
            "CREATE TABLE entry (key, part NOT NULL); CREATE INDEX by_key ON entry (key)"
        )
        yield members
    gc.collect()  # While the warnings are still ignored.


class Story:
    """One call by a program. It stores `whole`, or one of `outcomes` if it is interrupted."""

    whole = ""
    outcomes = ("",)
    result = None

    def __init__(self, members, threads):
        self.threads = threads
        self.db = self.connect(members)
        self.others = [self.connect(members) for _ in range(3)]
        self.client = self.db._session._client

    def connect(self, members):
        return members.connect(autocommit=True)

    def prepare(self):
        pass

    def call(self):
        raise NotImplementedError

    def go_on(self):
        """Take the program's next step. Return what must be stored, if the program has learned the outcome."""

    def play(self, interrupter):
        self.key = key = next(_keys)
        self.prepare()
        outcome = interrupter.run(self.call)

        assert outcome is interrupter.raised if interrupter.raised else outcome == self.result
        promised = self.go_on()
        assert not self.db.in_transaction
        # The exception is still alive, with all its frames. Another thread must get every lock nevertheless.
        stored = self.threads.submit(self.read_under_lock, self.others[0]).result(60)
        assert stored in (self.outcomes if interrupter.raised else [self.whole])
        assert promised in (None, stored)
        assert self.threads.submit(self.read_under_lock, self.db).result(60) in (stored, self.whole)
        assert self.db.execute("SELECT ?", [key]).fetchall() == [(key,)]

    def read_under_lock(self, db):
        db.execute("BEGIN")
        rows = db.execute("SELECT part FROM entry WHERE key = ? ORDER BY part", [self.key]).fetchall()
        db.rollback()
        return "".join(part for (part,) in rows)

    def insert(self, part, db=None):
        assert (db or self.db).execute(INSERT, [self.key, part]).rowcount == 1

    def commit_or_roll_back(self):
        try:
            self.db.commit()
        except dbapi.DatabaseError as error:
            self.db.rollback()
            return None if isinstance(error, dbapi.CommitInDoubt) else ""
        stored = self.read_under_lock(self.db)
        assert stored, "commit() has returned"
        return stored


class Connect(Story):
    def __init__(self, members, threads):
        super().__init__(members, threads)
        self.directory = members.directory
        self.made = []

    def call(self):
        self.made.append(dbaccessor.connect(self.directory, local_reads=True))


class Read(Story):
    def call(self):
        rows = self.db.execute("SELECT * FROM (SELECT :key, count(*) FROM entry WHERE key = :key)", {"key": self.key})
        assert rows.fetchall() == [(self.key, 0)]


class ReadOnNewConnection(Read):
    def prepare(self):
        self.client._close_idle(lambda _: True)


class LocalRead(Story):
    whole = "a"
    outcomes = ("a",)

    def connect(self, members):
        return dbaccessor.connect(members.directory, autocommit=True, local_reads=True, wait_seconds=30)

    def prepare(self):
        self.insert("a")
        self.db.execute("SELECT 1")  # This notices if the last exception has spoilt the replica.
        wait_until(self.db._session.reader.is_attached)

    def call(self):
        """The text is new, so SQLite compiles it."""
        assert self.db.execute(f"SELECT part FROM entry WHERE key = {self.key}").fetchall() == [("a",)]


class LocalReadOnNewConnection(LocalRead):
    def prepare(self):
        super().prepare()
        self.db._session.reader.close_idle()


class Write(Story):
    whole = "a"
    outcomes = ("", "a")

    def call(self):
        self.insert("a")


class WriteInSteps(Write):
    def call(self):
        """Text does not fit in a commit mark, so this statement needs a transaction."""
        self.db.execute(f"{INSERT} RETURNING part", [self.key, "a"])


class WriteReturning(Write):
    def call(self):
        assert self.db.execute(f"{INSERT} RETURNING key", [self.key, "a"]).fetchall() == [(self.key,)]


class FailingWrite(Story):
    def call(self):
        with contextlib.suppress(dbapi.IntegrityError):
            self.db.execute("INSERT OR FAIL INTO entry VALUES (?1, 'a'), (?1, NULL)", [self.key])


class WriteMany(Story):
    whole = "abcd"
    outcomes = ("", "abcd")

    def call(self):
        self.db.executemany(INSERT, [(self.key, part) for part in self.whole])


class WriteSeries(WriteMany):
    def call(self):
        self.db.executemany("INSERT INTO entry SELECT ?, ?", ((self.key, part) for part in self.whole))


class WriteInTransaction(Story):
    whole = "ab"
    outcomes = ("", "a", "ab")
    go_on = Story.commit_or_roll_back

    def prepare(self):
        self.db.execute("BEGIN")
        self.insert("a")

    def call(self):
        self.insert("b")


class Replay(WriteInTransaction):
    def prepare(self):
        super().prepare()
        self.db._session.transaction.replayable.connection.close()


class Commit(WriteInTransaction):
    whole = "a"
    outcomes = ("", "a")

    def call(self):
        self.db.commit()


class NestedBlock(WriteInTransaction):
    whole = "abc"
    outcomes = ("", "a", "abc")

    def call(self):
        with self.db.transaction():
            self.insert("b")
            self.insert("c")


class ReadThenWrite(Story):
    """With sqlite3's `autocommit=False`, a transaction is always open, and reads from a snapshot at first."""

    whole = "a"
    outcomes = ("", "a")

    def connect(self, members):
        return members.connect(autocommit=True, like_sqlite3=True)

    def prepare(self):
        self.db.autocommit = False

    def call(self):
        assert self.db.execute("SELECT part FROM entry WHERE key = ?", [self.key]).fetchall() == []
        self.db.execute("SAVEPOINT early")
        self.insert("a")
        self.db.commit()

    def go_on(self):
        with contextlib.suppress(dbapi.Unavailable):
            self.insert("never committed")
        self.db.rollback()
        self.db.autocommit = True

    def read_under_lock(self, db):
        with db.transaction():
            return "".join(part for (part,) in db.execute("SELECT part FROM entry WHERE key = ?", [self.key]))


class Block(Story):
    whole = "ab"
    outcomes = ("", "ab")

    def call(self):
        with self.db.transaction():
            self.insert("a")
            self.insert("b")


class ConcurrentBlock(Block):
    def connect(self, members):
        db = super().connect(members)
        db.concurrent = True
        return db

    def read_under_lock(self, db):
        db.execute("BEGIN IMMEDIATE")
        db.rollback()
        return super().read_under_lock(db)


class ConcurrentWriteThatLocks(ConcurrentBlock, WriteInTransaction):
    outcomes = WriteInTransaction.outcomes

    def call(self):
        self.db.execute("SAVEPOINT guest")
        self.insert("b")


class BlockOnReplica(Block):
    def connect(self, members):
        return replica_writer.connect(members.directory)

    def prepare(self):
        replica_writer.wait_for_replica(self.db)

    def call(self):
        with self.db.transaction():
            self.insert("a")
            self.go_on_in_block()

    def go_on_in_block(self):
        self.insert("b")


class BlockThatMoves(BlockOnReplica):
    def go_on_in_block(self):
        self.db.execute("INSERT INTO entry SELECT ?, 'b' WHERE random() NOTNULL", [self.key])


class BlockWithFunction(BlockOnReplica):
    """The function also makes each transaction open a new overlay."""

    def go_on_in_block(self):
        with contextlib.suppress(dbapi.NotSupportedError):  # The replica may be withdrawn after the last exception.
            assert self.db.execute("SELECT twice(part) FROM entry WHERE key = ?", [self.key]).scalar() == "aa"
        self.insert("b")


class WriteOnReplica(BlockOnReplica, WriteInTransaction):
    """The program commits after the exception, so a write that was reported as successful must not be lost."""

    outcomes = WriteInTransaction.outcomes

    def prepare(self):
        super().prepare()
        WriteInTransaction.prepare(self)

    call = WriteInTransaction.call


class MoveAfterWrite(WriteOnReplica):
    call = BlockThatMoves.go_on_in_block


class FailingBlock(Story):
    def call(self):
        with contextlib.suppress(ZeroDivisionError), self.db.transaction():
            self.insert("a")
            raise ZeroDivisionError


class ConnectionAsBlock(Write):
    def connect(self, members):
        return members.connect()

    def call(self):
        with self.db:
            self.insert("a")


class SharedCommit(Write):
    """The statement and those of two other threads wait on the leader, behind a transaction."""

    whole = "axy"
    outcomes = ("xy", "axy")

    def prepare(self):
        self.has_ended = False
        self.others[0].execute("BEGIN IMMEDIATE")
        self.writes = [self.threads.submit(self.insert, *pair) for pair in zip("xy", self.others[1:], strict=True)]
        self.unlocking = self.threads.submit(self.unlock)

    def unlock(self):
        routes = [db._session._route for db in (self.db, *self.others[1:])]
        wait_until(lambda: self.has_ended or all(route._borrowed for route in routes))
        self.others[0].execute("SELECT 1")
        self.others[0].rollback()

    def go_on(self):
        self.has_ended = True
        for future in (self.unlocking, *self.writes):
            future.result(60)


STORIES = [
    Connect,
    Read,
    ReadOnNewConnection,
    LocalRead,
    LocalReadOnNewConnection,
    Write,
    WriteInSteps,
    WriteReturning,
    FailingWrite,
    WriteMany,
    WriteSeries,
    WriteInTransaction,
    Replay,
    Commit,
    NestedBlock,
    Block,
    FailingBlock,
    ConnectionAsBlock,
    SharedCommit,
]


def wait_until(fact):
    deadline = time.monotonic() + 60
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.001)


@pytest.fixture
def interrupt(three, monkeypatch):
    """Run a scenario once for each point that `choose` selects from the full list. Return the points reached."""
    monkeypatch.setattr("dbaccessor.client.sync.writer._RECENT_SECONDS", 60)
    monkeypatch.setattr("dbaccessor.client.local_reads.attachment._MIN_PAUSE_SECONDS", 0)
    monkeypatch.setattr("dbaccessor.client.sync.leader_check._DIAL_PAUSE_SECONDS", 0)

    def play(story_class, choose, kinds=(Anything, Exit)):
        with ThreadPoolExecutor(4) as threads:
            story = story_class(three, threads)
            for _ in range(3):  # The first runs open connections, and fill caches.
                story.play(Interrupter())
            chosen = choose(usual_points(story))
            reached = [point for point, kind in zip(chosen, itertools.cycle(kinds)) if reach(story, point, kind)]
        # The others lie on a path that depends on the clock, such as the renewal of an anchor.
        print(f"{story_class.__name__}: reached {len(reached)} of {len(chosen)} points")
        assert len(reached) > len(chosen) / 3

    return play


def usual_points(story):
    """Return the points that three runs have in common, because a single run may take a path that few others do."""
    runs = [Interrupter() for _ in range(3)]
    for run in runs:
        story.play(run)
    common = set.intersection(*(set(run.passed) for run in runs))
    return [point for point in runs[0].passed if point in common]


def reach(story, point, kind):
    for _ in range(3):
        try:
            story.play(interrupter := Interrupter(point, kind))
        except BaseException as error:
            error.add_note(f"{kind.__name__} at {point}")
            story.db._session.abandon()
            raise
        if interrupter.raised:
            # A traced generator keeps the interrupter alive. The exception's frames may hold a connection to the
            # replica, and then no fork of a later test would read locally.
            interrupter.raised = None
            return True
    return False


@pytest.mark.parametrize(
    "story",
    [
        Read,
        LocalRead,
        Write,
        WriteInTransaction,
        Commit,
        Block,
        SharedCommit,
    ],
)
def test_an_exception_at_a_sample_of_points(interrupt, story):
    interrupt(story, lambda points: random.Random(SEED).sample(points, SAMPLE))


@pytest.mark.parametrize(
    ("story", "file"),
    [
        (WriteInTransaction, "client/sync/stream.py"),
        (Block, "dbapi/block.py"),
        (SharedCommit, "dqlite/protocol/wire_connection.py"),
    ],
)
def test_an_exception_at_the_last_points_of_a_file(interrupt, story, file):
    interrupt(story, lambda points: [point for point in points if point.file.endswith(file)][-SAMPLE:], [Anything])


@pytest.mark.long
@pytest.mark.parametrize(
    ("story", "kind"),
    [*itertools.product(STORIES, [Anything]), *itertools.product([Read, Write, Commit, SharedCommit], [Exit])],
)
def test_an_exception_at_each_point(interrupt, story, kind):
    interrupt(story, list, [kind])


@pytest.mark.long
@pytest.mark.parametrize(
    "file", ["sync/snapshot.py", "sync/session.py", "dbapi/stand_in/rules.py", "dbapi/transactions.py"]
)
def test_an_exception_at_each_point_of_a_deferred_transaction(interrupt, file):
    """Shorter scenarios cover the other files."""
    interrupt(ReadThenWrite, lambda points: [point for point in points if point.file.endswith(file)])


@pytest.mark.long
@pytest.mark.parametrize("story", [ConcurrentBlock, ConcurrentWriteThatLocks])
def test_an_exception_at_each_point_of_a_concurrent_transaction(interrupt, story):
    """Other scenarios cover the other files."""
    files = ("core/concurrent.py", "core/sharing.py", "sync/session.py")
    interrupt(story, lambda points: [point for point in points if point.file.endswith(files)])


def on_replica(points):
    """Return the points that other scenarios do not reach in the same way."""
    places = ("/local_transactions/", "/local_reads/", "core/replay.py", "sync/session.py", "base_connection.py")
    return [point for point in points if any(place in point.file for place in places)]


def test_an_exception_at_a_sample_of_points_on_the_replica(interrupt):
    interrupt(BlockThatMoves, lambda points: random.Random(SEED).sample(on_replica(points), SAMPLE))


@pytest.mark.long
@pytest.mark.parametrize("story", [BlockOnReplica, BlockWithFunction, WriteOnReplica, MoveAfterWrite])
def test_an_exception_at_each_point_on_the_replica(interrupt, story):
    interrupt(story, on_replica)


@pytest.mark.long
@pytest.mark.timeout(600, method="thread")
def test_signal_storm_causes_no_duplicates_or_hangs(three, monkeypatch):
    """Unlike above, further exceptions arrive while the client cleans up after the first."""
    monkeypatch.setattr("sys.unraisablehook", id)  # Some arrive in the warning about a dropped socket.
    calls = 1000
    db, beside = three.connect(autocommit=True), three.connect(autocommit=True)
    chance, key, acknowledged, is_armed = random.Random(SEED), next(_keys), set(), False

    def handler(_number, frame):
        if is_armed and frame.f_code.co_filename != __file__:
            raise TimeoutError

    before = signal.signal(signal.SIGALRM, handler)
    with ThreadPoolExecutor(1) as thread, contextlib.ExitStack() as ending:
        ending.callback(signal.signal, signal.SIGALRM, before)
        ending.callback(gc.enable)
        gc.disable()
        for n in range(0, 2 * calls, 2):
            other = thread.submit(beside.execute, INSERT, [key, n + 1])
            try:
                is_armed = True
                signal.setitimer(signal.ITIMER_REAL, 10 ** chance.uniform(-4.5, -1.5), 0.0001)
                db.execute(INSERT, [key, n])
                acknowledged.add(n)
            except TimeoutError:
                pass
            finally:
                is_armed = False
                signal.setitimer(signal.ITIMER_REAL, 0)
            assert db.execute("SELECT ?", [n]).scalar() == n
            assert other.result(60).rowcount == 1
            acknowledged.add(n + 1)

    stored = [part for (part,) in db.execute("SELECT part FROM entry WHERE key = ?", [key])]
    assert len(stored) == len(set(stored)) and acknowledged <= set(stored)
    assert len(acknowledged) < 2 * calls
