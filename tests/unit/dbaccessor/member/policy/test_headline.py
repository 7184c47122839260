"""The two lines that `juju status` shows for a controller and its cluster, in each situation."""

from __future__ import annotations

from typing import Any

import pytest

from dbaccessor.member.policy import headline, remedies
from dbaccessor.problems.catalogue import Code
from dbaccessor.status import Headline, Line, Stall
from message_facts import has_facts
from samples import situations
from samples.statuses import typed, verdict, wait

REVIVE = "revive it, or remove permanently lost units"
UNANSWERED = "controller 2 is not responding"


def member(number: int, role: str = "voter", **changes: Any) -> dict[str, Any]:
    known = {"controller-id": str(number), "role": role, "leader": number == 0, "answers": True, "here": number == 1}
    return known | changes


THREE = (member(0), member(1), member(2))
TWO_OF_THREE = (member(0), member(1), member(2, answers=False))
DISK = wait("disk", Code.DISK_FULL(directory="/var", mib=24))
LOST = wait("listen", Code.NAME_NEEDS_TLS(detail="db1 is a name"))
EPOCH = wait("epoch", Code.OLD_EPOCH(detail="epoch 2 was started elsewhere").replace(remedy="", message=""))


def cluster(**changes: Any) -> dict[str, Any]:
    known = {"leader": "0", "health": "healthy", "ha": True, "may-lose": 1, "problem": "", "advice": "", "dropped": ()}
    return {**known, "members": THREE, **changes}


def degraded(**changes: Any) -> dict[str, Any]:
    return cluster(
        health="degraded", ha=False, members=TWO_OF_THREE, **verdict(remedies.not_responding(None, "2")), **changes
    )


def lines(state: str = "serving", **changes: Any) -> Headline:
    """Return the headline of controller 1."""
    shown = headline.summarize(typed({"state": state, "cluster": cluster(), **changes}))
    return Headline(shown.controller.as_shown, shown.cluster.as_shown)


@pytest.mark.parametrize(
    ("status", "controller", "of_cluster"),
    [
        ({}, "voter, 3/3 nodes", "3 voters; may lose 1"),
        (
            {"cluster": cluster(members=(member(0, here=True), member(1, "stand-by", here=False)))},
            "leader, 2/2 nodes",
            "1 voter, 1 stand-by; may lose 1",
        ),
        ({"cluster": cluster(members=(member(0),))}, "member, 1/1 nodes", "1 voter; may lose 1"),
        (
            {"cluster": cluster(ha=False, **verdict(None, Code.TOO_FEW_MEMBERS()))},
            "voter, 3/3 nodes",
            "3 voters; not HA: may lose 0; add units until there are three",
        ),
        (
            {"cluster": degraded()},
            f"voter, 2/3 nodes; {UNANSWERED}; {REVIVE}",
            f"not HA; degraded: {UNANSWERED}; {REVIVE}; 3 voters",
        ),
        (
            {"cluster": cluster(dropped=("2", "3"))},
            "voter, 3/3 nodes",
            "3 voters; may lose 1; dropped 2, 3: keep their machines off; see `hactl status`",
        ),
        ({"waits": (EPOCH,)}, "voter, 3/3 nodes; epoch 2 was started elsewhere", "3 voters; may lose 1"),
    ],
)
def test_a_controller_that_serves_is_active(status: dict[str, Any], controller: str, of_cluster: str):
    assert lines(**status) == Headline(Line("active", controller), Line("active", of_cluster))


def test_a_line_names_controllers_without_their_dqlite_ids():
    damaged = {"for": "data", "reason": "start of controller-1-7: metadata1 is damaged", "remedy": "start the others"}

    shown = lines("waiting", cluster=None, waits=(damaged,))

    assert shown.controller.level == "waiting"
    assert has_facts(shown.controller.text, "controller 1", "metadata1 is damaged", "start the others")


def test_a_line_names_a_node_by_its_unit():
    entry = {"for": "data", "reason": "waiting for controller-2-7", "remedy": ""}

    shown = lines("waiting", cluster=cluster(members=(member(2, unit="ha/5"),)), waits=(entry,))

    assert shown.controller.text == "waiting for ha/5"


@pytest.mark.parametrize(
    ("code", "is_fault"), [(Code.ROLES_CHANGING, False), (Code.UNSETTLED, False), (Code.MEMBER_UNHEALTHY, True)]
)
def test_cluster_line_says_degraded_only_for_a_fault(code: Code, is_fault: bool):
    problem = code(detail="the cause")

    text = lines(cluster=cluster(health="degraded", **verdict(None, problem))).cluster.text

    assert ("degraded" in text) == is_fault
    assert problem.text in text


def test_both_lines_report_reduced_fault_tolerance_during_a_replacement():
    shown = lines(cluster=cluster(ha=False, members=(member(1),), **verdict(None, Code.GROWING())))

    assert all(has_facts(line.text, "not HA", "new units") for line in (shown.controller, shown.cluster))


def test_remedy_for_two_silent_units_fits_in_juju_status():
    conf = situations.conf(units={"1": "controller/1", "2": "controller/2"})
    problem = remedies.no_quorum(conf, ["1", "2"], ["0", "1", "2"])

    summary = lines(cluster=cluster(leader=None, health="no-quorum", **verdict(problem)))

    assert has_facts(summary.controller.text[:117], "controller/1", "controller/2", "revive", "permanently lost")


def test_stall_and_leader_fit_in_juju_status_despite_other_problems():
    stalled = cluster(
        health="degraded",
        stall={"seconds": 31, "entries": 1, "size-bytes": 6 << 20},
        dropped=["3"],
        **verdict(remedies.stalled(Stall(31, 1, 6 << 20), "controller/5", can_stop_leader=True)),
    )

    shown = lines(cluster=stalled, workers={"problem": "no controller is responsible for model controller"})

    for line in (shown.controller, shown.cluster):
        assert has_facts(line.text[:117], "stalled", "30 s", "6.0 MiB", "network", "controller/5")
    assert has_facts(shown.cluster.text, "dropped 3")


def test_a_full_disk_blocks_a_member_although_it_has_a_leader():
    shown = lines(waits=(DISK,))

    assert shown.controller == Line("blocked", f"{DISK['reason']}; {DISK['remedy']}")
    assert shown.cluster == Line("active", "3 voters; may lose 1")


def test_unreachable_member_shows_its_own_problem_for_the_cluster():
    """It may reach the others, and knows the leader."""
    shown = lines(waits=(LOST,))

    assert shown.controller == shown.cluster == Line("blocked", f"{LOST['reason']}; {LOST['remedy']}")


@pytest.mark.parametrize(
    ("status", "level", "text"),
    [
        (
            {
                "cluster": degraded(leader=None)
                | {"health": "no-quorum", **verdict(remedies.no_quorum(None, "2", "12"))}
            },
            "blocked",
            f"no quorum: {UNANSWERED}; {REVIVE}",
        ),
        (
            {
                "cluster": cluster(
                    leader=None,
                    health="no-quorum",
                    **verdict(remedies.no_quorum(situations.conf(leaving=("2",)), "2", "12")),
                )
            },
            "waiting",
            "no quorum: controller 2 is being removed",
        ),
        (
            {"cluster": cluster(leader=None, health="no-quorum"), "reason": "an election may be in progress"},
            "waiting",
            "an election may be in progress",
        ),
        ({"state": "waiting", "waits": (LOST,)}, "blocked", f"{LOST['reason']}; {LOST['remedy']}"),
        ({"state": "waiting", "waits": (DISK,)}, "blocked", f"{DISK['reason']}; {DISK['remedy']}"),
        ({"state": "waiting", "waits": (EPOCH,), "conf": {"problem": "it is torn"}}, "waiting", "it is torn"),
        ({"state": "joining"}, "waiting", "controllerd is joining"),
    ],
)
def test_controller_that_does_not_serve_shows_why_in_both_lines(status: dict[str, Any], level: str, text: str):
    shown = lines(**status)

    assert shown.controller == shown.cluster == Line(level, text)  # type: ignore[arg-type]


def test_unit_without_a_cluster_does_not_claim_that_there_is_none():
    shown = lines("waiting", cluster=None, reason="there is no controller configuration file yet")

    assert shown.controller == Line("waiting", "there is no controller configuration file yet")
    assert shown.cluster.level == "waiting"
    assert has_facts(shown.cluster.text, "leader unit", "not joined")


@pytest.mark.parametrize(("limit_mib", "names_option"), [(1024, True), (5120, False)])
def test_line_for_a_nearly_full_database_does_not_change_as_it_grows(limit_mib: int, names_option: bool):
    def line(size_mib: int) -> Line:
        database = {"name": "shop", "size-bytes": size_mib << 20, "limit-bytes": limit_mib << 20}
        return lines(**{"nearly-full": [database]}).cluster

    shown = line(limit_mib - 100)

    assert shown == line(limit_mib - 50)
    assert shown.level == "active"
    assert "shop" in shown.text
    assert f"{limit_mib} MiB" in shown.text
    assert ("application-database-mib" in shown.text) == names_option


def test_data_that_no_controller_has_blocks_the_unit_and_the_application():
    shown = lines("waiting", cluster=None, waits=[wait("lost-data", Code.DATA_MISSING_EVERYWHERE())])

    assert shown.controller == shown.cluster
    assert shown.cluster.level == "blocked"
    assert has_facts(shown.cluster.text, "data is missing", "put it back")


def test_wait_for_a_leader_does_not_block_once_there_is_one():
    assert lines(waits=[wait("leader", remedies.no_quorum(None, "2", "12"))]).controller.level == "active"
