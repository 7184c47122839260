"""spin searches all orders of events in tests/support/elections.pml for a term with two leaders."""

from __future__ import annotations

import re
import struct
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

import rafttalk
from dbaccessor.dqlite.workarounds.raftaliases import Aliases

MODEL = Path(rafttalk.__file__).with_name("elections.pml")
IDS = (1, 2, 3)


def ids_after_a_proxy() -> list[int]:
    """Return the ids that the real code puts into the nodes' vote requests, as the small numbers of the model."""
    small = {dqlite_id: dqlite_id for dqlite_id in IDS}
    found = []
    for dqlite_id in IDS:
        request = rafttalk.opening(dqlite_id) + rafttalk.request_vote(2, pre=False, candidate=dqlite_id)
        _term, candidate, *_ = struct.unpack("<5Q", Aliases().rewrite(memoryview(request))[-40:])
        found.append(small.setdefault(candidate, len(small) + 1))
    return found


def search(folder: Path, ids: Sequence[int], last_term: int) -> str:
    """Return the report of spin's verifier."""
    settings = [f"-DID_{node}={dqlite_id}" for node, dqlite_id in zip(IDS, ids, strict=True)]
    for command in (
        ["spin", "-a", *settings, f"-DLAST_TERM={last_term}", str(MODEL)],
        ["gcc", "-w", "-DSAFETY", "-DNOREDUCE", "-o", "pan", "pan.c"],
        ["./pan", "-w20"],
    ):
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("last_term", [2, pytest.param(3, marks=pytest.mark.long)])
def test_no_term_has_two_leaders(tmp_path: Path, last_term: int):
    report = search(tmp_path, ids_after_a_proxy(), last_term)

    assert "errors: 0" in report, report
    assert "too small" not in report and "not completed" not in report, report
    assert re.search(r"unreached in proctype voter\n(.*-end-.*\n)?\s*\([01] of \d+ states\)", report), report


def test_without_aliases_a_handover_gives_a_term_two_leaders(tmp_path: Path):
    assert "assertion violated (sent[node[id].term].leader==0)" in search(tmp_path, IDS, 2)
