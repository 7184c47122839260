"""The leader commits the waiting writes of several connections together (engine/src/shared_commit.c)."""

import contextlib
import struct
import time

import pytest

import dbaccessor
from clusters.embedded_members import Members
from dbaccessor import errors
from dbaccessor.client.core import marking
from dbaccessor.client.sync.connection import run_blocking
from dbaccessor.dqlite.protocol import results, wire
from dbaccessor.embedded import launcher
from dbaccessor.sql.marks import Mark

ADD = "UPDATE counter SET n = n + 1"
# This changes a row only on a connection on which another write has run before.
ADD_AS_GUEST = f"{ADD} WHERE total_changes() > 0"
ENDLESS = "WITH RECURSIVE r(x) AS (VALUES (1) UNION ALL SELECT x FROM r)"
RUNAWAY = f"UPDATE counter SET n = ({ENDLESS} SELECT max(x) FROM r)"
ONE_ROW = wire.Result(0, 1)
NO_ROW = wire.Result(0, 0)
SCHEMA = """
    CREATE TABLE counter (n); INSERT INTO counter VALUES (0); CREATE TABLE t (x UNIQUE);
    CREATE TABLE child (x REFERENCES t (x) DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE guarded (x); CREATE TRIGGER guard AFTER INSERT ON guarded BEGIN SELECT RAISE(ROLLBACK, 'no'); END;
"""
SQLITE_NOMEM = 7
SQLITE_AUTH = 23


class Leader(contextlib.ExitStack):
    """Sends requests on new connections, without the client's checks and retries."""

    def __init__(self, arguments):
        super().__init__()
        self.db = self.enter_context(contextlib.closing(dbaccessor.connect(**arguments, autocommit=True)))
        self.db.executescript(SCHEMA)
        self._route = self.enter_context(contextlib.closing(dbaccessor.connect(**arguments)))._session._route
        self.callback(self._route.close_borrowed)

    def connect(self, *setup):
        self._route.client._close_idle(lambda _: True)
        connection = run_blocking(self._route.acquire(self._route.wait_deadline()))
        for sql in setup:
            has_rows = sql.startswith(("SELECT", "PRAGMA secure_delete"))
            kind = wire.RequestType.QUERY_SQL if has_rows else wire.RequestType.EXEC_SQL
            assert not isinstance(ask(connection, wire.Request(kind, (0, sql))), wire.Failure)
        run_blocking(marking.read_anchor(self._route, connection, self._route.wait_deadline()))
        return connection

    @contextlib.contextmanager
    def queue(self, writes):
        """Let each connection's write wait for the write lock, in this order, until the block ends."""
        self.db.execute("BEGIN IMMEDIATE")
        for connection, sql in writes:
            text = f"BEGIN IMMEDIATE; SHARE 1000 {sql}; {Mark(connection.anchor).insert()}"
            send(connection, wire.Request(wire.RequestType.EXEC_SQL, (0, text)))
            self.db.execute("SELECT 1")  # The leader reads the earlier request before it answers this one.
        yield
        self.db.rollback()

    def together(self, *script):
        """Return the answers to statements, or to pairs of a connection and a statement."""
        writes = [(self.connect(), write) if isinstance(write, str) else write for write in script]
        with self.queue(writes):
            pass
        return [answer(connection) for connection, _ in writes]

    def content(self):
        return self.db.execute("SELECT n FROM counter").scalar(), [x for (x,) in self.db.execute("SELECT x FROM t")]


def send(connection, request):
    run_blocking(connection.reserve(True, 30))
    connection.send(wire.encode(request))


def answer(connection):
    response = run_blocking(connection.receive())
    connection.release()
    return response


def error_code(response):
    assert isinstance(response, wire.Failure), response
    return response.code


def ask(connection, request):
    send(connection, request)
    return answer(connection)


@pytest.fixture
def leader(empty):
    with Leader(empty) as made:
        yield made


def test_waiting_writes_run_in_one_transaction_with_their_own_counts_and_marks(leader):
    answers = leader.together("INSERT INTO t VALUES ('a'), ('b')", "INSERT INTO t VALUES ('c')", ADD_AS_GUEST)

    assert answers == [wire.Result(2, 2), wire.Result(3, 1), ONE_ROW]
    marks = leader.db.execute("SELECT inserted, changed FROM schema_commit_mark ORDER BY mark_number DESC LIMIT 3")
    assert marks.fetchall() == [(0, 1), (3, 1), (2, 2)]


def test_a_write_does_not_see_the_rowid_of_another(leader):
    leader.together("INSERT INTO t VALUES ('a')", "INSERT INTO t VALUES (last_insert_rowid())")

    assert set(leader.content()[1]) == {"a", 0}


def test_each_write_uses_the_time_zone_of_its_own_client(leader):
    declarations = [f"SELECT ha_controller_token(x'{struct.pack('<qq', 0, 3600 * hours).hex()}')" for hours in (1, 2)]
    insert = "INSERT INTO t SELECT count(*) || ' ' || time(0, 'unixepoch', 'localtime') FROM t"

    leader.together(*((leader.connect(declaration), insert) for declaration in declarations))

    assert leader.content()[1] == ["0 01:00:00", "1 02:00:00"]


def test_a_full_text_index_takes_part(leader):
    leader.db.execute("CREATE VIRTUAL TABLE words USING fts5 (text)")

    answers = leader.together(ADD, "INSERT INTO words SELECT 'one' WHERE total_changes() > 0")

    shadow_rows = 2 << results.INDIRECT_SHIFT
    assert answers == [ONE_ROW, wire.Result(1, 1 | shadow_rows)]
    assert leader.db.execute("SELECT rowid FROM words ('one')").fetchall() == [(1,)]
    leader.db.execute("DROP TABLE words")


FAILURES = {
    "abort": ("INSERT INTO t VALUES (1), (1)", errors.CONSTRAINT),
    "fail": ("INSERT OR FAIL INTO t VALUES (1), (1)", errors.CONSTRAINT),
    "rollback": ("INSERT OR ROLLBACK INTO t VALUES (1), (1)", errors.CONSTRAINT),
    "raise": ("INSERT INTO guarded VALUES (1)", errors.CONSTRAINT),
    "syntax": ("INSERT INTO", errors.ERROR),
    "memory": ("INSERT INTO t VALUES (randomblob(999999999))", SQLITE_NOMEM),
}


@pytest.mark.parametrize("position", [0, 1])
@pytest.mark.parametrize("name", FAILURES)
def test_a_failing_write_changes_nothing_and_the_others_commit_once(leader, name, position):
    sql, code = FAILURES[name]
    script = [ADD, ADD]
    script.insert(position, sql)

    answers = leader.together(*script)

    assert error_code(answers.pop(position)) & 0xFF == code
    assert answers == [ONE_ROW] * 2 and leader.content() == (2, [])


@pytest.mark.parametrize("position", [0, 1])
def test_a_later_write_does_not_hide_the_violation_of_a_deferred_key(leader, position):
    answers = leader.together(*[ADD] * position, "INSERT INTO child VALUES (1)", "DELETE FROM child")

    assert error_code(answers[-2]) == errors.FOREIGN_KEY and answers[-1] == NO_ROW


def test_a_write_that_adopts_orphans_does_not_cancel_out_a_later_violation(leader):
    """The first write leaves SQLite's count of violations negative."""
    leader.connect("PRAGMA foreign_keys = OFF", "INSERT INTO child VALUES (7), (7)")
    leader.db.executescript(
        "CREATE TABLE adopt (x); CREATE TRIGGER adopting AFTER INSERT ON adopt"
        " BEGIN INSERT INTO child VALUES (new.x); INSERT INTO t VALUES (new.x); END"
    )

    _, orphans = leader.together("INSERT INTO adopt VALUES (7)", "INSERT INTO child VALUES (98), (99)")

    leader.db.execute("DELETE FROM child")
    assert error_code(orphans) == errors.FOREIGN_KEY


def test_a_write_does_not_fail_for_a_row_that_is_never_committed(leader):
    """The second insert meets the first one's row, before the last write rolls all back."""
    first = "INSERT INTO t SELECT 1 WHERE total_changes() > 0"

    answers = leader.together(ADD, first, "INSERT INTO t VALUES (1)", "INSERT INTO guarded VALUES (1)")

    assert answers[1:3] == [NO_ROW, wire.Result(1, 1)] and leader.content() == (1, [1])


def test_a_runaway_write_delays_no_earlier_one(leader):
    runaway = leader.connect()
    host = leader.connect()

    with leader.queue([(host, ADD), (runaway, RUNAWAY)]):
        pass

    assert answer(host) == ONE_ROW
    assert error_code(answer(runaway)) == errors.INTERRUPT and leader.content() == (1, [])


def test_requeued_write_does_not_restart_its_wait(leader):
    host = leader.connect()
    runaway = leader.connect()

    with leader.queue([(host, ADD), (runaway, RUNAWAY)]):
        time.sleep(0.8)  # The shared transaction then uses up the rest of the second that a request may wait.

    assert error_code(answer(runaway)) == errors.BUSY


def test_a_large_write_gets_a_transaction_of_its_own(leader):
    large = "INSERT INTO t VALUES (iif(total_changes() > 0, zeroblob(17 << 20), 'alone'))"

    assert leader.together(ADD, large) == [ONE_ROW, wire.Result(1, 1)]
    assert leader.content() == (1, ["alone"])


def confine(pages):
    return f"SELECT ha_controller_confine({pages})"


def test_a_full_database_fails_only_the_write_that_needs_room(leader):
    limit = confine(leader.db.execute("PRAGMA page_count").scalar() + 5)
    free_bytes = (leader.db.execute("PRAGMA freelist_count").scalar() + 10) * 4096
    script = [ADD, f"INSERT INTO t VALUES (zeroblob({free_bytes}))", ADD]

    first, failed, last = leader.together(*[(leader.connect(limit), sql) for sql in script])

    assert error_code(failed) == errors.FULL and [first, last] == [ONE_ROW] * 2


@pytest.mark.parametrize("is_host", [False, True])
@pytest.mark.parametrize(
    ("one", "other"),
    [
        ([confine(1_000_000)], [confine(1_000_001)]),
        ([confine(5 << 18)], []),
        (["PRAGMA foreign_keys = OFF"], []),
        (["PRAGMA recursive_triggers = ON"], []),
        (["PRAGMA secure_delete = ON"], []),
        (["CREATE TRIGGER temp.spy AFTER UPDATE ON main.counter BEGIN SELECT 1; END"], []),
    ],
)
def test_connections_with_other_limits_or_settings_share_nothing(leader, one, other, is_host):
    host, guest = (one, other) if is_host else (other, one)

    answers = leader.together((leader.connect(*host), ADD), (leader.connect(*guest), ADD_AS_GUEST))

    assert answers == [ONE_ROW, NO_ROW]


def test_no_write_overtakes_one_that_cannot_share(leader):
    unlike = leader.connect("PRAGMA foreign_keys = OFF")

    leader.together(ADD, (unlike, "UPDATE counter SET n = n * 10"), ADD)

    assert leader.content() == (11, [])


def test_applications_with_the_same_limits_share(leader):
    writes = [(leader.connect(confine(1_000_000)), sql) for sql in (ADD, ADD_AS_GUEST)]

    assert leader.together(*writes) == [ONE_ROW] * 2


@pytest.mark.parametrize(
    "sql",
    [
        "COMMIT",
        "RELEASE guest",
        "PRAGMA recursive_triggers = ON",
        "CREATE TEMP TABLE counter (n)",
        "DROP TABLE child",
        "UPDATE counter SET n = ha_controller_set_rowid(7)",
    ],
)
def test_a_shared_write_may_only_change_rows(leader, sql):
    first, refused, last = leader.together(ADD, f"{ADD}; {sql}", ADD_AS_GUEST)

    assert error_code(refused) in (SQLITE_AUTH, errors.ERROR) and "authorized" in refused.message
    assert [first, last] == [ONE_ROW] * 2 and leader.content() == (2, [])


def test_a_failure_leaves_no_write_lock(leader):
    (failed,) = leader.together("INSERT INTO t VALUES (1), (1)")

    assert "t.x" in failed.message
    assert leader.together(ADD) == [ONE_ROW]


def test_a_request_within_a_transaction_is_refused_and_commits_nothing(leader):
    host, refused = leader.together(ADD, (leader.connect("BEGIN"), ADD))

    assert host == ONE_ROW and isinstance(refused, wire.Failure)
    assert leader.content() == (1, [])


@pytest.mark.parametrize("position", [0, 1])
def test_a_client_that_leaves_during_the_transaction_fails_no_other(leader, position):
    connections = [leader.connect() for _ in range(3)]
    script = [ADD, ADD]
    script.insert(position, RUNAWAY)

    with leader.queue(zip(connections, script, strict=True)):
        pass
    connections.pop(position).close()

    assert [answer(connection) for connection in connections] == [ONE_ROW] * 2
    assert leader.content() == (2, [])


@pytest.mark.parametrize("position", [0, 1])
def test_the_write_of_a_client_that_has_left_the_queue_is_not_stored(leader, position):
    connections = [leader.connect() for _ in range(3)]

    with leader.queue((connection, ADD) for connection in connections):
        connections.pop(position).close()
        for _ in range(3):  # The proxy passes the end of a connection on in a later iteration of its event loop.
            leader.db.execute("SELECT 1")

    assert [answer(connection) for connection in connections] == [ONE_ROW] * 2
    assert leader.content() == (2, [])


def wait_for_trace(directory, text):
    deadline = time.monotonic() + 30
    while text not in (directory / launcher.CRASH_FILE).read_bytes():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.mark.parametrize("has_quorum", [True, False])
def test_write_in_a_shared_commit_gets_the_outcome_from_raft(tmp_path, monkeypatch, has_quorum):
    """Both followers are frozen during the commit. They either resume after the host has left, or never."""
    monkeypatch.setenv("LIBDQLITE_TRACE", "1")
    with Members(tmp_path, block=113) as members:
        members.form(network_latency_ms=100)
        leading = members.leader()
        followers = {0, 1, 2} - {leading}
        with Leader(members.outside) as leader:
            host = leader.connect()
            guest = leader.connect()
            witness = leader.connect()
            with leader.queue([(host, ADD), (guest, ADD_AS_GUEST)]):
                for follower in followers:
                    members.freeze(follower)
            if has_quorum:
                ask(witness, wire.Request(wire.RequestType.EXEC_SQL, (0, "SELECT 1 WHERE 0")))
                host.close()
                wait_for_trace(tmp_path / str(leading), b"the client has left during a statement")
                for follower in followers:
                    members.thaw(follower)
                assert answer(guest) == ONE_ROW and leader.content() == (2, [])
            else:
                assert error_code(answer(guest)) == errors.LEADERSHIP_LOST


def test_a_connection_that_has_never_sent_a_value_can_share(leader):
    route = leader._route
    with contextlib.closing(route.client._dial(route.database, route.wait_deadline())) as connection:
        run_blocking(connection.open_database(route.database))
        request = wire.Request(wire.RequestType.EXEC_SQL, (0, "BEGIN IMMEDIATE; SHARE 0 UPDATE counter SET n = 7"))

        assert ask(connection, request).rows_affected == 1

    assert leader.content() == (7, [])
