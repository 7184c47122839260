"""A real controllerd that is told to stop during a scheduled run."""

import signal

import pytest

from message_facts import has_facts

PROGRAM = """
    @job(cron="@yearly", schema="CREATE TABLE step (what)")
    def export(run):
        run.db.execute("INSERT INTO step VALUES ('begun')")
        while not run.db.execute("SELECT 1 FROM step WHERE what = 'go on'").fetchall():
            time.sleep(0.1)
        time.sleep(6)  # Longer than the lease.
        run.db.execute("INSERT INTO step VALUES ('done')")
"""

pytestmark = pytest.mark.long


@pytest.fixture
def stopping(cluster):
    cluster.ready(1).install("nightly", "1", PROGRAM)
    cluster.ask("run-job", "export")
    cluster.wait(lambda: cluster.rows("job-export", "SELECT * FROM step"), "the run begins", 30)
    cluster.signal(0, signal.SIGTERM)
    cluster.wait(lambda: cluster.request(0, "GET", "/drain")[1]["reason"], "the stop waits")
    return cluster


def test_run_finishes_before_controllerd_stops(stopping):
    assert has_facts(stopping.hactl("status").stdout, "shutdown", "waiting", "job export")

    stopping.ask("sql", "--namespace", "job-export", "--write", "--yes", "INSERT INTO step VALUES ('go on')")
    stopping.wait(lambda: not stopping.alive(0), "controllerd exits", 40)
    stopping.start(0)
    stopping.wait(lambda: stopping.serving(0), "it is back")

    assert not stopping.until("export", "last-success")["last-failure"]
    assert ["done"] in stopping.rows("job-export", "SELECT * FROM step")


def test_second_signal_interrupts_the_run(stopping):
    assert stopping.terminate(0) == 0
    stopping.start(0)
    stopping.wait(lambda: stopping.serving(0), "it is back")

    assert stopping.until("export", "last-failure")["last-error"] == "it was told to stop"
