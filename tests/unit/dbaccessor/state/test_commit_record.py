"""The record of a node's commit index, and the entries that it protects."""

import msgspec
import pytest

from dbaccessor.dqlite.raft import file_format
from dbaccessor.dqlite.raft.entries import Committed, LastEntry
from dbaccessor.dqlite.raft.following import Contradicted, Following
from dbaccessor.dqlite.raft.protocol import APPEND_ENTRIES, Message
from dbaccessor.state import commit_record
from dbaccessor.state.identity import Epoch, Identity
from samples import raft_logs

NODE = Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=Epoch(1, "aa"), state="member")


@pytest.fixture
def state_dir(tmp_path):
    """A node in term 3, with five entries."""
    (data_dir := tmp_path / "dqlite").mkdir()
    (data_dir / "open-1").write_bytes(raft_logs.FORMAT + 5 * raft_logs.batch(2))
    (data_dir / "metadata1").write_bytes(file_format.METADATA.pack(file_format.FORMAT, 1, 3, 0))
    return tmp_path


def test_record_never_decreases_or_exceeds_the_log(state_dir):
    for saved_index, recorded_index in [(4, 4), (1, 4), (9, 5)]:
        assert commit_record.save(state_dir, NODE, saved_index)

        assert commit_record.read(state_dir, NODE) == Committed(recorded_index, 3)


@pytest.mark.parametrize("changes", [{"dqlite_id": 101}, {"epoch": Epoch(2, "aa-bb")}])
def test_record_of_another_node_or_epoch_is_replaced(state_dir, changes):
    successor = msgspec.structs.replace(NODE, **changes)
    commit_record.save(state_dir, NODE, 4)

    assert commit_record.read(state_dir, successor) == Committed()
    commit_record.save(state_dir, successor, 2)
    assert commit_record.read(state_dir, successor).index == 2


@pytest.mark.parametrize("content", [b"", bytes(84), b"100 1 4", b"\xff" * 500])
def test_damaged_record_is_replaced(state_dir, content):
    (state_dir / commit_record.FILE_NAME).write_bytes(content)

    assert commit_record.read(state_dir, NODE) == Committed()
    commit_record.save(state_dir, NODE, 2)
    assert commit_record.read(state_dir, NODE).index == 2


@pytest.mark.parametrize(
    ("previous", "terms", "is_forwarded"),
    [
        ((4, 2), [7], True),
        ((2, 2), [2, 2, 7], True),
        ((9, 7), [], True),
        ((3, 2), [7], False),
        ((1, 2), [2, 7], False),
        ((4, 7), [], False),
    ],
)
def test_leader_may_only_overwrite_entries_after_the_record(state_dir, previous, terms, is_forwarded):
    commit_record.save(state_dir, NODE, 4)
    following = Following()
    following.committed = commit_record.read(state_dir, NODE)
    message = Message(APPEND_ENTRIES, (7, *previous, 0, len(terms), *(w for term in terms for w in (term, 1))), 0)

    if is_forwarded:
        following.record_received(message)
    else:
        with pytest.raises(Contradicted):
            following.record_received(message)

    assert following.is_contradicted is not is_forwarded


def test_running_node_refuses_a_caller_that_restarted_without_its_commits():
    following = Following()
    following.recorded = Committed(4, 3)
    following.check_restarts([LastEntry(2, 1), LastEntry(9, 5)])
    assert not following.is_contradicted

    with pytest.raises(Contradicted):
        following.check_restarts([LastEntry(9, 4)])

    assert following.is_contradicted
