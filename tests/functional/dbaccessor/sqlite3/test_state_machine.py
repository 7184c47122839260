"""Drives sqlite3 and the stand-in with the same random calls on two connections. Only the manual's table may differ.

HA_CONTROLLER_SQLITE3_SECONDS sets how long the `long` form runs. Its seeds are fresh, so its sqlite3 has the engine's
SQLite. `autocommit` is compared from Python 3.12 on.
"""

import collections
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

from models import sqlite3_calls as calls
from models.sqlite3_differences import DIFFERENCES
from models.sqlite3_twins import Twins
from plugins import library_version
from system import engine_sqlite3

pytestmark = [library_version.returning, pytest.mark.filterwarnings("ignore:binding .* is a named parameter")]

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
        """After a known difference that has lasting effects, go on with new databases."""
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


@pytest.fixture
def explore(tmp_path, empty):
    counts = collections.Counter()

    def run(seed, examples, reference):
        settings = hypothesis.settings(
            max_examples=examples,
            stateful_step_count=25,
            deadline=None,
            database=None,
            report_multiple_bugs=False,
            suppress_health_check=list(hypothesis.HealthCheck),
            phases=[hypothesis.Phase.generate],  # Shrinking would take minutes, and the last few calls tell enough.
        )
        make = hypothesis.seed(seed)(lambda: Machine(tmp_path / "plain.db", empty, counts, reference))
        stateful.run_state_machine_as_test(make, settings=settings)

    yield run
    print(dict(counts))


def test_seeded_calls_behave_as_in_sqlite3(explore):
    explore(seed=1, examples=15, reference=sqlite3)


@pytest.mark.long
@pytest.mark.timeout(SECONDS + 300)
def test_random_calls_behave_as_in_sqlite3(explore):
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        explore(seed=random.getrandbits(32), examples=50, reference=engine_sqlite3.load())


def test_the_exceptions_are_the_rows_of_the_manual():
    table, *_ = MANUAL.read_text().split("\n## ")
    rows = re.findall(r"^\| `(.+?)` \|", table, re.MULTILINE)

    assert sorted(rows) == sorted(DIFFERENCES)


@pytest.mark.parametrize("name", DIFFERENCES)
def test_each_exception_is_a_real_difference(tmp_path, empty, name):
    *preparation, last = DIFFERENCES[name].example
    with Twins(tmp_path / "plain.db", empty) as twins:
        for call in preparation:
            assert twins.call(0, call) == []
        mismatches = twins.call(0, last)

    if name == "sqlite-version" and not mismatches:
        pytest.skip("Python has the leader's version of SQLite")
    assert any(map(DIFFERENCES[name].explains, mismatches)), mismatches[:1]
