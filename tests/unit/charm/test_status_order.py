"""Whatever else is wrong, the part of a status that `juju status` shows has the most serious fact and its remedy.

Each test runs a hook on the leader unit with one state of the cluster, and with none, one, most or all of the
other conditions.
"""

from __future__ import annotations

import dataclasses
import enum
import json
from typing import Any

import pytest
from ops import testing

from backup import last_backup
from dbaccessor.member.policy import remedies
from dbaccessor.problems.catalogue import POINTER, Code
from dbaccessor.problems.problem import Problem
from dbaccessor.status import Stall
from fakes.charm_machine import FOUNDED, OWN, SECRET, Machine, relation, state
from message_facts import has_facts
from samples import rewording, situations, statuses

UNITS = {str(n): f"ha-controller/{10 + n}" for n in range(7)}
CONF = situations.conf(units=UNITS)


class Rank(enum.IntEnum):
    LOST_DATA = enum.auto()
    STOPS_WRITES = enum.auto()
    BLOCKS_THE_UNIT = enum.auto()
    MEMBER_FAULT = enum.auto()
    WILL_STOP_WRITES = enum.auto()
    WORKLOAD_FAULT = enum.auto()
    PRECAUTION = enum.auto()
    NOT_HA = enum.auto()
    ZONES = enum.auto()
    WARNING = enum.auto()
    NOTE = enum.auto()


@dataclasses.dataclass(frozen=True)
class Condition:
    """A problem or note. `unit` and `app` are the fact and remedy that each status must show if nothing is worse."""

    rank: Rank
    unit: tuple[str, ...] = ()
    app: tuple[str, ...] = ()
    cluster: dict[str, Any] = dataclasses.field(default_factory=dict)
    document: dict[str, Any] = dataclasses.field(default_factory=dict)
    levels: tuple[str, str] = ("active", "active")


def members(*roles: str, silent: str = "", problem: str = "") -> list[dict[str, Any]]:
    """Return members with these roles. The first is the local one, and the last has the `problem`."""
    listed = [
        {"controller-id": i, "unit": unit, "role": role, "here": i == "0", "answers": i not in silent}
        for (i, unit), role in zip(UNITS.items(), roles, strict=False)
    ]
    listed[-1]["problem"] = problem
    return listed


def degraded(
    problem: Problem | None, may_lose: int = 0, others: tuple[Problem, ...] = (), **more: Any
) -> dict[str, Any]:
    return {"health": "degraded", "ha": may_lose > 0, "may-lose": may_lose, **statuses.verdict(problem, *others)} | more


def no_quorum(silent: str) -> dict[str, Any]:
    verdict = remedies.no_quorum(CONF, list(silent), UNITS)
    return degraded(verdict, health="no-quorum", leader=None, members=members(*SEVEN, silent=silent))


def both(rank: Rank, *facts: str, **more: Any) -> Condition:
    return Condition(rank, facts, facts, **more)


THREE = ("voter",) * 3
SEVEN = (*THREE, "stand-by", "stand-by", "spare", "spare")
BLOCKED = ("blocked", "blocked")
FULL_DISK = "the disk that holds /var/lib/ha-controller is full: it needs 24 MiB and free inodes"
LXD_ERROR = "cannot start machine 12: LXD's project machines has no image with the alias ubuntu/24.04"


def cluster_states() -> dict[str, Condition]:
    stall = degraded(
        remedies.stalled(Stall(1900, 1, 120 << 20), UNITS["1"], can_stop_leader=True),
        may_lose=1,
        stall={"seconds": 1900},
    )
    rival = statuses.wait("epoch", Code.RIVAL_EPOCH(name=UNITS["1"], theirs="2/9f1c2a7b", ours="2/77e0b3d4"))
    return {
        "healthy": Condition(Rank.NOTE, ("3/3 nodes",), ("3 voters", "may lose 1")),
        "split": both(
            Rank.STOPS_WRITES,
            "rival epochs",
            POINTER,
            cluster=degraded(Code.SPLIT(CONF, names=remedies.named(CONF, ["1"]))),
            document={"state": "waiting", "waits": [rival]},
            levels=("waiting", "waiting"),
        ),
        "two down": both(
            Rank.STOPS_WRITES, "no quorum", UNITS["2"], "revive", "lost units", cluster=no_quorum("12"), levels=BLOCKED
        ),
        "six down": both(Rank.STOPS_WRITES, "no quorum", POINTER, cluster=no_quorum("123456"), levels=BLOCKED),
        "stall": both(Rank.STOPS_WRITES, "stalled", "check the network", UNITS["1"], cluster=stall),
        "one of three down": both(
            Rank.MEMBER_FAULT,
            f"{UNITS['2']} is not responding",
            "revive",
            "lost units",
            cluster=degraded(remedies.not_responding(CONF, ["2"]), members=members(*THREE, silent="2")),
        ),
        "three of seven down": both(
            Rank.MEMBER_FAULT,
            UNITS["6"],
            "not responding",
            POINTER,
            cluster=degraded(remedies.not_responding(CONF, list("456")), 1, members=members(*SEVEN, silent="456")),
        ),
        "one stopped": both(
            Rank.MEMBER_FAULT,
            "stopped on purpose",
            f"juju run {UNITS['2']} start-service",
            cluster=degraded(remedies.not_responding(CONF, ["2"], {"2": "hold"}), members=members(*THREE, silent="2")),
        ),
        "a full disk elsewhere": Condition(
            Rank.MEMBER_FAULT,
            app=("not HA", UNITS["2"], "is full", "24 MiB"),
            cluster=degraded(
                None,
                others=(Code.MEMBER_UNHEALTHY(detail=FULL_DISK).about(UNITS["2"]),),
                members=members(*THREE, problem=FULL_DISK),
            ),
        ),
        "failed job": both(
            Rank.WORKLOAD_FAULT,
            "job nightly-report failed",
            "hactl jobs",
            cluster=degraded(Code.JOB_FAILING(detail="job nightly-report failed"), 1),
        ),
        "LXD error": both(
            Rank.WORKLOAD_FAULT,
            "cannot start machine",
            POINTER,
            cluster=degraded(Code.PROVIDER_FAILING(name=UNITS["1"], detail=LXD_ERROR), 1),
        ),
        "one member": Condition(
            Rank.NOT_HA,
            app=("not HA", "add units until there are three"),
            cluster={
                "ha": False,
                "may-lose": 0,
                **statuses.verdict(None, Code.TOO_FEW_MEMBERS()),
                "members": members("voter"),
            },
        ),
        "one zone": Condition(
            Rank.ZONES,
            app=("losing zone eu-central-1a", "use three zones"),
            cluster={**statuses.verdict(None, Code.CRITICAL_ZONE(zones="eu-central-1a")), "members": members(*SEVEN)},
        ),
    }


CLUSTER_STATES = cluster_states()
NEARLY_FULL = {"name": "app-inventory", "size-bytes": 900 << 20, "limit-bytes": 1024 << 20}
OTHER_CONDITIONS = {
    "lost cluster": both(
        Rank.LOST_DATA, "empty cluster", "restore a backup", "juju run control/leader accept-data-loss"
    ),
    "data put aside": Condition(Rank.LOST_DATA, unit=("/var/lib/ha-controller/aside", "writes", "move it")),
    "invalid option": Condition(Rank.BLOCKS_THE_UNIT, unit=("application-database-mib", "5120")),
    "nearly full": Condition(
        Rank.WILL_STOP_WRITES,
        app=("app-inventory", "full", "raise application-database-mib"),
        document={"nearly-full": [NEARLY_FULL]},
    ),
    "dropped": Condition(
        Rank.PRECAUTION, app=("dropped 18, 19", "machines off", "hactl status"), cluster={"dropped": ["18", "19"]}
    ),
    "failed backup": Condition(Rank.WARNING, unit=("backup failed", "No space left")),
    "last backup": Condition(Rank.NOTE, unit=("last backup", "UTC")),
    "pending unit": Condition(Rank.NOTE),
}
LESSER_CONDITIONS = tuple(name for name, condition in OTHER_CONDITIONS.items() if condition.rank > Rank.BLOCKS_THE_UNIT)
COMBINATIONS = [(), *((name,) for name in OTHER_CONDITIONS), LESSER_CONDITIONS, tuple(OTHER_CONDITIONS)]


def run_hook(
    machine: Machine, cluster_state: Condition, names: tuple[str, ...], addresses: tuple[str, ...] = ("10.0.0.4/24",)
) -> testing.State:
    machine.controllerd.serve(members=3)
    document: dict[str, Any] = machine.controllerd.status
    for condition in (cluster_state, *(OTHER_CONDITIONS[name] for name in names)):
        document |= condition.document
        document["cluster"] |= condition.cluster
    if "data put aside" in names:
        directory = machine.state_dir / "aside" / "dqlite-20260101T000000Z-superseded"
        directory.mkdir(parents=True)
        (directory / "identity.json").write_text(json.dumps({"epoch": {"number": 1, "tag": "00"}}))
    if "failed backup" in names:
        last_backup.remember("No space left on device")
    elif "last backup" in names:
        last_backup.remember()
    if "pending unit" in names:
        machine.units(0, 21)
    app = dataclasses.replace(FOUNDED, data_lost_on="2026-01-01" if "lost cluster" in names else "")
    config = {"application-database-mib": 0} if "invalid option" in names else {}
    given = dataclasses.replace(state(relation(app, OWN), *addresses, config=config), secrets={SECRET})
    with machine.controllerd:
        return machine.run(machine.context.on.update_status(), given)


def visible(machine: Machine, message: str) -> str:
    """Return the message as `juju status` shows it on a real machine."""
    message = message.replace(str(machine.state_dir), "/var/lib/ha-controller")
    return message if len(message.encode()) <= 120 else f"{message.encode()[:117].decode(errors='replace')}..."


@pytest.mark.parametrize("names", COMBINATIONS, ids=lambda names: ", ".join(names) or "nothing else")
@pytest.mark.parametrize("cluster_state", CLUSTER_STATES.values(), ids=CLUSTER_STATES)
def test_most_serious_fact_and_its_remedy_are_visible(
    machine: Machine, cluster_state: Condition, names: tuple[str, ...]
):
    out = run_hook(machine, cluster_state, names)

    unit_level, app_level = cluster_state.levels
    unit_level = "blocked" if "invalid option" in names else unit_level
    levels = BLOCKED if "lost cluster" in names else (unit_level, app_level)
    assert (out.unit_status.name, out.app_status.name) == levels
    # Notes belong to the status of an active node, which a blocked unit shows only during a stall.
    has_notes = unit_level == "active" or "stall" in cluster_state.cluster
    others = [OTHER_CONDITIONS[name] for name in names if name != "data put aside" or has_notes]
    if "lost cluster" in names:
        brief = ("empty cluster", "--format=yaml")
        others = [Condition(Rank.LOST_DATA, brief * (unit_level != "active"), brief * (app_level != "active")), *others]
    conditions = sorted([*others, cluster_state], key=lambda condition: condition.rank)
    for status, facts in (
        (out.unit_status, next((condition.unit for condition in conditions if condition.unit), ("nodes",))),
        (out.app_status, next(condition.app for condition in conditions if condition.app)),
    ):
        assert has_facts(visible(machine, status.message), *facts)


def test_data_put_aside_does_not_hide_the_last_backup(machine: Machine):
    out = run_hook(machine, CLUSTER_STATES["healthy"], ("data put aside", "last backup"))

    assert has_facts(visible(machine, out.unit_status.message), "aside", "3/3 nodes", "last backup", "UTC")


@pytest.mark.parametrize(("outage", "fact"), [("split", "rival epochs"), ("two down", "no quorum")])
def test_unit_that_is_blocked_during_an_outage_also_says_why(machine: Machine, outage: str, fact: str):
    out = run_hook(machine, CLUSTER_STATES[outage], ("invalid option",))

    assert has_facts(out.unit_status.message, fact, "application-database-mib")


def test_binding_that_may_have_caused_an_outage_comes_before_it(machine: Machine):
    out = run_hook(machine, CLUSTER_STATES["two down"], (), addresses=("10.0.1.4/24", "10.0.9.4/24"))

    assert has_facts(visible(machine, out.unit_status.message), "juju bind")


def test_lost_data_does_not_hide_an_outage(machine: Machine):
    out = run_hook(machine, CLUSTER_STATES["two down"], ("lost cluster",))

    assert has_facts(visible(machine, out.app_status.message), "data lost", "--format=yaml", "no quorum")
    assert has_facts(out.app_status.message, "revive", "restore a backup", "accept-data-loss")


def test_dropped_machines_are_visible_while_one_member_is_left(machine: Machine):
    out = run_hook(machine, CLUSTER_STATES["one member"], ("dropped",))

    assert has_facts(visible(machine, out.app_status.message), "keep their machines off", "hactl status", "not HA")


@pytest.mark.parametrize("name", ["nothing else", "invalid option", "lost cluster"])
@pytest.mark.parametrize("state_name", ["healthy", "split", "two down", "stall", "one of three down", "one member"])
def test_rewording_changes_no_level(machine: Machine, monkeypatch: pytest.MonkeyPatch, state_name: str, name: str):
    rewording.reword_everything(monkeypatch)
    cluster_state = cluster_states()[state_name]

    out = run_hook(machine, cluster_state, (name,) if name in OTHER_CONDITIONS else ())

    expected = {"invalid option": ("blocked", cluster_state.levels[1]), "lost cluster": BLOCKED}
    assert (out.unit_status.name, out.app_status.name) == expected.get(name, cluster_state.levels)
    assert "blah" in out.app_status.message
