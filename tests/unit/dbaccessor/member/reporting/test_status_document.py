"""The status document: the dependency engine report under Juju's names, the cluster's health, and advice."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from dbaccessor.cli import status_view
from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.policy import headline
from dbaccessor.member.policy.actions import Wait
from dbaccessor.member.policy.decide import decide
from dbaccessor.member.policy.situation import View
from dbaccessor.member.reporting import status_document
from dbaccessor.network.dial import AddressBook
from dbaccessor.network.handshake import Answer, RolesReport
from dbaccessor.state.identity import Epoch, Known, controller_of
from dbaccessor.status import Cluster, Stall, Status, Workers
from dbaccessor.support import compatible_versions
from message_facts import has_facts
from samples import rewording
from samples.situations import GOOD, LONELY, ME, NAMED, NAMES, conf, silent
from samples.statuses import typed

SUPPORTED = {"version": compatible_versions.OLDEST}


def document(**changes: Any) -> dict[str, Any]:
    def member(number: int, role: str) -> dict[str, Any]:
        return {
            "dqlite-id": 2**63 - 1 - number,
            "address": f"10.6.6.{number}:17666",
            "role": role,
            "leader": number == 0,
            "here": number == 2,
        }

    cluster = {
        "members": [member(0, "voter"), member(1, "voter"), member(2, "stand-by")],
        "leader": "0",
        "may-lose": 0,
        "epoch": {"number": 1, "tag": "9f"},
    }
    return {
        "state": "serving",
        "reason": "all is well",
        "leader-changes": 4,
        "ready-seconds": 1.5,
        "last-handover": None,
        "log-frames": None,
        "conf": {"generation": 7},
        "cluster": cluster,
    } | changes


def test_engine_report_has_the_juju_keys_and_our_own():
    databases = {"controller": {"last-ping-attempts": 1}}

    assert status_document.engine_report(typed(document()), databases) == {
        "leader": "10.6.6.0:17666",
        # As text: a reader of JSON may have no 64-bit integers.
        "leader-id": "9223372036854775807",
        "leader-role": "voter",
        "leader-changes": 4,
        "state": "serving",
        "reason": "all is well",
        "role": "stand-by",
        "members": {"voter": 2, "stand-by": 1, "spare": 0},
        "quorum-margin": 0,
        "ready-seconds": 1.5,
        "last-handover": None,
        "log-frames": None,
        "epoch": {"number": 1, "tag": "9f"},
        "generation": 7,
        "databases": databases,
    }


def test_engine_report_has_the_same_keys_without_cluster_or_leader():
    alone = status_document.engine_report(typed(document(cluster=None)), {})
    leaderless = document()
    leaderless["cluster"]["leader"] = None
    for each in leaderless["cluster"]["members"]:
        each["leader"] = False

    assert alone.keys() == status_document.engine_report(typed(document()), {}).keys()
    assert (alone["leader"], alone["quorum-margin"], alone["epoch"]) == ("", -1, None)
    found = status_document.engine_report(typed(leaderless), {})
    assert (found["leader"], found["leader-id"], found["quorum-margin"]) == ("", "", -1)


MEMBERS = tuple(Member(100 + n, name, Role.VOTER) for n, name in enumerate(NAMES))
LEADER = NAMES[0]


def section_of(view: Any, dropped: Iterable[str] = (), **more: Any) -> Cluster:
    left_behind = [Known(i, f"controller-{i}-1", "") for i in dropped]
    document = status_document.StatusDocument(
        roster=SimpleNamespace(conf=more.get("conf"), conf_problem=None, known=SimpleNamespace(dropped=left_behind)),
        dialer=SimpleNamespace(book=AddressBook(), keyring=None),
        node=SimpleNamespace(running=True),
        disk=SimpleNamespace(free_bytes=None),
        drain=SimpleNamespace(reason=None),
        database_sizes=SimpleNamespace(nearly_full=(), free_pages=(), being_replaced=()),
        wal=SimpleNamespace(frames=None),
        status_record=SimpleNamespace(section=lambda: typed({"state": "serving", "waits": more.get("waits", ())})),
        cluster_view=lambda: view,
    )
    return document.build().cluster


def view_of(own, members, answering, leader, changes, unchanged_seconds=600.0):
    """Return controller 0's view. `changes` overrides fields in each controller's response."""
    facts = tuple(MemberFact(m.dqlite_id, m.name, str(m.role)) for m in members)
    usual = {"accepted": True, "running": True, "cluster_uuid": own.cluster_uuid, "epoch": own.epoch, "leader": leader}
    answers = {str(n): Answer(**{**usual, **SUPPORTED, "dqlite_id": 100 + n, **changes.get(n, {})}) for n in answering}
    own_answer = answers.pop("0")
    unchanged = {controller_of(m.name): unchanged_seconds for m in members}
    return ClusterView(own, Probe(leader, facts), answers, own=own_answer, unchanged_seconds=unchanged)


def told(answering: set[int], leader: str = "", state: str = "member", **more: Any) -> tuple[str, str, str]:
    """Return the health, problem and advice for controller 0's cluster while these controllers' nodes respond."""
    own = msgspec.structs.replace(ME, state=state)
    view = view_of(own, MEMBERS, answering, leader, more.get("answers", {}), more.get("unchanged_seconds", 600.0))
    section = section_of(view, **more)
    return section.health, section.problem, section.advice


REVIVE = "revive controller {}, or remove permanently lost units"
STOP = {"for": "listen", "reason": "another process listens there", "remedy": "stop the other process"}

STARTING = {"for": "leader", "reason": "no quorum until controller 3 has started", "remedy": ""}


@pytest.mark.parametrize(
    ("answering", "more", "expected"),
    [
        ({0, 1}, {"leader": LEADER}, ("degraded", "controller 2 is not responding", REVIVE.format("2"))),
        ({0}, {}, ("no-quorum", "no quorum: controllers 1, 2 are not responding", REVIVE.replace(" {}", "s 1, 2"))),
        # An election takes less than a second.
        ({0, 1}, {}, ("no-quorum", "", "")),
        ({0, 1, 2}, {"state": "joining"}, ("degraded", "", "")),
        # Juju does not know these units any more, or removes them.
        (
            {0},
            {"conf": conf(departed=("2",))},
            ("no-quorum", "no quorum: controller 1 is not responding", REVIVE.format("1")),
        ),
        (
            {0},
            {"conf": conf(departed=("1",), leaving=("2",))},
            ("no-quorum", "no quorum: controllers 1, 2 are being removed", ""),
        ),
        ({0, 1}, {"leader": LEADER, "conf": conf(leaving=("2",))}, ("degraded", "controller 2 is being removed", "")),
        ({0}, {"waits": (STOP,)}, ("no-quorum", STOP["reason"], STOP["remedy"])),
        ({0}, {"waits": (STARTING,)}, ("no-quorum", STARTING["reason"], "")),
    ],
)
def test_health_problem_and_advice_for_each_situation(
    answering: set[int], more: dict[str, Any], expected: tuple[str, str, str]
):
    assert told(answering, **more) == expected


@pytest.mark.parametrize(
    ("answers", "cause"),
    [
        ({2: {"ailing": "its disk hangs"}}, "its disk hangs"),
        ({2: {"ailing": "its disk rejects writes", "running": False}}, "its disk rejects writes"),
        ({0: {"roles": RolesReport(frozenset({102}))}, 2: {"ailing": "its disk hangs"}}, "its disk hangs"),
        ({0: {"roles": RolesReport(frozenset({102}))}, 2: {"leader": ""}}, "it is not storing new writes"),
        ({0: {"roles": RolesReport(frozenset({102}), refusing=frozenset({102}))}}, "it is rejecting new writes"),
    ],
)
def test_voter_that_stores_nothing_is_named_and_leaves_no_margin(answers, cause):
    section = section_of(view_of(ME, MEMBERS, {0, 1, 2}, LEADER, answers))

    assert (section.health, section.may_lose, section.ha) == ("degraded", 0, False)
    assert section.advice.startswith(f"controller 2: {cause}")


def test_cluster_with_a_rival_epoch_is_not_healthy():
    rival = {"epoch": Epoch(ME.epoch.number, "another"), "leader": NAMES[2]}

    section = section_of(view_of(ME, MEMBERS[:1], {0, 2}, LEADER, {2: rival}))

    assert section.health == "degraded"
    assert has_facts(section.problem, "split", "controller 2", "rival epoch")


def test_advice_names_the_pending_role_change():
    members = (*MEMBERS[:2], Member(102, NAMES[2], Role.STANDBY))
    answers = {0: {"roles": RolesReport(pending=f"waiting for {NAMES[2]} to catch up")}}

    section = section_of(view_of(ME, members, {0, 1, 2}, LEADER, answers))

    assert has_facts(section.advice, "roles", "controller 2", "catch up")


@pytest.mark.parametrize(("zones", "advice"), [("abc", ""), ("aba", "losing zone a stops writes: use three zones")])
def test_a_zone_with_a_majority_of_the_voters_is_named(zones, advice):
    answers = {n: {"failure_domain": zone} for n, zone in enumerate(zones)}

    assert told({0, 1, 2}, LEADER, answers=answers) == ("healthy", "", advice)


def test_lost_quorum_has_the_same_text_in_status_and_wait():
    """The worker decides only after the hold. Until then, the status document derives the text itself."""
    view = View(conf=NAMED, disk=GOOD, running=LONELY, peers=(silent("1"), silent("2")), members=NAMES)

    wait = decide(view)

    assert isinstance(wait, Wait)
    assert (wait.reason, wait.remedy) == told({0}, conf=NAMED)[1:]


def test_controllers_are_sorted_numerically():
    ids = ["10", "0", "2", "1"]
    members = tuple(Member(100 + int(i), f"controller-{i}-{100 + int(i)}", Role.VOTER) for i in ids)
    view = view_of(ME, members, {0}, "", {})

    section = section_of(view, ids)

    assert list(section.dropped) == [m.controller_id for m in section.members] == ["0", "1", "2", "10"]
    assert section.problem == "no quorum: controllers 1, 2, 10 are not responding"


@pytest.mark.parametrize(("others_have_a_leader", "health"), [(True, "degraded"), (False, "no-quorum")])
def test_member_whose_disk_is_full_reports_a_lost_quorum_only_if_no_other_leads(others_have_a_leader, health):
    disk = {"for": "disk", "reason": "the disk of /var is full", "remedy": "free up space there"}
    facts = tuple(MemberFact(m.dqlite_id, m.name, "voter") for m in MEMBERS)
    answers = {1: {"leading": others_have_a_leader, "name": NAMES[1], "members": facts}}

    assert told({0, 1, 2}, answers=answers, waits=(disk,)) == (health, disk["reason"], disk["remedy"])


def test_a_listed_member_of_another_cluster_degrades_the_health():
    wait = {"for": "cluster", "since": "", "reason": "member 3 has other data", "remedy": "correct the member list"}

    assert told({0, 1, 2}, LEADER, waits=[wait]) == ("degraded", wait["reason"], wait["remedy"])


def test_a_provider_problem_degrades_the_health_and_names_its_controller():
    health, problem, _ = told({0, 1, 2}, LEADER, answers={2: {"workers": Workers(provider_problem="LXD is down")}})

    assert health == "degraded"
    assert has_facts(problem, "controller 2", "LXD is down")


UNITS = {"0": "ha/2", "1": "ha/0", "2": "ha/1"}


def test_silent_controllers_are_named_by_their_units():
    _, problem, advice = told({0}, conf=conf(units=UNITS))

    assert has_facts(problem, "ha/0, ha/1")
    assert has_facts(advice, "revive ha/0, ha/1")


@pytest.mark.parametrize(("answering", "leader"), [({0, 1}, LEADER), ({0}, "")])
def test_no_repair_is_advised_while_a_silent_unit_may_be_rebooting(answering: set[int], leader: str):
    _, problem, advice = told(answering, leader, conf=conf(units=UNITS), unchanged_seconds=30.0)

    assert has_facts(problem, "ha/1", "not responding")
    assert "revive" not in advice and "remove" not in advice
    assert bool(advice) == (not leader), "the API fails fast only if the status has advice"


def test_a_removed_unit_is_not_revived_while_its_departure_waits():
    waiting = conf(units=UNITS, removed=("2",), pending_units=("ha/3",))

    assert told({0, 1}, LEADER, conf=waiting) == ("degraded", "ha/1 is being removed", "")


@pytest.mark.parametrize(("count", "awaited"), [(1, "ha-controller/13"), (3, "3 new units")])
def test_lost_quorum_first_says_that_writes_resume_with_the_pending_units(count: int, awaited: str):
    pending_units = tuple(f"ha-controller/{13 + n}" for n in range(count))

    _, problem, advice = told({0}, conf=conf(units=UNITS, removed=("1", "2"), pending_units=pending_units))

    assert has_facts(problem, "no quorum", "resume", awaited, "started")
    assert has_facts(advice, "if", "stuck", "--force")
    assert len(f"{problem}; {advice}") <= 120, "`juju status` would truncate the remedy"


@pytest.mark.parametrize(("silent_seconds", "is_joining"), [(1.0, True), (600.0, False)])
def test_new_spare_is_not_reported_as_failed_before_it_can_be_reached(silent_seconds: float, is_joining: bool):
    members = (*MEMBERS, Member(103, "controller-3-103", Role.SPARE))
    view = view_of(ME, members, {0, 1, 2}, LEADER, {}, silent_seconds)

    section = section_of(view, conf=conf(units={**UNITS, "3": "ha/9"}))

    assert section.health == "degraded"
    assert ("ha/9 to join" if is_joining else "revive ha/9") in section.advice
    assert bool(section.problem) != is_joining


@pytest.mark.parametrize("changes", [{"removed": ("1",)}, {"leaving": ("1", "2")}])
def test_pending_unit_is_not_blamed_while_a_silent_unit_still_exists(changes: dict[str, object]):
    assert "ha/3" not in " ".join(told({0}, conf=conf(units=UNITS, pending_units=("ha/3",), **changes)))


@pytest.mark.parametrize(
    ("changes", "needs_units"),
    [
        ({"units": UNITS}, False),
        ({"units": {"0": "ha/0"}, "pending_units": ("ha/1", "ha/2")}, False),
        ({"units": {"0": "ha/0"}, "pending_units": ("ha/1",)}, True),
        ({"units": UNITS, "leaving": ("1",)}, True),
        ({"units": {"0": "ha/0", "7": "ha/7", "8": "ha/8"}}, False),
        ({"units": {"0": "ha/0", "7": "ha/7"}, "pending_units": ("ha/7",)}, True),
    ],
)
def test_more_units_are_advised_only_if_fewer_than_three_exist(changes: dict[str, object], needs_units: bool):
    section = section_of(view_of(ME, MEMBERS[:1], {0}, LEADER, {}), conf=conf(**changes))

    assert section.advice.startswith("not HA")
    assert ("add units" in section.advice) == needs_units


def stalled(answering, seconds=12, leader=LEADER):
    return told(answering, leader, answers={0: {"stall": Stall(seconds, 2, 4 << 20)}})


def test_stall_degrades_the_cluster_and_names_its_duration_size_and_remedy():
    health, problem, advice = stalled({0, 1, 2}, seconds=75)

    assert health == "degraded"
    assert has_facts(problem, "stalled", "1 min", "4.0 MiB")
    assert has_facts(advice, "network", "controller 0", "disks", "stop controller 0")


def test_stall_message_does_not_change_every_second():
    assert stalled({0, 1, 2}, seconds=12) == stalled({0, 1, 2}, seconds=25)


def test_stall_keeps_other_problems_and_does_not_advise_losing_the_quorum():
    _, problem, advice = stalled({0, 1})

    assert has_facts(problem, "stalled")
    assert has_facts(advice, "controller 2 is not responding", "revive it")
    assert "stop" not in advice


def test_stall_does_not_hide_a_lost_quorum():
    assert stalled({0}, leader="") == told({0})


def test_rewording_changes_no_health_level_or_order(monkeypatch: pytest.MonkeyPatch):
    troubles = (
        {},
        {0: {"stall": Stall(40)}},
        {1: {"ailing": "its disk hangs"}},
        {1: {"leader": ""}},
        {1: {"workers": Workers(job_problem="job a failed")}},
        {1: {"workers": Workers(problem="worker a keeps failing")}},
    )
    confs = (conf(units=UNITS), conf(departed=("1", "2")), conf(leaving=("2",)), conf(db_bind_addresses={"0": "::1"}))

    def outcomes() -> Iterable[tuple[object, str]]:
        for members, answering, leader, trouble, configuration, seconds in itertools.product(
            (MEMBERS, MEMBERS[:1], MEMBERS[1:]),
            ({0}, {0, 1}, {0, 1, 2}),
            ("", *NAMES[:2]),
            troubles,
            confs,
            (1.0, 600.0),
        ):
            section = section_of(view_of(ME, members, answering, leader, trouble, seconds), conf=configuration)
            status = Status(state="serving", cluster=section)
            lines = msgspec.structs.astuple(headline.summarize(status))
            shown = [(line.level, [problem.code for problem in line.problems]) for line in lines]
            yield (section.health, status_view.exit_code(status), section.restart_problem(), shown), lines[1].text

    before, old_texts = zip(*outcomes(), strict=True)
    rewording.reword_everything(monkeypatch)
    after, new_texts = zip(*outcomes(), strict=True)

    assert after == before
    assert set(new_texts) != set(old_texts)
    assert {level for *_, shown in before for level, _ in shown} == {"active", "waiting", "blocked"}


@pytest.mark.parametrize(("answering", "holder"), [({0, 1, 2}, 0), ({0, 1, 2}, 1), ({0, 1}, 0)])
def test_cluster_is_degraded_while_acknowledged_writes_are_only_in_aside(answering, holder):
    answers = {holder: {"controller_id": str(holder), "lost_writes": "/state/aside/old"}}

    health, problem, advice = told(answering, LEADER, answers=answers)

    assert health == "degraded"
    assert f"only controller {holder} has" in problem + advice and "/state/aside/old" in advice
