"""Without a charm, a member that responds from an empty disk does not allow another to continue alone."""

import dataclasses

import pytest

from dbaccessor.member.policy.actions import Reconfigure, Wait
from dbaccessor.member.policy.decide import decide
from samples.situations import GOOD, LAST, LONELY, NAMES, SURVIVOR, blank, conf, member

EMPTY = (blank("1"), blank("2"))
THREE = dataclasses.replace(SURVIVOR, conf=conf(application=""), peers=EMPTY)
TWO = dataclasses.replace(
    THREE,
    conf=conf(application="", db_bind_addresses={"0": "10.0.0.10", "1": "10.0.0.11"}),
    running=dataclasses.replace(LONELY, co_voter=NAMES[1]),
    peers=EMPTY[:1],
    members=NAMES[:2],
)
COPY = dataclasses.replace(THREE, running=None, disk=dataclasses.replace(GOOD, copied=True, last=LAST))
VIEWS = pytest.mark.parametrize("view", [THREE, TWO, COPY], ids=["three voters", "two voters", "a copy"])


@VIEWS
def test_empty_disk_is_not_evidence_without_a_charm(view):
    action = decide(view)

    assert isinstance(action, Wait)
    who = "controller 1" if view is TWO else "each of controllers 1, 2"
    assert f"{who} is responding without its data" in action.reason and "mount its disk" in action.remedy


@VIEWS
def test_empty_disk_is_evidence_under_the_charm(view):
    charms = conf(db_bind_addresses=view.conf.db_bind_addresses)

    assert isinstance(decide(dataclasses.replace(view, conf=charms)), Reconfigure)


@VIEWS
def test_empty_disk_of_a_departed_member_is_evidence(view):
    alone = conf(application="", db_bind_addresses={"0": "10.0.0.10"}, departed=("1", "2"))

    assert isinstance(decide(dataclasses.replace(view, conf=alone)), Reconfigure)


@VIEWS
def test_disk_that_records_giving_up_its_data_is_evidence(view):
    peers = tuple(dataclasses.replace(peer, gave_up_data=True) for peer in view.peers)

    assert isinstance(decide(dataclasses.replace(view, peers=peers)), Reconfigure)


def test_empty_log_is_evidence_only_in_a_known_node():
    known = tuple(member(i, empty=True, name=NAMES[int(i)]) for i in "12")
    replaced = (known[0], member("2", empty=True, name="controller-2-999"))

    assert isinstance(decide(dataclasses.replace(THREE, peers=known)), Reconfigure)
    assert isinstance(decide(dataclasses.replace(THREE, peers=replaced)), Wait)
