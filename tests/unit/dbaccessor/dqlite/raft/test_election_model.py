"""spin checks all event orders for a term with two leaders, and for a membership change that loses an entry."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

import models

pytestmark = pytest.mark.needs("spin", "gcc")

MODELS = Path(models.__file__).parent
IDS = (1, 2, 3)
ALIASES = (4, 5, 6)


def verify(folder: Path, model: str, **settings: int) -> str:
    """Return the report of spin's verifier."""
    for command in (
        ["spin", "-a", *(f"-D{name}={value}" for name, value in settings.items()), str(MODELS / model)],
        ["gcc", "-w", "-DSAFETY", "-DNOREDUCE", "-o", "pan", "pan.c"],
        ["./pan", "-w20"],
    ):
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def search(folder: Path, ids: Sequence[int], last_term: int) -> str:
    settings = {f"ID_{node}": dqlite_id for node, dqlite_id in zip(IDS, ids, strict=True)}
    return verify(folder, "elections.pml", LAST_TERM=last_term, **settings)


def search_changes(folder: Path, **settings: int) -> str:
    usual = {"AWAITS_COMMIT": 1, "HOLDS_VOTES": 1, "VOTERS": 4, "LAST_TERM": 2, "CHANGES": 2}
    return verify(folder, "member_changes.pml", **(usual | settings))


def assert_complete_and_safe(report: str) -> None:
    assert "errors: 0" in report, report
    assert "too small" not in report and "not completed" not in report, report
    assert re.search(r"unreached in proctype (voter|member)\n(.*-end-.*\n)?\s*\([01] of \d+ states\)", report), report


@pytest.mark.parametrize("last_term", [2, pytest.param(3, marks=pytest.mark.long)])
def test_no_term_has_two_leaders(tmp_path: Path, last_term: int):
    assert_complete_and_safe(search(tmp_path, ALIASES, last_term))


def test_without_aliases_a_handover_gives_a_term_two_leaders(tmp_path: Path):
    assert "assertion violated (sent[node[id].term].leader==0)" in search(tmp_path, IDS, 2)


@pytest.mark.parametrize(
    ("voters", "last_term", "changes"),
    [(4, 2, 2), pytest.param(4, 3, 2, marks=pytest.mark.long), pytest.param(3, 2, 4, marks=pytest.mark.long)],
)
def test_no_change_of_members_loses_a_committed_entry(tmp_path: Path, voters: int, last_term: int, changes: int):
    assert_complete_and_safe(search_changes(tmp_path, VOTERS=voters, LAST_TERM=last_term, CHANGES=changes))


def test_change_before_the_first_commit_of_a_term_loses_an_entry(tmp_path: Path):
    report = search_changes(tmp_path, AWAITS_COMMIT=0)

    assert "assertion violated  !(wins_without_a_committed_entry)" in report, report


def test_election_between_the_commit_and_the_change_loses_an_entry(tmp_path: Path):
    report = search_changes(tmp_path, HOLDS_VOTES=0, LAST_TERM=3)

    assert "assertion violated  !(wins_without_a_committed_entry)" in report, report
