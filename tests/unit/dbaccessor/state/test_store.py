"""`Store`: its atomic, versioned state files, the marker, and the detection of a copied data directory."""

from __future__ import annotations

import shutil
import stat
import subprocess
import sys

import msgspec
import pytest

from dbaccessor import conf, errors
from dbaccessor.state import disk_changes
from dbaccessor.state.identity import (
    DbState,
    Epoch,
    Identity,
    Journal,
    Known,
    Members,
    controller_of,
    merge_known,
    node_name,
)
from dbaccessor.state.reading import MARKER, NewerFile
from dbaccessor.state.store import Store
from message_facts import with_facts
from samples import raft_logs

IDENTITY = Identity(cluster_uuid="u", controller_id="0", dqlite_id=7, epoch=Epoch(1, "ab"))


@pytest.fixture
def store(tmp_path):
    return Store(tmp_path / "state")


def test_saved_identity_members_and_journal_are_read_back(store):
    store.save_identity(IDENTITY)
    store.save_members(Members(generation=3, known=(Known("1", "controller-1-9", "10.0.0.1", "voter"),)))
    store.save_journal(Journal(operation="bootstrap", dqlite_id=7, epoch=Epoch(1, "ab")))

    assert store.identity() == IDENTITY
    assert store.members().known[0].address == "10.0.0.1"
    assert store.journal() is not None
    store.clear_journal()
    assert store.journal() is None
    assert stat.S_IMODE((store.state_dir / "identity.json").stat().st_mode) == 0o600
    assert stat.S_IMODE(store.state_dir.stat().st_mode) == 0o700


def log_members(store, *names):
    store.save_identity(IDENTITY)
    store.make_data_dir(IDENTITY.dqlite_id)
    (store.data_dir / "open-1").write_bytes(raft_logs.FORMAT + raft_logs.change(*names))


def test_members_include_those_that_only_the_log_lists(store):
    local, former = Known("0", IDENTITY.name, role="voter"), Known("3", "controller-3-4", dropped=True)
    store.save_members(Members(known=(local, former), addresses={"1": "10.0.0.1"}))
    log_members(store, IDENTITY.name, former.name, "controller-1-9")

    assert store.members().known == (local, Known("1", "controller-1-9", "10.0.0.1", "spare"), former)


def test_outdated_log_does_not_bring_back_a_departed_member(store):
    log_members(store, IDENTITY.name, "controller-1-9")
    listed = conf.ControllerConf(controller_id="0", generation=1, departed=("1",))
    (store.state_dir / conf.FILE_NAME).write_bytes(msgspec.json.encode(listed))

    assert [known.name for known in store.members().known] == [IDENTITY.name]


def test_log_that_ends_before_the_node_joined_adds_no_members(store):
    log_members(store, "controller-1-9", "controller-2-9")

    assert store.members().known == ()


def test_only_marked_data_in_aside_has_lost_writes(store):
    store.make_data_dir(7)
    store.put_aside("damaged")
    store.make_data_dir(8)
    store.mark_lost_writes()
    assert store.lost_writes() == ""

    kept = store.put_aside("rolled back")

    assert store.lost_writes() == str(kept)
    assert (kept / "lost-writes").exists(), "0.12.0 has stored the marker under this name"


def test_empty_store_returns_defaults_without_an_error(store):
    assert store.identity() is None
    assert store.members() == Members()
    assert store.marked_id() is None
    assert store.fingerprint() == ""
    assert store.put_aside("nothing") is None


@pytest.mark.parametrize(
    "content", [b"", b"{", b"[]", b'{"cluster-uuid": 5}', b"\xff\xfe", b'{"a": "\xff"}', b"[" * 9999]
)
def test_damaged_identity_counts_as_missing_and_is_logged_and_kept(store, content, caplog):
    store.state_dir.mkdir()
    path = store.state_dir / "identity.json"
    path.write_bytes(content)

    assert (store.identity(), store.identity()) == (None, None)
    assert [f"{path} is damaged" in r.message for r in caplog.records] == [True]
    assert path.read_bytes() == content


def test_lost_identity_is_rebuilt_and_its_data_counts_as_copied(store):
    store.save_identity(msgspec.structs.replace(IDENTITY, fingerprint=store.make_data_dir(7)))
    store.save_db_state(
        DbState(cluster_uuid="u", epoch=IDENTITY.epoch, controller_id="0", role="voter", voters=("0",), last_index=5)
    )
    (store.state_dir / "identity.json").unlink()

    found = store.identity()

    assert found == msgspec.structs.replace(IDENTITY, state="member")
    assert store.is_copied(found)
    store.forget_identity("u")
    assert store.identity() is None


def test_a_file_of_a_newer_version_is_refused(store):
    store.state_dir.mkdir()
    (store.state_dir / "identity.json").write_text('{"schema": 2}')

    with pytest.raises(NewerFile, match="refresh"):
        store.identity()


def test_is_copied_detects_a_copy_of_the_data_directory(store):
    original = msgspec.structs.replace(IDENTITY, fingerprint=store.make_data_dir(7))
    assert store.marked_id() == 7
    assert not store.is_copied(original)

    moved = store.state_dir / "moved"
    shutil.copytree(store.data_dir, moved)
    shutil.rmtree(store.data_dir)
    (store.state_dir / "in-between").mkdir()  # A file system may give the freed inode to the next comer.
    moved.rename(store.data_dir)

    assert store.marked_id() == 7
    assert store.is_copied(original)


def test_is_copied_ignores_a_renumbered_device(store):
    """Earlier versions stored the number of the device, and devices are numbered anew at each boot."""
    store.make_data_dir(7)
    inode = store.data_dir.stat().st_ino

    assert not store.is_copied(msgspec.structs.replace(IDENTITY, fingerprint=f"fd00-{inode:x}"))
    assert store.is_copied(msgspec.structs.replace(IDENTITY, fingerprint=f"fd00-{inode + 1:x}"))


@pytest.mark.parametrize("content", [b"", b"seven\n", b"\xff\n", b"7", b"7\n" + b" " * 100 + b"x\n"])
def test_marked_id_is_none_for_a_malformed_marker(store, content):
    store.make_data_dir(7)
    (store.data_dir / MARKER).write_bytes(content)

    assert store.marked_id() is None


def test_marked_id_sees_a_replaced_or_deleted_marker_immediately(store):
    store.make_data_dir(7)
    store.mark(8)
    assert store.marked_id() == 8

    (store.data_dir / MARKER).unlink()
    assert store.marked_id() is None
    shutil.rmtree(store.data_dir)
    store.data_dir.write_text("no directory")
    assert store.marked_id() is None


def test_put_aside_keeps_all_files_and_names_the_reason(store):
    store.save_identity(IDENTITY)
    store.make_data_dir(7)
    (store.data_dir / "segment").write_text("precious")

    where = store.put_aside("superseded by epoch 2")

    assert where is not None
    assert (where / "segment").read_text() == "precious"
    assert (where / "identity.json").exists()
    assert "superseded" in where.name
    assert not store.data_dir.exists()


def test_forget_identity_clears_the_role_and_keeps_known_members(store):
    known = (Known("1", "controller-1-9", "10.0.0.1", "voter"),)
    store.save_identity(IDENTITY)
    store.save_members(Members(generation=3, role="voter", known=known, held=("v",)))

    store.forget_identity("u")

    assert store.identity() is None
    assert store.members() == Members(generation=3, role="", known=known, held=("v", "u"))


def test_forget_identity_clears_the_role_for_an_already_held_cluster(store):
    store.save_identity(IDENTITY)
    store.save_members(Members(role="voter", held=("u",)))

    store.forget_identity("u")

    assert store.members() == Members(held=("u",))


def test_controller_of_inverts_node_name():
    assert controller_of(node_name("12", 99)) == "12"
    assert controller_of(node_name("a-b", 99)) == "a-b"
    assert controller_of("10.0.0.1:17666") == "10.0.0.1:17666"


def test_merge_known_keeps_a_known_address():
    old = (Known("1", "n1", "10.0.0.1"),)
    new = (Known("1", "n1", "", "voter"), Known("2", "n2"))

    assert merge_known(old, new) == (Known("1", "n1", "10.0.0.1", "voter"), Known("2", "n2"))


def test_a_deleted_state_directory_is_not_created_again(tmp_path):
    (tmp_path / "state").mkdir()
    store = Store(tmp_path / "state")
    store.state_dir.rmdir()

    with pytest.raises(FileNotFoundError):
        store.save_members(Members())
    with pytest.raises(FileNotFoundError):
        store.make_data_dir(7)

    assert not store.state_dir.exists()


def test_linked_data_directory_is_not_replaced_but_one_in_a_linked_state_directory_is(store, tmp_path):
    (tmp_path / "disk").mkdir()
    store.state_dir.symlink_to(tmp_path / "disk")
    store.make_data_dir(7)
    store.require_replaceable_data()

    store.data_dir.rename(tmp_path / "data")
    store.data_dir.symlink_to(tmp_path / "data")
    with pytest.raises(errors.Refused, match=with_facts("symbolic link", "move all of", store.state_dir)):
        disk_changes.bootstrap(store, cluster_uuid="u", controller_id="0")

    assert (store.marked_id(), store.journal()) == (7, None)


@pytest.mark.needs("namespaces")
def test_mounted_data_directory_is_not_replaced(store):
    store.make_data_dir(7)
    check = (
        "import pathlib, sys\n"
        "from dbaccessor.state.store import Store\n"
        "Store(pathlib.Path(sys.argv[1])).require_replaceable_data()"
    )
    script = 'mount --bind "$1/dqlite" "$1/dqlite" && "$0" -c "$2" "$1"'

    line = ["unshare", "--mount", "sh", "-c", script, sys.executable, store.state_dir, check]
    done = subprocess.run(line, capture_output=True, text=True)

    assert "that is a mount point" in done.stderr
