"""Whether a restored member announces its epoch."""

import itertools

import msgspec
import pytest

from dbaccessor.member.policy.actions import PutAside, Supersede, Wait
from dbaccessor.member.policy.tentative_epoch import Announce, RespondingMember, Withdraw, judge
from dbaccessor.state.identity import Epoch, Tentative
from samples.situations import ME

OLD = Epoch(1, "id")
RIVAL = Epoch(2, "id-rival")


def restored(member="1", number=2, backup="monday", *, is_forced=False):
    epoch = Epoch(number, f"id-{member}")
    tentative = Tentative(is_forced=is_forced)
    return msgspec.structs.replace(ME, controller_id=member, epoch=epoch, backup=backup, tentative=tentative)


def seen(identity):
    return RespondingMember(identity.controller_id, identity.epoch, is_tentative=True, backup=identity.backup)


@pytest.mark.parametrize(
    ("other", "plain", "forced"),
    [
        (RespondingMember("2", OLD), Announce, Announce),
        (RespondingMember("2", OLD, has_leader=True), Withdraw, Announce),
        (RespondingMember("2", OLD, has_leader=True, backup="monday"), Withdraw, Announce),
        (RespondingMember("2", RIVAL), Withdraw, Withdraw),
        (RespondingMember("2", RIVAL, has_leader=True, backup="monday"), PutAside, PutAside),
        (RespondingMember("2", Epoch(3, "id-later"), has_leader=True), Supersede, Supersede),
        (RespondingMember("2", Epoch(3, "foreign"), is_foreign=True, has_leader=True), Wait, Wait),
        (RespondingMember("2", Epoch(3, "foreign"), is_foreign=True), Wait, Wait),
    ],
)
def test_verdict_when_another_epoch_is_already_announced(other, plain, forced):
    assert type(judge(restored(), [other], None)) is plain
    assert type(judge(restored(is_forced=True), [other], None)) is forced


def test_a_member_that_cannot_be_asked_makes_the_restored_one_wait():
    verdict = judge(restored(), [], "DNS is silent")

    assert (type(verdict), verdict.reason) == (Wait, "DNS is silent")


def test_one_of_two_restored_members_yields_and_the_other_waits_for_it():
    kinds = list(itertools.product((2, 3), ("monday", "friday", "")))
    for first, second in itertools.product(kinds, kinds):
        one = restored("1", *first)
        two = restored("2", *second)

        verdicts = {type(judge(one, [seen(two)], None)), type(judge(two, [seen(one)], None))}

        assert verdicts == {Wait, PutAside if one.backup and one.backup == two.backup else Withdraw}


@pytest.mark.parametrize(
    ("other", "verdict"),
    [
        (RespondingMember("2", RIVAL, has_leader=True, backup="monday"), PutAside),
        (RespondingMember("2", RIVAL, has_leader=True, backup="friday"), Withdraw),
        (RespondingMember("2", OLD, has_leader=True, backup="monday"), Withdraw),
        (RespondingMember("2", RIVAL, is_tentative=True, backup="monday"), Wait),
    ],
)
def test_a_member_that_was_restored_twice_joins_those_that_serve_the_same_restore(other, verdict):
    twice = msgspec.structs.replace(restored(number=3), tentative=Tentative(first_number=2))

    assert type(judge(twice, [other], None)) is verdict


def test_an_import_on_every_member_names_the_member_that_serves():
    waiting = RespondingMember("1", Epoch(1, "one"), is_foreign=True, is_tentative=True)
    serving = RespondingMember("3", Epoch(1, "three"), is_foreign=True, has_leader=True)

    verdict = judge(restored("2", 1, ""), [waiting, serving], None)

    assert verdict.reason.startswith("member 3 is already serving")
    assert "--force" not in verdict.remedy
