"""Comparing data directories for a recovery: which one is chosen, and when the choice is refused."""

from __future__ import annotations

import dataclasses
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.backup.recover import comparison
from dbaccessor.backup.recover.comparison import Candidate, compare
from dbaccessor.dqlite.raft.disk_log import Log
from dbaccessor.state.identity import Epoch, Identity, Known, Members, Tentative
from message_facts import has_facts

ONE, TWO, RIVAL = Epoch(1, "aa"), Epoch(2, "bb"), Epoch(2, "cc")


def candidate(
    n: int,
    epoch: Epoch | None = ONE,
    *,
    term: int = 1,
    index: int = 10,
    superseded: Epoch | None = None,
    cluster: str = "u",
    damage: str = "",
    known: tuple[Known, ...] = (),
    problem: str = "",
    tentative: Tentative | None = None,
) -> Candidate:
    own = None
    if epoch is not None:
        own = Identity(
            cluster_uuid=cluster,
            controller_id=str(n),
            dqlite_id=100 + n,
            epoch=epoch,
            state="member",
            superseded=superseded,
            tentative=tentative,
        )
    path = Path(f"/d/{n}")
    return Candidate(
        path,
        path / "dqlite",
        path,
        own,
        Log(term, index, 1, damage, complete=not damage),
        Members(known=known),
        problem,
    )


def voters(*numbers: int) -> tuple[Known, ...]:
    return tuple(Known(str(n), f"controller-{n}-{100 + n}", f"10.0.0.{n}", "voter") for n in numbers)


def picked(*candidates: Candidate, use: int | None = None, salvage: bool = False) -> int | None:
    plan = compare(candidates, None if use is None else Path(f"/d/{use}"), salvage=salvage)
    return None if plan.chosen is None else int(plan.chosen.path.name)


def test_directories_are_ordered_by_epoch_then_term_then_index():
    assert picked(candidate(0, ONE, term=9, index=900), candidate(1, TWO, term=1, index=3)) == 1
    assert picked(candidate(0, term=2, index=10), candidate(1, term=3, index=9)) == 1
    assert picked(candidate(0, term=2, index=10), candidate(1, term=2, index=11)) == 1


def test_rival_epochs_are_refused_until_use_names_one():
    pair = candidate(0, TWO, index=99), candidate(1, RIVAL)
    plan = compare(pair)

    assert plan.chosen is None
    assert "bb, cc" in plan.refusal
    assert "--use" in plan.refusal
    assert picked(*pair, use=1) == 1
    assert has_facts(compare(pair, Path("/d/1")).losses[0].sentence, "everything", "written", "epoch 2", "bb")


def test_withdrawn_epoch_wins_over_served_data_only_when_chosen_explicitly():
    withdrawn = candidate(0, TWO, tentative=Tentative(objection="controller 1 was still serving"))
    pair = withdrawn, candidate(1, ONE, index=900)

    assert picked(*pair) is None
    assert "--use" in compare(pair).refusal
    assert picked(*pair, use=1) == 1
    assert has_facts(compare(pair, withdrawn.path).losses[0].sentence, "everything", "written", "epoch 1")
    assert picked(withdrawn, candidate(1, ONE, superseded=TWO)) == 0
    assert "controller 1 was still serving" in compare([withdrawn]).warnings[0]


def test_new_epoch_exceeds_every_known_epoch():
    plan = compare([candidate(0, ONE, superseded=Epoch(7, "gg"))], Path("/d/0"))

    assert plan.epoch_number == 8
    assert any("epoch 7 (gg) exists" in w for w in plan.warnings)


def test_superseded_data_is_only_chosen_explicitly():
    plan = compare([candidate(0, ONE, superseded=TWO)])

    assert plan.chosen is None
    assert "epoch 2 (bb) exists" in plan.refusal


def test_choosing_an_older_directory_reports_the_lost_entries():
    plan = compare([candidate(0, index=10), candidate(1, index=25)], Path("/d/0"))

    (loss,) = plan.losses
    assert (loss.path, loss.entries) == (Path("/d/1"), 15)
    assert "15 entries, 11 to 25" in loss.sentence


def test_longer_log_of_an_older_term_is_reported_as_unacknowledged():
    plan = compare([candidate(0, term=5, index=10), candidate(1, term=4, index=12)])

    assert plan.chosen is not None and plan.chosen.path.name == "0"
    assert has_facts(plan.losses[0].sentence, "never acknowledged", "rolled back")


def test_absent_members_are_named_with_a_warning():
    plan = compare([candidate(0, known=voters(0, 1, 2))])

    assert [k.controller_id for k in plan.absent] == ["1", "2"]
    assert any("1 of 3 voters, which is not a majority" in w for w in plan.warnings)


def test_a_majority_of_voters_needs_no_warning():
    known = voters(0, 1, 2)

    assert compare([candidate(0, known=known), candidate(1, known=known)]).warnings == ()


def test_longer_damaged_log_needs_salvage_or_use():
    whole, damaged = candidate(0, index=10), candidate(1, index=12, damage="open-3 is damaged")

    assert "salvage" in compare([whole, damaged]).refusal
    assert picked(whole, damaged, use=0) == 0
    assert picked(whole, damaged, salvage=True) == 1
    assert picked(whole, candidate(1, index=9, damage="x")) == 0


def test_data_without_an_identity_needs_use_if_there_is_other_data():
    nameless = candidate(1, None)
    assert picked(nameless) == 1, "it is the only directory"

    assert "epoch is unknown" in compare([candidate(0), nameless]).refusal
    assert picked(candidate(0), nameless, use=1) == 1


def test_damage_that_loses_no_entry_needs_no_salvage_and_reports_no_loss():
    hurt = dataclasses.replace(candidate(0), log=Log(1, 10, 1, "snapshot-1-8-77 is empty"))

    assert compare([hurt]).chosen == hurt
    assert compare([hurt]).losses == ()
    cut_off = dataclasses.replace(hurt, log=dataclasses.replace(hurt.log, complete=False))
    assert "--salvage" in compare([cut_off]).refusal
    assert len(compare([cut_off], salvage=True).losses) == 1


def test_damaged_data_without_an_identity_needs_salvage_too():
    nameless = candidate(1, None, damage="open-3 is damaged")

    assert "--salvage" in compare([nameless], nameless.path).refusal
    assert picked(nameless, use=1) is None
    assert picked(nameless, use=1, salvage=True) == 1


@pytest.mark.parametrize("use", [None, 0])
def test_log_without_a_readable_entry_is_not_salvaged(use: int | None):
    """Salvaging it would produce a cluster with an empty database."""
    nothing = candidate(0, term=0, index=0, damage="x is damaged")

    for salvage in (False, True):
        plan = compare([nothing], None if use is None else Path("/d/0"), salvage=salvage)
        assert plan.chosen is None
        assert has_facts(plan.refusal, "x is damaged", "no log entries")
        assert "backup" in plan.refusal and "--salvage" not in plan.refusal
    assert picked(nothing, candidate(1)) == 1


def test_two_clusters_are_not_compared():
    assert "different clusters" in compare([candidate(0), candidate(1, cluster="v")]).refusal


@pytest.mark.parametrize("problem", ["it contains no data", "identity.json is damaged"])
def test_unusable_directory_is_reported_and_never_chosen(problem: str):
    bad = candidate(1, TWO, problem=problem)

    assert picked(candidate(0), bad, use=1) is None
    assert "usable" in compare([bad]).refusal


epochs = st.builds(Epoch, st.integers(1, 4), st.sampled_from("xy"))
directories = st.builds(
    candidate,
    st.integers(0, 50),
    epochs,
    term=st.integers(0, 4),
    index=st.integers(0, 30),
    superseded=st.none() | epochs,
    damage=st.sampled_from(["", "", "broken"]),
    problem=st.sampled_from(["", "", "", "gone"]),
)


@given(st.lists(directories, min_size=1, max_size=6))
def test_automatic_choice_never_picks_older_data_or_a_rival_epoch(found: list[Candidate]):
    plan = compare(found)
    usable = [c for c in found if not c.problem]

    assert plan.epoch_number > max(e.number for c in found for e in c.epochs)
    if plan.chosen is None:
        assert plan.refusal
        return
    own = plan.chosen.identity
    assert own is not None and plan.chosen in usable and not plan.chosen.log.damage
    assert all(e.number < own.epoch.number or e == own.epoch for c in usable for e in c.epochs)
    same = [c for c in usable if c.identity is not None and c.identity.epoch == own.epoch]
    assert max(c.reach for c in same) == plan.chosen.reach


def test_inspect_reports_a_missing_empty_or_newer_directory(tmp_path: Path):
    assert comparison.inspect(tmp_path / "nowhere").problem == "it is not a directory"
    assert comparison.inspect(tmp_path).problem == "it contains no data"
    (tmp_path / "identity.json").write_text('{"schema": 99}')
    assert "identity.json has schema 99" in comparison.inspect(tmp_path).problem


def test_directories_of_two_clusters_with_one_name_need_use():
    ours, theirs = candidate(0), candidate(1, Epoch(5, "ff-ee"))

    assert "different clusters with the same name (aa, ff)" in compare([ours, theirs]).refusal
    assert picked(ours, candidate(1, Epoch(5, "aa-ee"))) == 1
    assert comparison.of_one_cluster([ours, theirs], ours.identity) == [ours]


@pytest.mark.parametrize(
    ("target", "facts"),
    [
        (candidate(1, TWO, index=25), ["15 entries"]),
        (candidate(1, Epoch(3, "dd")), ["everything", "epoch 3"]),
        (candidate(1, ONE), ["only this member", "epoch 1"]),
        (candidate(1, TWO, cluster="other"), ["everything", "cluster other"]),
        (candidate(1, TWO, index=0, damage="open-1 is damaged"), ["open-1 is damaged"]),
    ],
)
def test_replacing_reports_the_loss_of_a_target_that_is_not_a_candidate(target: Candidate, facts: list[str]):
    (loss,) = comparison.replacing(compare([candidate(0, TWO)]), target).losses

    assert loss.path == target.path
    assert has_facts(loss.sentence, *facts)


def test_replacing_reports_each_loss_once_and_none_for_an_older_log():
    newer = candidate(1, index=25)

    assert len(comparison.replacing(compare([candidate(0), newer], Path("/d/0")), newer).losses) == 1
    assert comparison.replacing(compare([candidate(0)]), candidate(1, index=3)).losses == ()


def test_replacing_names_the_members_that_only_the_target_knows():
    plan = comparison.replacing(compare([candidate(0)]), candidate(1, known=voters(0, 1, 2)))

    assert [k.controller_id for k in plan.absent] == ["2"]
