"""When a difference between this node's log and a leader's log counts as damage."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.raft import log_comparison
from dbaccessor.member import commit_barrier
from dbaccessor.network.dial import AddressBook, Caller, Dialer
from dbaccessor.network.handshake import Answer
from dbaccessor.state.identity import Epoch, Identity
from message_facts import with_facts
from samples import timings

ME = Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=Epoch(1, "aa"), state="member")
NO_PROOF = errors.NotReady("no commit")


def log_problem(monkeypatch: pytest.MonkeyPatch, comparisons: list[str], proof: Exception | None) -> str:
    monkeypatch.setattr(log_comparison, "contradiction", AsyncMock(side_effect=comparisons))
    monkeypatch.setattr(commit_barrier, "require", AsyncMock(side_effect=proof))
    leader = Answer(accepted=True, controller_id="1", name="controller-1-7")
    dialer = Dialer(Caller(), AddressBook(addresses={"1": "127.0.0.1"}), timings.PATIENT)
    peers: Any = SimpleNamespace(answers=lambda: {"1": leader})
    view: Any = SimpleNamespace(leader_answer=leader)
    return asyncio.run(commit_barrier.CommitBarrier(dialer, peers, lambda: view, Path()).log_problem(ME))


def test_a_node_whose_log_agrees_starts_without_a_proof(monkeypatch: pytest.MonkeyPatch):
    assert log_problem(monkeypatch, [""], NO_PROOF) is None


def test_differing_log_without_a_leader_proof_raises_not_ready(monkeypatch: pytest.MonkeyPatch):
    with pytest.raises(errors.NotReady, match="no commit"):
        log_problem(monkeypatch, ["it differs", "it differs"], NO_PROOF)


@pytest.mark.parametrize("afterwards", ["", "it still differs"])
def test_only_the_comparison_after_the_proof_counts(monkeypatch: pytest.MonkeyPatch, afterwards: str):
    assert log_problem(monkeypatch, ["it differs", afterwards], None) == afterwards


def test_a_silent_leader_gives_no_proof():
    peers = SimpleNamespace(answers=lambda: {"2": Answer(accepted=True, name="controller-2-8")})

    with pytest.raises(errors.NotReady, match=with_facts("is keeping its data", "controller-1-7")):
        asyncio.run(commit_barrier.CommitBarrier(None, peers, None, Path()).require("controller-1-7"))
