"""A pytest plugin that runs another project's tests on `dbaccessor.sqlite3`.

The tests choose their files at random, and most use ":memory:". So this sends every database to the cluster, which
`redirect` never does. MEMBER has the member's arguments as JSON, and SUITE names a section of exclusions.toml.
"""

import collections
import fnmatch
import itertools
import json
import os
import sqlite3
import sys
import time
import tomllib
from pathlib import Path

import hypothesis
import pytest
from databases import Databases, standard_connect

MEMBER = json.loads(os.environ["MEMBER"])
EXCLUDED = tomllib.loads(Path(__file__).with_name("exclusions.toml").read_text())[os.environ["SUITE"]]

databases = Databases(MEMBER)


def connect(database, *arguments, **keywords):
    is_ours = sys._getframe(1).f_globals["__name__"].startswith("dbaccessor.")
    return (standard_connect if is_ours else databases.connect)(database, *arguments, **keywords)


class SleepClock:
    """A replacement for the `time` module whose clock only advances during `sleep`."""

    def __init__(self):
        self._now = time.time()

    def time(self):
        return self._now

    def sleep(self, seconds):
        self._now += seconds


@pytest.fixture(autouse=True)
def eviction_clock(request):
    """Stop the clock for the diskcache test that would otherwise fail if 50 commits took more than a second."""
    if request.node.name == "test_custom_eviction_policy":
        monkeypatch, clock = request.getfixturevalue("monkeypatch"), SleepClock()
        monkeypatch.setattr("diskcache.core.time", clock)
        monkeypatch.setattr(request.module, "time", clock)


def pytest_runtest_logfinish():
    databases.free_closed()


def pytest_collection_modifyitems(items):
    """Mark excluded tests as expected failures, so that the list never outlives its reasons."""
    for item, (row, patterns) in itertools.product(items, EXCLUDED.items()):
        name = item.nodeid.partition("[")[0]
        if any(fnmatch.fnmatchcase(name, f"*[/:]{pattern}") for pattern in patterns.split()):
            is_random = hypothesis.is_hypothesis_test(item.obj)
            item.add_marker(pytest.mark.xfail(reason=row, strict=not is_random))


def pytest_terminal_summary(terminalreporter):
    rows = collections.Counter(report.wasxfail for report in terminalreporter.stats.get("xfailed", ()))
    terminalreporter.write_line(f"excluded: {dict(rows.most_common())}")


hypothesis.settings.register_profile("cluster", deadline=None, derandomize=True, max_examples=20)
hypothesis.settings.load_profile("cluster")
sqlite3.connect = sqlite3.dbapi2.connect = connect
