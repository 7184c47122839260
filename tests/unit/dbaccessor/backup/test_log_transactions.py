"""The assembler yields exactly the transactions whose last part is in the log."""

import contextlib
import random
import tempfile

import pytest

from clusters.parts import entry
from dbaccessor.backup.log_transactions import Assembler, MissingPart

COMMAND = 1
PAGE = bytes(4096)


@pytest.fixture
def assembler(tmp_path):
    with contextlib.closing(Assembler(tmp_path, lambda name: name != "unwanted")) as assembler:
        yield assembler


def play_leaders(choose):
    """Yield entries, each with the transaction that it commits or None. Leaders often give a transaction up."""

    def pages():
        return {number: choose.randbytes(4096) for number in choose.sample(range(1, 9), choose.randint(1, 3))}

    def whole(split_id):
        database, content = choose.choice(["small", "unwanted"]), pages()
        return entry(database, content, split_id=split_id), (database, list(content.items()))

    for split_id in range(1, 30):
        database, count, sent = choose.choice(["large", "larger", "unwanted"]), choose.randint(3, 5), []
        for part in range(1, choose.randint(1, count + 2) + 1)[:count]:
            sent += (content := pages()).items()
            is_commit = part == count
            yield (
                entry(database, content, split_id=split_id, part=part, is_commit=is_commit),
                (database, sent) if is_commit else None,
            )
            yield from (whole(split_id) for _ in range(choose.randrange(2)))
        yield from (whole(0) for _ in range(choose.randrange(2)))


@pytest.mark.parametrize("seed", range(10))
def test_only_complete_transactions_come_out_in_the_order_of_their_commits(assembler, seed):
    for data, committed in play_leaders(random.Random(seed)):
        assert assembler.add(COMMAND, data) == (committed if committed and committed[0] != "unwanted" else None)


@pytest.mark.parametrize(
    "between",
    [
        entry("other", {1: PAGE}),
        entry("unwanted", {1: PAGE}),
        entry("other", {1: PAGE}, split_id=9, part=1, is_commit=False),
    ],
    ids=["whole", "unwanted", "first part"],
)
def test_an_entry_with_another_id_discards_the_parts(assembler, between):
    assembler.add(COMMAND, entry("main", {1: PAGE}, split_id=5, part=1, is_commit=False))
    assembler.add(COMMAND, between)

    with pytest.raises(MissingPart):
        assembler.add(COMMAND, entry("main", {2: PAGE}, split_id=5, part=2))


def test_a_gap_is_an_error(assembler):
    assembler.add(COMMAND, entry("main", {1: PAGE}, split_id=5, part=1, is_commit=False))

    with pytest.raises(MissingPart, match="part 2"):
        assembler.add(COMMAND, entry("main", {2: PAGE}, split_id=5, part=3))


@pytest.mark.parametrize(
    ("kind", "data"),
    [
        (4, bytes(8)),
        (COMMAND, b"\2" + entry("main", {1: PAGE})[1:]),
        (COMMAND, b"\1\5" + entry("main", {1: PAGE})[2:]),
        (COMMAND, entry("main", {1: PAGE}, is_commit=False)),
        (COMMAND, entry("main", {1: PAGE})[:-8]),
        (COMMAND, entry("main", {1: PAGE})[:20]),
        (COMMAND, b""),
    ],
    ids=["kind", "format", "type", "no commit and no part", "short page", "short head", "empty"],
)
def test_an_unknown_entry_is_an_error(assembler, kind, data):
    with pytest.raises(ValueError, match=r"."):
        assembler.add(kind, data)


def test_a_full_disk_is_an_error_of_the_last_part_but_not_of_closing(assembler, monkeypatch):
    monkeypatch.setattr(tempfile, "TemporaryFile", lambda **_: open("/dev/full", "r+b", buffering=1 << 16))  # noqa: SIM115
    assembler.add(COMMAND, entry("main", {1: PAGE}, split_id=5, part=1, is_commit=False))

    with pytest.raises(OSError, match="No space"):
        assembler.add(COMMAND, entry("main", {2: PAGE}, split_id=5, part=2))

    assembler.close()
    assert assembler.add(COMMAND, entry("main", {1: PAGE})) == ("main", [(1, PAGE)])
