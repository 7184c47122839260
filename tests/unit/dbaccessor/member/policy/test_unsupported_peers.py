"""While an unsupported member runs, this one does not start, join or give up data."""

import dataclasses

import pytest

from dbaccessor.member.policy.actions import Serve, Start, Supersede, Wait
from dbaccessor.member.policy.decide import decide
from dbaccessor.member.policy.situation import Disk, Running, View
from message_facts import has_facts
from samples.situations import E2, GOOD, NAMES, conf, member

OLD = member("1", running=True, name=NAMES[1], leader=NAMES[1], version_problem="runs 0.9.0")
STOPPED = View(conf=conf(), disk=GOOD, members=NAMES, peers=(OLD, member("2")))


@pytest.mark.parametrize(
    "change",
    [
        {},
        {"disk": Disk()},
        {"disk": dataclasses.replace(GOOD, damage="a segment is corrupt")},
        {"disk": dataclasses.replace(GOOD, has_files=False)},
        {"running": Running(removed_by=NAMES[1])},
    ],
    ids=["start", "join", "damaged data", "missing data", "removed"],
)
def test_member_waits_instead_of_acting(change):
    view = dataclasses.replace(STOPPED, **change)
    upgraded = dataclasses.replace(view, peers=(dataclasses.replace(OLD, version_problem=""), member("2")))

    action = decide(view)

    assert isinstance(action, Wait)
    assert has_facts(f"{action.reason}; {action.remedy}", "1 runs 0.9.0", "stop-service")
    assert not isinstance(decide(upgraded), Wait)


def test_serving_member_continues_and_reports_the_problem():
    action = decide(dataclasses.replace(STOPPED, running=Running("voter", NAMES[2])))

    assert isinstance(action, Serve)
    assert action.notice.topic == "version"


def test_newer_epoch_still_stops_the_node():
    assert isinstance(decide(dataclasses.replace(STOPPED, heard_epoch=E2)), Supersede)


def test_departed_member_blocks_nothing():
    without_it = conf(db_bind_addresses={"0": "10.0.0.10", "2": "10.0.0.12"}, departed=("1",))

    assert isinstance(decide(dataclasses.replace(STOPPED, conf=without_it)), Start)
