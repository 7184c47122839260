"""The status lines and action results that the operator reads."""

import msgspec
import ops
import pytest

import unit_status
from control_socket import Status
from dbaccessor.epoch import Epoch
from dbaccessor.problems import status_line
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Level, Problem
from dbaccessor.status import Cluster, Conf, Headline, Line, Member

MEMBERS = tuple(Member(controller_id=str(n), role="voter", leader=not n, answers=True) for n in range(3))
HEALTHY = Cluster(uuid="u-1", leader="0", health="healthy", ha=True, may_lose=1, members=MEMBERS)
SERVING = Status(state="serving", dqlite_version="1.18.7", cluster=HEALTHY)


def replaced(value: Status | Cluster, **changes: object):  # type: ignore[no-untyped-def]
    return msgspec.structs.replace(value, **changes)


def said(controller: Line, cluster: Line | None = None) -> Status:
    return msgspec.structs.replace(SERVING, headline=Headline(controller, cluster or controller))


def line(level: Level, text: str) -> Line:
    return status_line.render([Problem(level=level, text=text)])


LEADER, BLOCKED = line("active", "leader, 3/3 nodes"), line("blocked", "no quorum: controller 1 does not answer")


@pytest.mark.parametrize(
    ("status", "shown"),
    [
        (None, ops.WaitingStatus("controllerd is not responding yet")),
        (said(LEADER), ops.ActiveStatus(LEADER.text)),
        (said(BLOCKED), ops.BlockedStatus(BLOCKED.text)),
        # A controllerd that is too old keeps running after a refresh, and reports less.
        (said(Line("active", "leader")), ops.ActiveStatus("controllerd is serving")),
        (SERVING, ops.ActiveStatus("controllerd is serving")),
        (Status(state="starting"), ops.WaitingStatus("controllerd is starting")),
    ],
)
def test_of_node_shows_the_node_status_from_controllerd(status: Status | None, shown: ops.StatusBase):
    assert unit_status.of(*unit_status.from_node(status)) == shown


@pytest.mark.parametrize(
    ("status", "notes", "shown"),
    [
        (
            None,
            "",
            ops.WaitingStatus("see the units' status: the leader unit has no report from its own controllerd yet"),
        ),
        (said(LEADER, line("active", "3 voters")), "", ops.ActiveStatus("3 voters")),
        (said(LEADER, line("active", "3 voters")), "c/3 leaving", ops.ActiveStatus("3 voters; c/3 leaving")),
        (said(BLOCKED), "c/3 leaving", ops.BlockedStatus(f"{BLOCKED.text}; c/3 leaving")),
    ],
)
def test_of_cluster_shows_the_cluster_status_from_controllerd(status: Status | None, notes: str, shown: ops.StatusBase):
    assert (
        unit_status.of(*unit_status.from_cluster(status, ()), Code.INCOMPLETE_VIEW(detail=notes) if notes else None)
        == shown
    )


def test_action_results_are_flat_text_with_valid_juju_keys():
    serving = replaced(SERVING, cluster=replaced(HEALTHY, epoch=Epoch(2, "9f")), conf=Conf(generation=4), raw="{}")

    results = unit_status.action_results(replaced(serving, address_notes=("controller 2 …", "controller 3 …")))

    assert all(isinstance(value, str) for value in results.values())
    assert all(key == key.lower() and "_" not in key for key in results)
    assert (results["epoch"], results["generation"], results["voters"]) == ("2", "4", "3")
    assert results["address-notes"] == "controller 2 …; controller 3 …"


def test_action_results_without_a_cluster_give_the_reason():
    results = unit_status.action_results(Status(state="waiting", reason="no address yet"))

    assert (results["health"], results["members"], results["reason"]) == ("down", "0", "no address yet")


@pytest.mark.parametrize("count", [2, 3])
def test_of_cluster_advises_more_units_only_if_juju_has_fewer_than_three(count: int):
    status = said(LEADER, status_line.render([Code.CLUSTER(roles="1 voter"), Code.TOO_FEW_MEMBERS()]))

    message = unit_status.of(*unit_status.from_cluster(status, [f"c/{n}" for n in range(count)])).message

    assert message.startswith("1 voter; not HA")
    assert ("add units" in message) == (count < 3)
