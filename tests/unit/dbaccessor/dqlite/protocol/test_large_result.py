"""A large result keeps its order, whether its parts are in memory or on disk."""

import errno
import tempfile

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.protocol import large_result
from dbaccessor.dqlite.protocol.large_result import Collector, Spool

PARTS = [((n, "x" * 100),) for n in range(4)]


def full_disk(*_, **__):
    raise OSError(errno.ENOSPC, "No space left on device")


@pytest.mark.parametrize("memory_bytes", [0, 300, 10_000])
def test_a_spool_has_only_the_parts_since_it_was_cleared(memory_bytes):
    spool = Spool(memory_bytes)
    for part in reversed(PARTS):
        spool.add(part)

    spool.clear()
    for part in PARTS:
        spool.add(part)

    assert list(spool.read()) == PARTS


def test_a_spool_without_room_names_the_directory(monkeypatch):
    monkeypatch.setattr(tempfile, "TemporaryFile", full_disk)

    with pytest.raises(errors.Refused, match=f"cannot store the result in {tempfile.gettempdir()}: No space"):
        Spool().add(PARTS[0])


def test_a_collector_keeps_the_order_if_the_disk_is_full_for_a_moment(monkeypatch):
    monkeypatch.setattr(large_result, "_MIN_FREE_BYTES", 0)
    large = large_result.MEMORY_BYTES + 1
    collector = Collector()

    collector.add(PARTS[0], 0)
    collector.add(PARTS[1], large)
    with monkeypatch.context() as patched:
        patched.setattr(Spool, "_write", full_disk)
        collector.add(PARTS[2], large)
    collector.add(PARTS[3], large)

    assert list(collector.result(("n", "text")).parts) == PARTS
