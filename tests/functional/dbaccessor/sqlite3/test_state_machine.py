"""Drives sqlite3 and a three-member cluster with the same random calls. Only documented differences are allowed.

One state machine makes arbitrary sqlite3 calls on two `dbaccessor.sqlite3` connections. The other runs whole
transactions, also under the ordinary rules, on a schema that generates values. Both run on a follower's replica where
possible.

HA_CONTROLLER_SQLITE3_SECONDS sets how long the `long` variant runs. It uses fresh seeds, so its sqlite3 uses the
engine's SQLite. `autocommit` is compared on Python 3.12 and later.
"""

import collections
import contextlib
import os
import random
import re
import sqlite3
import time
from pathlib import Path

import hypothesis
import pytest
from hypothesis import stateful
from hypothesis import strategies as st

import dbaccessor
from clusters import commit_paths
from clusters.served_members import Served
from models import sqlite3_calls as calls
from models.sqlite3_differences import DIFFERENCES
from models.sqlite3_twins import Twins
from models.transaction_twins import MEMBERS_ZONE, TransactionTwins
from system import engine_sqlite3

pytestmark = pytest.mark.filterwarnings("ignore:binding .* is a named parameter")

MANUAL = Path(__file__).parents[4] / "docs" / "reference" / "sqlite-differences.md"
SECONDS = float(os.environ.get("HA_CONTROLLER_SQLITE3_SECONDS", "30"))
NUMBERS = st.integers(0, 1)


class Machine(stateful.RuleBasedStateMachine):
    def __init__(self, file, cluster, counts, reference):
        super().__init__()
        self.place = file, cluster
        self.counts = counts
        self.reference = reference
        self.twins = None

    @stateful.initialize(options=st.tuples(calls.OPTIONS, calls.OPTIONS), foreign_keys=st.booleans())
    def connect(self, options, foreign_keys):
        self.arguments = options, foreign_keys
        self.twins = Twins(*self.place, options, self.reference)
        for number in (0, 1):
            self.compare(number, f"db.execute('PRAGMA foreign_keys = {foreign_keys}')")

    @stateful.rule(number=NUMBERS, call=calls.QUERY | calls.WRITE | calls.CONTROL)
    def use(self, number, call):
        self.compare(number, call)

    @stateful.rule(number=NUMBERS, call=calls.DEFINITION | calls.MISTAKE | calls.BINDING | calls.SETTING)
    def use_rarely(self, number, call):
        self.compare(number, call)

    @stateful.rule(number=NUMBERS, call=calls.WRITE | calls.SEVERAL, commits=st.booleans())
    def write(self, number, call, commits):
        self.compare(number, call)
        if commits:
            self.compare(number, "db.commit()")

    @stateful.rule(number=NUMBERS, begin=st.sampled_from(["BEGIN", "SAVEPOINT one"]), call=calls.QUERY)
    def take_snapshot(self, number, begin, call):
        for each in ("db.rollback()", f"db.execute({begin!r})", call):
            self.compare(number, each)

    def compare(self, number, call):
        """After a known difference that has lasting effects, continue with new databases."""
        self.counts["calls"] += 1
        for mismatch in self.twins.call(number, call):
            name = next((name for name, each in DIFFERENCES.items() if each.explains(mismatch)), None)
            assert name is not None, str(mismatch)
            self.counts[name] += 1
            if mismatch.aspect == "counters":
                self.twins.copy_counters(number)
            elif mismatch.aspect != "new changes":
                self.teardown()
                self.connect(*self.arguments)
                return

    def teardown(self):
        if self.twins is not None:
            self.twins.close()


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    folder = tmp_path_factory.mktemp("members")
    with Served(folder, databases=("main", "transactions"), variables={"TZ": MEMBERS_ZONE}, has_metrics=True) as served:
        yield served
        dbaccessor.close_all()


@pytest.fixture(scope="module")
def follower(members):
    """The arguments of a program on a follower's machine."""
    return {"directory": members.arguments((members.leader() + 1) % 3)["directory"]}


@pytest.fixture
def tally(members):
    """Counts what the machines have done, and by which path the leader has committed."""

    @contextlib.contextmanager
    def count(counts):
        before = members.commit_paths()
        with commit_paths.Log() as log:
            yield
        counts.update(members.commit_paths() - before)
        assert log.refusals == []

    return count


def explore_calls(file, cluster, counts, *, seed, examples, reference):
    settings = hypothesis.settings(
        max_examples=examples,
        stateful_step_count=25,
        deadline=None,
        database=None,
        report_multiple_bugs=False,
        suppress_health_check=list(hypothesis.HealthCheck),
        phases=[hypothesis.Phase.generate],  # Shrinking would take minutes, and the last few calls tell enough.
    )
    make = hypothesis.seed(seed)(lambda: Machine(file, cluster, counts, reference))
    stateful.run_state_machine_as_test(make, settings=settings)


def explore_transactions(members, follower, counts, *, seed, transactions, reference):
    local = {**follower, "database": "transactions"}
    remote = {**members.outside, "database": "transactions"}
    for like_sqlite3 in (True, False):
        with TransactionTwins(reference, local, remote, like_sqlite3=like_sqlite3, seed=seed + like_sqlite3) as twins:
            for _ in range(transactions):
                twins.play()
        counts.update(twins.counts)


def require_paths(counts, **min_shares):
    """Require more than these shares of all commits, which include those that prepare a database."""
    print(dict(counts))
    commits = counts["replica"] + counts["moved"] + counts["leader"]
    for path, min_share in min_shares.items():
        assert counts[path] > min_share * commits, path


def test_seeded_calls_behave_as_in_sqlite3(tmp_path, members, follower, tally):
    counts = collections.Counter()
    explore_calls(tmp_path / "plain.db", members.outside, counts, seed=2, examples=4, reference=sqlite3)
    with tally(counts):
        explore_calls(tmp_path / "plain.db", follower, counts, seed=1, examples=6, reference=sqlite3)

    require_paths(counts, replica=0)


def test_seeded_transactions_behave_as_in_sqlite3_and_store_what_they_saw(members, follower, tally):
    counts = collections.Counter()
    with tally(counts):
        explore_transactions(members, follower, counts, seed=1, transactions=20, reference=engine_sqlite3.load())

    require_paths(counts, replica=0.2, moved=0.1)


@pytest.mark.long
@pytest.mark.timeout(SECONDS + 300)
def test_random_calls_and_transactions_behave_as_in_sqlite3(tmp_path, members, follower, tally):
    reference = engine_sqlite3.load()
    file = tmp_path / "plain.db"
    of_calls = collections.Counter()
    of_transactions = collections.Counter()
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        seed = random.getrandbits(32)
        print("seed", seed)
        explore_calls(file, members.outside, collections.Counter(), seed=seed + 1, examples=5, reference=reference)
        with tally(of_calls):
            explore_calls(file, follower, of_calls, seed=seed, examples=25, reference=reference)
        with tally(of_transactions):
            for each in range(seed, seed + 8, 2):
                explore_transactions(
                    members, follower, of_transactions, seed=each, transactions=50, reference=reference
                )

    # A slow machine has time for only one seed, whose calls may never commit a transaction that has moved.
    require_paths(of_calls, replica=0.05)
    require_paths(of_transactions, replica=0.25, moved=0.1)


def test_a_write_that_query_only_refuses_takes_no_lock_and_no_snapshot(tmp_path, members):
    with Twins(tmp_path / "plain.db", members.outside) as twins:
        for call in (
            "db.execute('PRAGMA foreign_keys = ON').fetchall()",
            "db.execute('SAVEPOINT one').fetchall()",
            "db.execute('PRAGMA query_only = ON').fetchall()",
            "cursor.executemany('INSERT INTO item (name) VALUES (?)', [(n,) for n in range(4)])",
        ):
            assert twins.call(0, call) == []
        # The client first asks the leader for its time zone.
        local_date = "db.execute('INSERT INTO item (name) VALUES (date(0, ?))', ['localtime']).fetchall()"
        assert twins.call(0, local_date) == []
        assert twins.call(1, "db.executescript('INSERT INTO item (name) VALUES (1)').fetchall()") == []
        assert twins.call(0, "db.execute('SELECT count(*) FROM item').fetchall()") == []


def test_exceptions_match_the_table_in_the_manual():
    table, *_ = MANUAL.read_text().split("\n## ")
    rows = re.findall(r"^\| `(.+?)` \|", table, re.MULTILINE)

    assert sorted(rows) == sorted(DIFFERENCES)


@pytest.mark.parametrize("name", DIFFERENCES)
def test_each_exception_is_a_real_difference(tmp_path, members, name):
    *preparation, last = DIFFERENCES[name].example
    with Twins(tmp_path / "plain.db", members.outside) as twins:
        for call in preparation:
            assert twins.call(0, call) == []
        mismatches = twins.call(0, last)

    if name == "sqlite-version" and not mismatches:
        pytest.skip("Python has the leader's version of SQLite")
    assert any(map(DIFFERENCES[name].explains, mismatches)), mismatches[:1]
