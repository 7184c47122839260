"""The applier gives its replica up with a reason, and never takes the node's room."""

from __future__ import annotations

import contextlib
import resource
import sqlite3
import struct
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from dbaccessor.client.local_reads import shared_state
from dbaccessor.dqlite.raft import file_format
from dbaccessor.epoch import Epoch
from dbaccessor.member.replica import applier
from dbaccessor.member.replica.applier import Applier
from dbaccessor.network.raft_terms import Terms
from dbaccessor.state import store
from dbaccessor.state.identity import Identity
from samples import raft_logs


def until(fact: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.005)


def creation(database: str, *, kind=1, version=1, command=2, is_commit=1, more=b"") -> bytes:
    """A batch whose entry writes the first page of a database."""
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        page = db.execute("PRAGMA user_version = 1").connection.serialize()
    data = struct.pack("<BB6x8s12xB3xIH2xQ", version, command, database.encode(), is_commit, 1, len(page), 1)
    data += page[:18] + b"\2\2" + page[20:] + more
    head = struct.pack("<QQB3xI", 1, 1, kind, len(data))
    return struct.pack("<II", file_format.checksum([head]), file_format.checksum([data])) + head + data


@pytest.fixture
def running(tmp_path: Path, monkeypatch):
    monkeypatch.setattr(applier, "_MIN_PAUSE_SECONDS", 0.01)
    monkeypatch.setattr(applier, "_TICK_SECONDS", 0.01)
    (tmp_path / store.DATA).mkdir()
    (tmp_path / store.DATA / "open-1").write_bytes(raft_logs.FORMAT + raft_logs.change("a", "b", "c", "spare"))
    terms = Terms(1)
    terms.begin(1)
    terms.indexes.committed = 1, 2
    with contextlib.ExitStack() as ending:
        identity = Identity(cluster_uuid="u", controller_id="0", dqlite_id=1, epoch=Epoch(1, "a"))
        running = Applier(tmp_path, identity, terms)
        ending.callback(running.stop, 30)
        until(lambda: not running.reason)
        yield running


def test_a_full_disk_loses_the_replica_until_there_is_room(running: Applier, tmp_path: Path):
    with pytest.MonkeyPatch.context() as full:
        full.setattr(applier, "MIN_FREE_BYTES", 1 << 60)
        until(lambda: "MiB free" in running.reason and not (tmp_path / shared_state.FOLDER).exists())

    until(lambda: not running.reason)


def test_too_many_databases_lose_the_replica_before_the_node_lacks_descriptors(running, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", lambda _: (100, 100))
    with (tmp_path / store.DATA / "open-1").open("ab") as log:
        for n in range(5):
            log.write(creation(f"db{n}"))
    running.terms.indexes.committed = 1, 7

    until(lambda: "limit of 100 open files" in running.reason and not (tmp_path / shared_state.FOLDER).exists())


@pytest.mark.parametrize("novelty", [{"kind": 4}, {"version": 2}, {"command": 5}, {"is_commit": 0}, {"more": bytes(8)}])
def test_an_entry_of_a_later_libdqlite_ends_the_replica(running: Applier, tmp_path: Path, novelty):
    with (tmp_path / store.DATA / "open-1").open("ab") as log:
        log.write(creation("known") + creation("later", **novelty))
    running.terms.indexes.committed = 1, 4

    until(lambda: "entry 4 has an unknown format" in running.reason and not (tmp_path / shared_state.FOLDER).exists())


def test_a_segment_of_a_later_libdqlite_ends_the_replica(running: Applier, tmp_path: Path):
    (tmp_path / store.DATA / f"{3:016}-{3:016}").write_bytes(struct.pack("<Q", 2) + creation("later"))
    (tmp_path / store.DATA / "open-1").rename(tmp_path / store.DATA / f"{1:016}-{2:016}")
    running.terms.indexes.committed = 1, 3

    until(lambda: "0003 has an unknown format" in running.reason)


def test_the_replica_ends_with_its_node(running: Applier, tmp_path: Path):
    running.terms.end()

    until(lambda: "the node has stopped" in running.reason and not (tmp_path / shared_state.FOLDER).exists())


def test_a_damaged_snapshot_is_named(running: Applier, tmp_path: Path):
    raft_logs.snapshot(tmp_path / store.DATA, 1, 9)
    raft_logs.flip(tmp_path / store.DATA / "snapshot-1-9-77.meta", 20)
    running.terms.indexes.committed = 1, 9

    until(lambda: "snapshot-1-9-77.meta is damaged" in running.reason)
