"""The parts of node.py and node_handle.py that need no library."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import cffi
import pytest

from dbaccessor import errors
from dbaccessor.dqlite import native, node
from dbaccessor.dqlite.workarounds import node_handle


def test_new_id_is_positive_and_never_the_bootstrap_id(monkeypatch: pytest.MonkeyPatch):
    drawn = iter([0, 0x2DC171858C3155BE - 1, 2**63 - 2, 5])
    monkeypatch.setattr("dbaccessor.dqlite.node.secrets.randbelow", lambda _: next(drawn))

    assert [node.new_id(), node.new_id()] == [2**63 - 1, 6]


def test_new_ids_differ():
    assert len({node.new_id() for _ in range(100)}) == 100


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The ids for which a failing library was asked to create a node."""
    ffi, ids = cffi.FFI(), list[int]()
    ffi.cdef("typedef struct dqlite_node dqlite_node;")
    words = ffi.new("char[]", b"raft_init(): io: no more requests")

    def create(dqlite_id: int, *_: object) -> int:
        ids.append(dqlite_id)
        return 1

    c = SimpleNamespace(
        dqlite_node_create=create, dqlite_node_errmsg=lambda _: words, dqlite_node_destroy=lambda _: None
    )
    monkeypatch.setattr(native, "load", lambda: SimpleNamespace(ffi=ffi, c=c))
    return ids


def test_failed_node_creation_raises_not_ready(tmp_path: Path, asked):
    with pytest.raises(errors.NotReady, match="no more requests"):
        node.last_entry(tmp_path, 100, "controller-0-100")

    assert asked == [100]


def test_full_disk_raises_not_ready_before_the_library_is_called(tmp_path: Path, asked, monkeypatch):
    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("dbaccessor.dqlite.workarounds.node_handle.os.posix_fallocate", full)
    for _ in range(2):
        with pytest.raises(errors.NotReady, match="No space left"):
            node.last_entry(tmp_path, 100, "controller-0-100")

    assert asked == []
    assert {p.name for p in tmp_path.iterdir()} == {"dqlite-lock"}


def test_a_node_whose_term_cannot_be_read_is_destroyed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    ffi, destroyed = cffi.FFI(), list[object]()
    ffi.cdef("typedef struct dqlite_node dqlite_node;")
    c = SimpleNamespace(
        dqlite_node_create=lambda *_: 0,
        dqlite_node_set_auto_recovery=lambda *_: 0,
        dqlite_node_destroy=destroyed.append,
    )
    monkeypatch.setattr(native, "load", lambda: SimpleNamespace(ffi=ffi, c=c))

    def unreadable(_: Path) -> int:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr("dbaccessor.dqlite.node.disk_log.stored_term", unreadable)
    made = node.Node(100, "controller-0-100", tmp_path, bind_address="@x", connect=lambda _: -1)

    with pytest.raises(OSError, match="Input/output"):
        made.start()

    assert len(destroyed) == 1
    assert not made.running


def test_a_node_is_made_without_auto_recovery(tmp_path: Path):
    """With auto-recovery, the library silently drops a damaged part of the log and votes with the rest."""
    ffi, told = cffi.FFI(), list[bool]()
    ffi.cdef("typedef struct dqlite_node dqlite_node;")

    def set_auto_recovery(_: object, on: bool) -> int:
        told.append(on)
        return 0

    c = SimpleNamespace(dqlite_node_create=lambda *_: 0, dqlite_node_set_auto_recovery=set_auto_recovery)
    node_handle.create(SimpleNamespace(ffi=ffi, c=c), 100, "controller-0-100", tmp_path)

    assert told == [False]
