"""Which reads of applications run, and which wait."""

import pytest

from dbaccessor.member.proxy import read_queue
from dbaccessor.member.proxy.confinement import Forbidden
from dbaccessor.member.proxy.read_queue import Reader, ReadQueue


class Connection:
    """Sends one read. `passed` is what the node has got."""

    def __init__(self, queue, database):
        self.passed = bytearray()
        self.reader = Reader(database, self.passed.extend)
        self.passed += queue.feed(self.reader, memoryview(b"read"), is_read=True)


@pytest.fixture
def queue(monkeypatch):
    monkeypatch.setattr(read_queue, "MAX_PER_DATABASE", 2)
    monkeypatch.setattr(read_queue, "MAX_IN_ALL", 3)
    return ReadQueue()


def test_both_limits_hold(queue):
    connections = [Connection(queue, database) for database in "aaabb"]

    assert [bool(each.passed) for each in connections] == [True, True, False, True, False]


def test_requests_behind_a_waiting_read_keep_their_order(queue):
    first, _, waiting = (Connection(queue, "a") for _ in range(3))

    assert not queue.feed(waiting.reader, memoryview(b", members"), is_read=False)
    queue.finish(first.reader)

    assert waiting.passed == b"read, members"


def test_the_read_of_a_closed_connection_never_runs(queue):
    first, _, closed, last = (Connection(queue, "a") for _ in range(4))

    queue.remove(closed.reader)
    assert not last.passed
    queue.remove(first.reader)

    assert not closed.passed
    assert last.passed


def test_an_application_does_not_wait_behind_the_backlog_of_another(queue):
    first, _, _, backlog, other = (Connection(queue, database) for database in "aabac")

    queue.finish(first.reader)

    assert other.passed
    assert not backlog.passed


def test_a_waiting_connection_cannot_fill_the_memory(queue, monkeypatch):
    monkeypatch.setattr(read_queue, "_MAX_HELD_BYTES", 5)
    *_, waiting = (Connection(queue, "a") for _ in range(3))

    with pytest.raises(Forbidden):
        queue.feed(waiting.reader, memoryview(b"more"), is_read=True)
