"""`hactl sql` against running controllers: reads, writes only when they are allowed, and interrupted queries."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pty
import select
import signal
import subprocess
import sys
import time

from clusters.loopback import LIB, Cluster
from clusters.offline import database, hactl, insert, json_output, rows
from controller.unit import unix_http
from dbaccessor import errors

ENDLESS = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT count(*) FROM c"


def under_way(cluster: Cluster) -> int:
    """Return how many requests to database t the controller has in progress."""
    code, text = unix_http.request(cluster.state_dir(0) / unix_http.CONTROL, "GET", "/metrics", b"", 10)
    assert code == 200
    lines = [x for x in text.decode().splitlines() if x.startswith('juju_db_requests_total{namespace="t"}')]
    return int(float(lines[0].split()[1])) if lines else 0


class Terminal:
    """A context manager that runs a hactl shell in its own terminal."""

    def __init__(self, *arguments: object) -> None:
        self._keyboard, screen = pty.openpty()
        self.process = subprocess.Popen(
            # Whoever runs the tests in the background ignores the signal, and so would all that is started here.
            ["env", "--default-signal=INT", sys.executable, "-m", "controller.cli", *map(str, arguments)],
            stdin=screen,
            stdout=screen,
            stderr=screen,
            env={**os.environ, "PYTHONPATH": str(LIB), "TERM": "dumb"},
            start_new_session=True,
        )
        os.close(screen)
        self._screen = ""

    def __enter__(self) -> Terminal:
        return self

    def __exit__(self, *_: object) -> None:
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        os.close(self._keyboard)

    def type(self, text: str) -> None:
        os.write(self._keyboard, text.encode())

    def read_until(self, words: str, seconds: float = 20) -> str:
        """Return the output since the last call, up to this text."""
        deadline = time.monotonic() + seconds
        while words not in self._screen:
            left = deadline - time.monotonic()
            assert left > 0 and select.select([self._keyboard], [], [], left)[0], self._screen
            self._screen += os.read(self._keyboard, 4096).decode()
        seen, _, self._screen = self._screen.partition(words)
        return seen + words


def test_sql_shell_reads_and_writes_only_when_allowed(cluster):
    cluster.form(1)
    insert(cluster, [0], range(5))

    def ask(*words: str, **more):
        return hactl("--state-dir", cluster.state_dir(0), "sql", *words, **more)

    assert json_output(ask("--format", "json", ".namespaces"))["rows"][0] == ["controller"]
    assert "controller_node" in ask(".tables").stdout
    assert "CREATE TABLE controller_node" in ask(".ddl controller_node").stdout
    assert "online, leader, local" in ask(".cluster").stdout
    assert "schema_patch" not in ask(".tables").stdout
    assert ask(".schema missing").returncode == 2
    unknown = ask("--namespace", "tt", "SELECT 1")
    assert (unknown.returncode, "there is no database tt" in unknown.stderr) == (1, True)
    here = ("--namespace", "t", "--unlisted")

    found = ask(*here, "--limit", "2", "SELECT n FROM t ORDER BY n DESC")
    assert found.stdout.split() == ["n", "4", "3"]
    assert "only the first 2 rows" in found.stderr
    assert json_output(ask(*here, "--format", "json", "SELECT x'00' AS b, 9e999 AS r, NULL"))["rows"] == [
        [{"blob": "00"}, {"real": "inf"}, None]
    ]
    refused = ask(*here, "DELETE FROM t")
    assert (refused.returncode, "--write" in refused.stderr) == (1, True)
    unsure = ask(*here, "--write", "DELETE FROM t WHERE n < 2")
    assert (unsure.returncode, "would change 2 rows" in unsure.stderr, rows(cluster, [0])) == (1, True, [0, 1, 2, 3, 4])
    assert ask(*here, "--write", "--yes", "DELETE FROM t WHERE n < 2").stdout == "done: 2 rows changed\n"
    assert rows(cluster, [0]) == [2, 3, 4]
    drop = ask(*here, "--write", "DROP TABLE t")
    assert (drop.returncode, "would change the schema and delete 3 rows" in drop.stderr) == (1, True)
    assert rows(cluster, [0]) == [2, 3, 4]
    assert ask(*here, "--write", "--yes", "CREATE TABLE u (n INTEGER)").stdout == "done: schema changed\n"
    wrong = ask("SELECT nonsense FROM controller_node")
    assert (wrong.returncode, "no such column" in wrong.stderr) == (1, True)


def test_sql_without_a_limit_writes_every_row_or_fails(cluster):
    cluster.form(1)
    numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {}) SELECT i FROM n"

    def export(count, kind):
        return hactl("--state-dir", cluster.state_dir(0), "sql", "--format", kind, numbers.format(count))

    for kind in ("csv", "text"):
        assert export(1500, kind).stdout.split()[1:] == [str(i) for i in range(1, 1501)]
    too_long = export(100_001, "csv")
    assert (too_long.returncode, too_long.stdout) == (1, "")
    assert "more than 100,000 rows" in too_long.stderr


def test_sql_with_short_timeout_and_no_quorum_exits_4(cluster):
    cluster.form(2)
    cluster.kill(1)

    for words in ((".namespaces",), ("SELECT 1",), ("--write", "DELETE FROM controller_dropped")):
        began = time.monotonic()
        done = hactl("--state-dir", cluster.state_dir(0), "sql", "--timeout", "0.5", *words)

        assert done.returncode == 4, done
        assert "not done: " in done.stderr
        assert time.monotonic() - began < 5


def test_long_query_times_out_and_the_node_survives(cluster):
    cluster.form(1)
    insert(cluster, [0], [1])
    long = "WITH RECURSIVE c(n) AS (VALUES (1) UNION ALL SELECT n + 1 FROM c LIMIT 3000000) SELECT count(*) FROM c"

    late = hactl("--state-dir", cluster.state_dir(0), "sql", "--timeout", "0.1", long)

    assert late.returncode != 0
    insert(cluster, [0], [2])
    assert rows(cluster, [0]) == [1, 2]
    assert cluster.terminate(0) == 0


def test_control_c_interrupts_the_query_on_the_node(cluster):
    cluster.form(1)
    insert(cluster, [0], [1])
    here = ("--namespace", "t", "--unlisted", "--timeout", "600")

    with Terminal("--state-dir", cluster.state_dir(0), "sql", *here) as shell:
        shell.read_until("t> ")
        shell.type(f"{ENDLESS};\n")
        shell.read_until("count(*) FROM c;")
        cluster.wait(lambda: under_way(cluster) == 1, "the query to run")
        shell.process.send_signal(signal.SIGINT)

        assert "the statement was cancelled" in shell.read_until("t> ")
        cluster.wait(lambda: under_way(cluster) == 0, "the query to be given up")
        shell.type("SELECT 40 + 2 AS answer;\n")
        assert "42" in shell.read_until("t> ").split()
        shell.type("\x04")
        assert shell.process.wait(20) == 0
    assert cluster.terminate(0) == 0, "a node stops in order only when no query runs"


def test_node_interrupts_queries_abandoned_by_a_remote_client(cluster):
    cluster.form(1)
    insert(cluster, [0], [1])

    async def give_up() -> None:
        with contextlib.closing(database(cluster, [0])) as where:
            await asyncio.gather(*(where.read("SELECT 1") for _ in range(2)))  # The connections are open from now on.
            outcomes = await asyncio.gather(
                where.read(ENDLESS, deadline_seconds=0.5),
                where.run(lambda tx: tx.query(ENDLESS), read_only=True, deadline_seconds=0.5),
                return_exceptions=True,
            )
            assert [type(outcome) for outcome in outcomes] == [errors.NotReady] * 2

    asyncio.run(give_up())

    assert rows(cluster, [0]) == [1]
    assert cluster.terminate(0) == 0, "a node stops in order only when no query runs"
