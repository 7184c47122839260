"""What the keeper links and deletes, on real files that stand in for a node's."""

import gzip
import os
import shutil
import time

import pytest

from dbaccessor.epoch import Epoch
from dbaccessor.member.history import keeper, layout, moments
from dbaccessor.member.history.keeper import Keeper, Position
from dbaccessor.member.history.layout import Sample
from dbaccessor.state.identity import Identity
from dbaccessor.state.store import Store

IDENTITY = Identity(cluster_uuid="c", controller_id="0", dqlite_id=7, epoch=Epoch(1, "../tag"))
SEGMENT_BYTES = 100_000


class Node:
    """A log with ten entries in each segment, which keeps one segment before its snapshot."""

    def __init__(self, state_dir):
        self.store = Store(state_dir)
        self.store.make_data_dir(7)
        self.store.save_identity(IDENTITY)
        self.keeper = Keeper(state_dir)
        self.index = 0

    def commit(self):
        self.index += 10
        self.segment(self.index - 9, self.index).write_bytes(bytes(SEGMENT_BYTES))
        for old in (*self.store.data_dir.glob("snapshot-*"), self.segment(self.index - 19, self.index - 10)):
            old.unlink(missing_ok=True)
        for suffix in ("", ".meta"):
            (self.store.data_dir / f"snapshot-1-{self.index}-0{suffix}").write_bytes(b"state")

    def segment(self, first, last):
        return self.store.data_dir / f"{first:016d}-{last:016d}"

    def step(self, hours=24, *, is_current=True, has_disk_failed=False):
        position = Position(IDENTITY, self.index, lambda: is_current)
        sample = Sample(self.index, time.time(), time.time())
        self.keeper.step(position, sample, hours, has_disk_failed=has_disk_failed)

    def run(self, segments):
        for _ in range(segments):
            self.commit()
            self.step()

    def indexes(self):
        return [moment.sample.log_index for moment in moments.read(self.store.state_dir)]

    @property
    def log(self):
        return layout.Log.of(layout.directory_of(self.store.state_dir, IDENTITY))


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(keeper, "MIN_FREE_BYTES", 0)
    monkeypatch.setattr(keeper, "REPLAY_BYTES", 2.5 * SEGMENT_BYTES)
    return Node(tmp_path)


def test_files_are_linked_for_the_owner_only_and_snapshots_bound_the_replay(node, tmp_path):
    node.run(8)

    assert node.indexes() == list(range(10, 81, 10))
    assert node.log.snapshots == (10, 40, 70)
    assert node.log.segments[-1].path.samefile(node.segment(71, 80))
    assert (tmp_path / layout.DIRECTORY).stat().st_mode & 0o777 == 0o700
    assert node.keeper.status.size_bytes // SEGMENT_BYTES == 5


def test_a_missed_segment_is_a_gap_after_which_the_history_continues(node):
    node.run(2)
    node.commit()
    node.run(2)

    assert node.indexes() == [10, 20, 40, 50]
    assert node.log.snapshots == (10, 40)


def test_only_the_committed_part_of_a_segment_counts(node):
    node.run(1)
    node.segment(11, 30).write_bytes(b"uncommitted after 15")
    node.index = 15
    node.step()
    assert node.log.end_after(10) == 15

    node.segment(11, 30).unlink()
    node.segment(11, 20).write_bytes(b"the new leader's")
    node.index = 20
    node.step()

    assert [(s.last, s.path.read_bytes()) for s in node.log.segments] == [(20, b"the new leader's")]


def test_the_open_segment_survives_if_the_node_deletes_it_between_two_steps(node):
    node.run(1)
    (segment := node.store.data_dir / "open-1").write_bytes(b"entries")
    for node.index in (13, 16):
        node.step()

    segment.unlink()
    node.segment(1, 10).unlink()
    node.index = 490
    node.run(1)

    assert node.indexes() == [10, 13, 16, 500]
    assert node.log.segment_file(11, 16).read_bytes() == b"entries"


def test_a_lower_commit_index_after_a_restart_shortens_no_segment(node):
    node.run(2)

    node.index = 12
    node.step()

    assert node.log.end_after(10) == 20


def test_growth_leaves_room_for_an_export(node, monkeypatch):
    usage = shutil.disk_usage(node.store.state_dir)
    room = 25 * SEGMENT_BYTES
    monkeypatch.setattr(keeper, "MIN_FREE_BYTES", 5 * SEGMENT_BYTES)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(free=room - node.keeper._size_bytes()))
    node.run(40)
    before = node.indexes()

    room -= 4 * SEGMENT_BYTES
    node.step()

    assert node.indexes() == before
    assert 10 <= len(before) < 20


def test_an_idle_member_replaces_an_expired_snapshot(node, monkeypatch):
    node.run(2)
    os.utime(node.log.snapshot_file(10), (0, 0))
    monkeypatch.setattr(keeper, "TIDY_SECONDS", -1)

    node.step()

    assert node.log.snapshots == (10, 20)


def test_nothing_is_linked_once_the_node_has_stopped(node):
    node.commit()

    node.step(is_current=False)

    assert not node.log.directory.exists()


def test_the_oldest_history_goes_first_at_the_size_limit(node, monkeypatch):
    monkeypatch.setattr(keeper, "MAX_BYTES", 10 * SEGMENT_BYTES)

    node.run(30)

    assert node.indexes() == list(range(node.indexes()[0], 301, 10))
    assert 7 <= node.keeper.status.size_bytes / SEGMENT_BYTES <= 10


def test_history_gives_way_to_a_filling_disk_and_returns(node, monkeypatch):
    node.run(8)
    usage = shutil.disk_usage(node.store.state_dir)
    room = 5 * SEGMENT_BYTES
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(free=room - node.keeper._size_bytes()))

    node.step()
    assert node.indexes() == [40, 50, 60, 70, 80]

    room = -1
    node.step()
    assert (node.indexes(), node.keeper.status.since) == ([], "")
    assert "MiB free" in node.keeper.status.reason

    room = 5 * SEGMENT_BYTES
    node.step()
    assert node.indexes() == [80]
    assert node.keeper.status.since


@pytest.mark.parametrize("options", [{"hours": 0}, {"has_disk_failed": True}])
def test_switching_off_or_a_failed_write_deletes_everything(node, tmp_path, options):
    node.run(3)

    node.step(**options)

    assert not (tmp_path / layout.DIRECTORY).exists()
    assert node.keeper.status.reason


def test_files_expire_once_no_time_in_the_window_needs_them(node, tmp_path):
    node.run(5)
    two_hours_ago = time.time() - 7200
    for path in node.log.directory.iterdir():
        os.utime(path, (two_hours_ago, two_hours_ago))
    node.keeper = Keeper(tmp_path)

    node.step()
    assert node.indexes() == [10, 20, 30, 40, 50, 50]

    node.step(hours=1)
    assert node.indexes() == [50]
    assert node.log.snapshots == (50,)


def test_a_segment_that_the_node_has_deleted_is_compressed(node, monkeypatch):
    node.run(3)
    monkeypatch.setattr(keeper, "TIDY_SECONDS", -1)

    node.step()
    node.step()

    compressed, live = (segment.path for segment in node.log.segments)
    assert gzip.decompress(compressed.read_bytes()) == bytes(SEGMENT_BYTES)
    assert live.samefile(node.segment(21, 30))
    assert node.indexes() == [10, 20, 30]
