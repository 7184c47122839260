"""members.json: what a member remembers about the others, for use when none of them responds."""

from __future__ import annotations

from pathlib import Path

import pytest

from dbaccessor.member.known_members import KnownMembers
from dbaccessor.state.identity import Members
from dbaccessor.state.store import Store


@pytest.mark.parametrize(
    ("before", "told", "after"),
    [
        (Members(), (5, ("1",)), (5, ("1",))),
        (Members(recorded=5, recorded_by=("1",)), (5, ("2",)), (5, ("1", "2"))),
        (Members(recorded=5, recorded_by=("1",)), (6, ("2",)), (6, ("2",))),
        # The row is gone: what it recorded stays.
        (Members(recorded=5, recorded_by=("1",)), (4, ("2",)), (5, ("1",))),
        (Members(recorded=5, recorded_by=("1",)), (0, ()), (5, ("1",))),
        # Written by a version that kept no names.
        (Members(recorded=5), (5, ("2",)), (5, ())),
    ],
)
def test_highest_recorded_generation_is_saved_with_its_recorders(
    tmp_path: Path, before: Members, told: tuple[int, tuple[str, ...]], after: tuple[int, tuple[str, ...]]
):
    store = Store(tmp_path)
    store.save_members(before)
    known = KnownMembers(store)
    known.load()

    known.save(recorded=told[0], recorded_by=told[1])

    kept = store.members()
    assert (kept.recorded, kept.recorded_by) == after
