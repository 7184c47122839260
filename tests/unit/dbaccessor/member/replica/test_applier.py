"""The applier discards its replica with a reason, and never uses resources that the node needs."""

from __future__ import annotations

import contextlib
import os
import resource
import shutil
import socket
import sqlite3
import struct
import time
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest

from dbaccessor.client.local_reads import shared_state
from dbaccessor.dqlite.raft import file_format
from dbaccessor.epoch import Epoch
from dbaccessor.member.replica import applier, waiting_requests
from dbaccessor.member.replica.applier import Applier
from dbaccessor.network.raft_terms import Listener, Terms
from dbaccessor.state import store, unix_sockets
from dbaccessor.state.identity import Identity
from samples import raft_logs, raft_messages


def until(fact: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while not fact():
        assert time.monotonic() < deadline
        time.sleep(0.005)


def creation(database: str, *, kind=1, version=1, command=2, is_commit=1, more=b"") -> bytes:
    """A batch whose entry writes a database with one table."""
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        pages = db.execute("CREATE TABLE t (x)").connection.serialize()
    data = struct.pack("<BB6x8s12xB3xIH2xQQ", version, command, database.encode(), is_commit, 2, len(pages) // 2, 1, 2)
    data += pages[:18] + b"\2\2" + pages[20:] + more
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


class Program:
    """A program's connection to the applier."""

    def __init__(self, state_dir: Path) -> None:
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        unix_sockets.connect(self.socket, state_dir / shared_state.FOLDER, shared_state.SOCKET, 30)
        self.socket.settimeout(30)
        _, (descriptor,), _, _ = socket.recv_fds(self.socket, shared_state.MAX_MESSAGE_BYTES, maxfds=1)
        self.shared = shared_state.SharedState(descriptor)
        os.close(descriptor)

    def close(self) -> None:
        self.socket.close()

    def ask_for(self, index: int) -> None:
        self.socket.send(shared_state.ADVANCE.pack(shared_state.ADVANCE_MARK, 1, index))

    def position_at_answer(self) -> int:
        assert self.socket.recv(1) == shared_state.YES
        return self.shared.position


@pytest.fixture
def connect(running: Applier, tmp_path: Path):
    with contextlib.ExitStack() as programs:
        yield lambda: programs.enter_context(contextlib.closing(Program(tmp_path)))


def store_entry(running: Applier, state_dir: Path) -> None:
    with (state_dir / store.DATA / "open-1").open("ab") as log:
        log.write(creation("shop"))


def receive_entry(running: Applier, state_dir: Path) -> None:
    data = creation("shop")[32:]
    header = raft_messages.words(1, 2, 1, 2, 1) + file_format.ENTRY.pack(1, 1, len(data))
    Listener(running.terms, 2)(memoryview(raft_messages.opening(2) + raft_messages.message(1, header, data)))


@pytest.mark.parametrize("arrive", [store_entry, receive_entry])
def test_a_request_waits_for_its_entry_while_others_are_answered(running, connect, tmp_path, monkeypatch, arrive):
    monkeypatch.setattr(waiting_requests, "MAX_WAIT_SECONDS", 60)
    early = connect()
    other = connect()
    early.ask_for(3)
    for _ in range(3):
        other.ask_for(2)
        assert other.position_at_answer() == 2

    arrive(running, tmp_path)

    assert early.position_at_answer() == 3
    assert len(list((tmp_path / shared_state.FOLDER).glob("*/shop.sqlite"))) == 1


def test_after_a_timeout_no_request_waits_until_the_entry_arrives(running, connect, tmp_path, monkeypatch):
    program = connect()
    program.ask_for(3)
    assert program.position_at_answer() == 2
    monkeypatch.setattr(waiting_requests, "MAX_WAIT_SECONDS", 60)

    program.ask_for(4)
    assert program.position_at_answer() == 2

    store_entry(running, tmp_path)
    program.ask_for(3)
    assert program.position_at_answer() == 3
    program.ask_for(4)
    program.socket.settimeout(0.05)
    with pytest.raises(TimeoutError):
        program.position_at_answer()


def test_write_beyond_the_spare_space_is_refused_between_two_ticks(running, connect, tmp_path, monkeypatch):
    looks = []
    monkeypatch.setattr(applier, "_TICK_SECONDS", 60)
    usage = shutil.disk_usage(tmp_path)._replace(free=applier.MIN_FREE_BYTES + 100)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: looks.append(path) or usage)
    program = connect()
    program.ask_for(2)
    assert program.position_at_answer() == 2
    assert looks

    store_entry(running, tmp_path)
    program.ask_for(3)

    assert program.socket.recv(1) == b""
    assert program.shared.position == 0


def test_full_disk_discards_the_replica_until_there_is_space(running: Applier, tmp_path: Path):
    with pytest.MonkeyPatch.context() as full:
        full.setattr(applier, "MIN_FREE_BYTES", 1 << 60)
        until(lambda: "MiB free" in running.reason and not (tmp_path / shared_state.FOLDER).exists())

    until(lambda: not running.reason)


def test_too_many_databases_discard_the_replica_before_descriptors_run_out(running, tmp_path: Path, monkeypatch):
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

    until(lambda: "log has an unknown format" in running.reason and not (tmp_path / shared_state.FOLDER).exists())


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


def test_an_unknown_request_is_answered_and_changes_nothing(connect):
    program = connect()

    program.socket.send(shared_state.ADVANCE_MARK)

    assert program.position_at_answer() == 2


def test_an_unexpected_error_is_logged_with_its_traceback_and_the_replica_returns(running: Applier, caplog):
    with pytest.MonkeyPatch.context() as broken:
        broken.setattr(applier.Replica, "advance", Mock(side_effect=KeyError("a bug")))
        until(lambda: "a bug" in running.reason)
    until(lambda: not running.reason)

    assert caplog.text.count("Traceback") == 1


def test_a_replica_whose_wal_has_grown_too_long_is_built_again(running: Applier, connect, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(applier, "MAX_WAL_BYTES", 0)
    program = connect()
    (folder,) = (path for path in (tmp_path / shared_state.FOLDER).iterdir() if path.is_dir())
    for index in range(3, 6):
        assert program.shared.position == index - 1
        store_entry(running, tmp_path)
        running.terms.indexes.committed = 1, index
        until(lambda index=index: program.shared.position != index - 1)

    assert program.socket.recv(1) == b""
    until(lambda: not folder.exists() and not running.reason)
    assert connect().shared.position == 5
