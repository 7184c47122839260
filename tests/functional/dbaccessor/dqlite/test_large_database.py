"""The engine keeps every page of a database that shrinks, or grows past the pages that SQLite treats specially."""

import asyncio
import contextlib

import pytest

from clusters.dqlite_nodes import Processes
from clusters.wire_link import WireLink
from dbaccessor.dqlite.raft import new_log
from dbaccessor.dqlite.workarounds import size_limits
from samples import awkward_content

DUMP = 15
PAGE_BYTES = 4096
MIB = 1 << 20


def dumped_bytes(link):
    """Dump takes a snapshot of the database, as raft does. Return the size of the response, without reading it."""
    link.send(DUMP, "main")
    return 8 * int.from_bytes(link.stream.recv(4), "little")


def test_snapshot_of_a_database_that_has_shrunk_since_its_checkpoint(tmp_path):
    script = "PRAGMA auto_vacuum = INCREMENTAL; VACUUM; CREATE TABLE t AS SELECT zeroblob(8000000)"
    # Without its guards, the node accepts the pragma that shrinks a database.
    with contextlib.closing(Processes(tmp_path, 1, guarded=False)) as one:
        one.directory(0).mkdir()
        new_log.write(
            one.directory(0), one.ids[0], one.name(0), {"main": awkward_content.write(tmp_path / "db", script)}
        )
        one.start(0)
        asyncio.run(one.wait_for_leader())
        with WireLink(one.ports[0]) as link, WireLink(one.ports[0], None) as dumping:
            link.run("BEGIN; DELETE FROM t; PRAGMA incremental_vacuum; COMMIT")

            assert dumped_bytes(dumping) < 10 * PAGE_BYTES
            assert link.query("PRAGMA integrity_check") == [("ok",)]
        assert one.stop(0) == "stopped"


@pytest.mark.long
def test_database_keeps_its_pages_past_1_gib_and_5_gib(nodes, monkeypatch):
    """This takes 12 GiB of memory."""
    monkeypatch.setattr(size_limits, "MAX_DATABASE_BYTES", 6 << 30)
    monkeypatch.setattr(size_limits, "MIN_STATEMENTS_BYTES", 2 << 30)
    nodes.found(latency_ms=2000)

    def add_rows(link, count):
        for _ in range(count):
            link.run(f"INSERT INTO t VALUES (zeroblob({100 * MIB}))")

    with WireLink(nodes.socket_name(0)) as link:
        link.stream.settimeout(300)
        link.run("CREATE TABLE t (b)")
        add_rows(link, 10)
        with WireLink(nodes.socket_name(0)) as reader, WireLink(nodes.socket_name(0), None) as dumping:
            reader.run("BEGIN; SELECT 1 FROM t LIMIT 0")
            add_rows(link, 1)
            assert dumped_bytes(dumping) > 1 << 30
        add_rows(link, 42)

        assert link.query("PRAGMA page_count")[0][0] * PAGE_BYTES > 5 << 30
        assert link.query("PRAGMA integrity_check") == [("ok",)]
