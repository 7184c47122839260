"""Completing or undoing a change that a kill interrupted, on real files. libdqlite's own recovery is faked."""

from __future__ import annotations

import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from dbaccessor.backup.recover import comparison
from dbaccessor.dqlite import node, node_dir
from dbaccessor.dqlite.raft import disk_log, file_format, new_log
from dbaccessor.state import disk_changes
from dbaccessor.state.identity import Epoch, Identity, Journal, Known, Members
from dbaccessor.state.store import Store

OLD, NEW = Epoch(1, "aa"), Epoch(2, "bb")
ME = Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=OLD, state="member")


@pytest.fixture
def recovered(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    names: list[str] = []
    monkeypatch.setattr(node, "recover", lambda _directory, _id, name: names.append(name))
    return names


@pytest.fixture
def store(tmp_path: Path) -> Store:
    made = Store(tmp_path)
    made.make_data_dir(100)
    return made


def journal(operation: str) -> Journal:
    return Journal(operation=operation, dqlite_id=100, epoch=NEW, dropping=("controller-1-101", "controller-2-102"))


def test_finish_without_a_journal_does_nothing(store, recovered):
    assert disk_changes.finish(store) is None


def test_a_reconfiguration_before_its_new_epoch_is_undone(store, recovered):
    store.save_identity(ME)
    store.save_journal(journal("reconfigure"))

    assert "undone" in (disk_changes.finish(store) or "")
    assert (store.identity(), store.journal(), recovered) == (ME, None, [])


def test_reconfiguration_after_its_new_epoch_is_completed_with_dropped_members(store, recovered):
    """One dropped member had joined a moment before, and was not in members.json yet."""
    store.save_identity(msgspec.structs.replace(ME, epoch=NEW))
    store.save_members(
        Members(
            known=(Known("0", ME.name), Known("2", "controller-2-102", "10.0.0.2")),
            addresses={"1": "10.0.0.1", "2": "10.0.0.2"},
        )
    )
    store.save_journal(journal("reconfigure"))

    assert "completed" in (disk_changes.finish(store) or "")

    assert recovered == [ME.name]
    assert {(k.name, k.address) for k in store.members().known if k.dropped} == {
        ("controller-1-101", "10.0.0.1"),
        ("controller-2-102", "10.0.0.2"),
    }
    assert store.journal() is None


def test_unfinished_bootstrap_is_deleted_unless_it_has_an_identity(store, recovered):
    (store.data_dir / "segment").write_text("precious")
    store.save_identity(ME)
    store.save_journal(journal("bootstrap"))
    disk_changes.finish(store)
    assert (store.data_dir / "segment").exists()

    (store.state_dir / "identity.json").unlink()
    store.save_journal(journal("bootstrap"))
    assert "undone" in (disk_changes.finish(store) or "")
    assert not store.data_dir.exists()


def test_failed_bootstrap_is_undone_immediately(tmp_path, monkeypatch):
    store = Store(tmp_path)

    def fail(*_: object) -> None:
        raise OSError("no space left on device")

    monkeypatch.setattr(new_log, "write", fail)
    with pytest.raises(OSError, match="no space"):
        disk_changes.bootstrap(store, cluster_uuid="u", controller_id="0")

    assert (store.identity(), store.journal(), store.data_dir.exists()) == (None, None, False)


def unsynced(save: Callable[[Any], None]) -> Callable[[Any], None]:
    """Write the file, and then fail as if its directory could not be synced."""

    def write_then_fail(value: object) -> None:
        save(value)
        raise OSError("the folder cannot be synced")

    return write_then_fail


@pytest.mark.parametrize("begin", ["bootstrap", "recover"])
def test_failed_journal_sync_leaves_no_journal_and_no_change(store, monkeypatch, begin):
    if begin == "bootstrap":
        store.delete_unfinished_data()
    else:
        store.save_identity(ME)
    before = (store.identity(), store.data_dir.exists())
    monkeypatch.setattr(store, "save_journal", unsynced(store.save_journal))

    with pytest.raises(OSError, match="cannot be synced"):
        if begin == "bootstrap":
            disk_changes.bootstrap(store, cluster_uuid="u", controller_id="0")
        else:
            recover(store)

    assert (store.identity(), store.data_dir.exists()) == before
    assert store.journal() is None


@pytest.fixture
def survivor(store: Store, monkeypatch: pytest.MonkeyPatch) -> Store:
    monkeypatch.setattr(node, "last_entry", lambda *_: disk_log.LastEntry(term=1, index=7))
    store.save_identity(ME)
    return store


def full(*_: object) -> None:
    raise OSError("no space left on device")


@pytest.mark.parametrize("meets_the_end", ["save_journal", "save_identity"])
def test_become_single_member_on_a_full_disk_changes_nothing(survivor, recovered, monkeypatch, meets_the_end):
    with monkeypatch.context() as small:
        small.setattr(survivor, meets_the_end, full)
        with pytest.raises(OSError, match="no space"):
            disk_changes.become_single_member(survivor, ME, ("controller-1-101",))

    assert (survivor.identity(), survivor.journal(), recovered) == (ME, None, [])

    disk_changes.become_single_member(survivor, ME, ("controller-1-101",))
    assert (survivor.identity().epoch.number, survivor.journal(), recovered) == (2, None, [ME.name])


def test_become_single_member_exceeds_db_epoch_of_the_configuration(survivor, recovered):
    """Two epochs with the same number are two clusters, and neither supersedes the other."""
    (survivor.state_dir / "controller.conf").write_text('controller-id: "0"\ngeneration: 3\ndb-epoch: 5\n')

    disk_changes.become_single_member(survivor, ME, ("controller-1-101",))

    assert (survivor.identity().epoch.number, survivor.journal(), recovered) == (6, None, [ME.name])


def test_become_single_member_exceeds_the_epoch_of_put_aside_data(survivor, recovered):
    survivor.save_identity(msgspec.structs.replace(ME, epoch=Epoch(7, "gg")))
    survivor.put_aside("it was replaced")
    survivor.make_data_dir(100)
    survivor.save_identity(ME)

    disk_changes.become_single_member(survivor, ME, ())

    assert (survivor.identity().epoch.number, recovered) == (8, [ME.name])


def test_become_single_member_is_undone_if_the_journal_sync_fails(survivor, recovered, monkeypatch):
    monkeypatch.setattr(survivor, "save_journal", unsynced(survivor.save_journal))
    with pytest.raises(OSError, match="cannot be synced"):
        disk_changes.become_single_member(survivor, ME, ())

    assert (survivor.identity(), survivor.journal(), recovered) == (ME, None, [])


def test_become_single_member_keeps_the_journal_if_the_identity_sync_fails(survivor, recovered, monkeypatch):
    monkeypatch.setattr(survivor, "save_identity", unsynced(survivor.save_identity))
    with pytest.raises(OSError, match="cannot be synced"):
        disk_changes.become_single_member(survivor, ME, ())

    assert (survivor.identity().epoch, recovered) == (survivor.journal().epoch, [])


# Another data directory in place of this one


def write(directory: Path, entries: int, fill: bytes = b"x") -> None:
    """Write an open segment with this many entries, as a running node does."""
    data = fill * 8
    head = struct.pack("<QQB3xI", 1, 1, file_format.CHANGE, len(data))
    batch = struct.pack("<II", file_format.checksum([head]), file_format.checksum([data])) + head + data
    (directory / "open-1").write_bytes(struct.pack("<Q", 1) + batch * entries)
    (directory / "metadata1").write_bytes(file_format.METADATA.pack(file_format.FORMAT, 1, 1, 0))


def recover(store: Store) -> Identity:
    identity = msgspec.structs.replace(ME, dqlite_id=200, epoch=NEW)
    return disk_changes.replace_data(store, "recover", identity, lambda staging: write(staging, 1) or ())


def test_failed_recovery_leaves_the_data_directory_unchanged(store, monkeypatch):
    write(store.data_dir, 2)
    store.save_identity(ME)
    before = set(store.data_dir.iterdir())

    def fail(_: Identity) -> None:
        raise OSError("no space left on device")

    with monkeypatch.context() as full:
        full.setattr(store, "save_identity", fail)
        with pytest.raises(OSError, match="no space"):
            recover(store)

    assert (store.identity(), store.journal(), store.staging_dir.exists()) == (ME, None, False)
    assert set(store.data_dir.iterdir()) == before
    write(store.data_dir, 3)
    found = comparison.inspect(store.state_dir)
    assert (found.log.damage, found.log.index) == ("", 3)


def test_stale_checksums_of_an_earlier_version_are_ignored(store):
    write(store.data_dir, 2)
    store.save_identity(ME)
    (store.data_dir / "SHA256SUMS").write_bytes(node_dir.render_sums(node_dir.sums(store.data_dir)))
    write(store.data_dir, 3)

    assert comparison.inspect(store.state_dir).log.damage == ""
    aside = store.put_aside("of another time")
    assert aside is not None
    assert comparison.inspect(aside).log.damage == ""


def test_checksums_detect_changes_to_data_put_aside_by_recovery(store):
    write(store.data_dir, 2)
    store.save_identity(ME)

    assert recover(store) == store.identity()

    (aside,) = (store.state_dir / "aside").iterdir()
    assert comparison.inspect(aside).log.damage == ""
    write(aside, 2, b"y")
    assert comparison.inspect(aside).log.damage == "open-1 has changed since it was put aside"


def test_an_operation_of_a_newer_version_is_refused_and_kept(store):
    store.save_journal(journal("transmogrify"))

    with pytest.raises(RuntimeError, match="refresh this unit"):
        disk_changes.finish(store)
    assert store.journal() is not None
