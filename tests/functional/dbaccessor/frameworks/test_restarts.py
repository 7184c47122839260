"""Django and SQLAlchemy write on three machines, while members are stopped and killed."""

import contextlib
import json
import os
import subprocess
import sys
import time

import pytest

import dbaccessor
from clusters.served_members import LIBRARY, Served
from programs import orm_writer
from samples import releases

FRAMEWORKS = ("django", "sqlalchemy", "sqlalchemy")


class Shop:
    """Three members, and the log of their writers."""

    def __init__(self, served, writers):
        self.served = served
        self.writers = writers
        self.log = served.root / "outcomes"
        self.log.touch()

    def outcomes(self):
        return [json.loads(line) for line in self.log.read_text().split("\n")[:-1]]

    def wait_for_every_writer(self):
        seen = len(self.outcomes())
        deadline = time.monotonic() + 90
        while len({each["thread"] for each in self.outcomes()[seen:] if "id" in each}) < self.writers:
            assert time.monotonic() < deadline, self.outcomes()[-self.writers :]
            time.sleep(0.2)

    def errors_of_restart(self, end, *, of_leader=True):
        """Stop one member with `end`, start it again, and return the errors that the writers got meanwhile."""
        seen = len(self.outcomes())
        n = (self.served.leader() + (not of_leader)) % 3
        end(n)
        self.served.start(n)
        self.served.leader()
        self.wait_for_every_writer()
        return [each["error"] for each in self.outcomes()[seen:] if "error" in each]


@contextlib.contextmanager
def open_shop(root, library=LIBRARY, threads=2):
    """Run the writers. Afterwards, check that the table has exactly the acknowledged rows."""
    with Served(root) as served, contextlib.ExitStack() as stack:
        stack.callback(dbaccessor.close_all)
        db = dbaccessor.connect(**served.outside, autocommit=True)
        db.execute(orm_writer.SCHEMA)
        shop = Shop(served, threads * len(FRAMEWORKS))
        with contextlib.ExitStack() as writers:
            for n, framework in enumerate(FRAMEWORKS):
                line = [sys.executable, orm_writer.__file__, framework, root / str(n), shop.log, str(threads)]
                environment = {**os.environ, "PYTHONPATH": str(library)}
                writers.enter_context(subprocess.Popen(line, stdin=subprocess.PIPE, env=environment))
            shop.wait_for_every_writer()
            yield shop
        acknowledged = sorted((each["id"], each["token"], each["id"]) for each in shop.outcomes() if "id" in each)
        assert [tuple(row) for row in db.execute("SELECT * FROM sale ORDER BY id")] == acknowledged
        print(f"{len(acknowledged)} acknowledged rows are stored once each")


def check_planned_stops(shop, count):
    errors = [error for _ in range(count) for error in shop.errors_of_restart(shop.served.stop)]
    print(f"{count} stops of the leader failed {len(errors)} requests")
    assert errors == []


def check_kills(shop, count):
    rounds = [shop.errors_of_restart(shop.served.kill) for _ in range(count)]
    print(f"{count} kills of the leader failed {[len(errors) for errors in rounds]} requests")
    for errors in filter(None, rounds):
        assert len(errors) == 1, errors
        assert errors[0].startswith("OperationalError")
        assert "retry the transaction: its connection was lost" in errors[0]


def test_planned_stop_fails_no_request_and_a_kill_at_most_one(tmp_path):
    with open_shop(tmp_path) as shop:
        check_planned_stops(shop, 1)
        check_kills(shop, 1)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_30_planned_stops_fail_no_request(tmp_path):
    with open_shop(tmp_path) as shop:
        check_planned_stops(shop, 30)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_each_of_30_kills_fails_at_most_one_transaction(tmp_path):
    with open_shop(tmp_path) as shop:
        check_kills(shop, 30)


@pytest.mark.long
def test_planned_stop_of_a_follower_fails_no_request(tmp_path):
    with open_shop(tmp_path) as shop:
        for _ in range(3):
            assert shop.errors_of_restart(shop.served.stop, of_leader=False) == []


@pytest.mark.long
@pytest.mark.parametrize("released", releases.SUPPORTED, indirect=True)
def test_planned_stop_fails_no_request_of_a_released_client(tmp_path, released):
    with open_shop(tmp_path, released, threads=1) as shop:
        check_planned_stops(shop, 5)
