"""Chooses the problem to report when members are missing, and names members and commands for an operator. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from dbaccessor import timing
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.modes import Mode
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.phrases import CHARM, for_mode
from dbaccessor.problems.problem import Problem
from dbaccessor.status import NEARLY_FULL_PERCENT, VOTERS, DatabaseSize, Stall
from dbaccessor.support import natural_order

FALLBACK_SQLITE_VERSION: Final = "3.46.1"  # As in engine/sources.py.
# A stall's duration is rounded down to one of these, because each change to the status line triggers a charm hook.
_DURATIONS: Final = {3600: "1 h", 1800: "30 min", 600: "10 min", 300: "5 min", 120: "2 min", 60: "1 min", 30: "30 s"}
_MIB: Final = 1 << 20

# The Juju equivalent of each `dbaccessor` subcommand.
JUJU_COMMANDS: Final = {
    "add-member": "juju add-unit",
    "remove-member": "juju remove-unit",
    "replace-member": "juju remove-unit --force, then juju add-unit",
    "rebuild": "juju run UNIT rebuild-cluster",
}


def named(conf: ControllerConf | None, controller_ids: Iterable[str]) -> str:
    """Format these controllers for an operator, using Juju unit names (whose numbers may differ from the ids)."""
    units = conf.units if conf is not None else {}
    ids = natural_order.sort(controller_ids)
    names = [units[i] for i in ids if i in units]
    if without_unit := [i for i in ids if i not in units]:
        names.append(f"{for_mode(conf).noun}{'s' if len(without_unit) > 1 else ''} {', '.join(without_unit)}")
    return ", ".join(names)


def may_be_rebooting(conf: ControllerConf | None, unchanged_seconds: float) -> bool:
    """Return whether it is too early to advise a repair. Only the charm waits, as Juju shows advice unprompted."""
    return for_mode(conf) is CHARM and unchanged_seconds < timing.REBOOT_SECONDS


def not_responding(
    conf: ControllerConf | None,
    silent: Collection[str],
    absences: Mapping[str, str] = {},
    *,
    has_quorum: bool = True,
    rebooting: Collection[str] = (),
) -> Problem:
    """Return the problem with controllers that are not responding.

    A controller whose unit is being removed cannot be revived, so it is named only if no other controller is silent.
    `rebooting` are the controllers for which it is too early to advise a repair.
    """
    leaving_ids = (*conf.departed, *conf.leaving, *conf.removed) if conf is not None else ()
    staying_ids = natural_order.sort(i for i in silent if i not in leaving_ids)
    if missing_ids := [i for i in staying_ids if not absences.get(i)]:
        failed_ids = [i for i in missing_ids if i not in rebooting]
        code = Code.NOT_RESPONDING if has_quorum else Code.NO_QUORUM if failed_ids else Code.NO_QUORUM_RECENT
        them = named(conf, failed_ids) if failed_ids != missing_ids else ""
        return code(conf, **_subject(conf, missing_ids), them=them, is_overdue=bool(failed_ids))
    if staying_ids:
        problems = _announced_absences(conf, {i: absences[i] for i in staying_ids})
    else:
        problems = [Code.MEMBER_LEAVING(**_subject(conf, silent))]
    text = "; ".join(problem.text for problem in problems)
    if has_quorum:
        return problems[0].replace(text=text, message="; ".join(map(str, problems)))
    return Code.NO_QUORUM_ABSENT(detail=text, advice=problems[0].remedy)


def _announced_absences(conf: ControllerConf | None, absences: Mapping[str, str]) -> list[Problem]:
    """Return a problem for each kind of absence. Only the first can have a remedy."""
    held_ids = [i for i in absences if absences[i] == "hold"]
    units = " ".join(conf.units.get(i, "UNIT") if conf is not None else "UNIT" for i in held_ids)
    problems = [Code.MEMBER_HELD(**_subject(conf, held_ids), units=units)] if held_ids else []
    if stopped_ids := [i for i in absences if absences[i] not in ("hold", "restart")]:
        problems.append(Code.MEMBER_SHUT_DOWN(**_subject(conf, stopped_ids)))
    if restarting_ids := [i for i in absences if absences[i] == "restart"]:
        problems.append(Code.MEMBER_RESTARTING(**_subject(conf, restarting_ids)))
    return problems


def _subject(conf: ControllerConf | None, controller_ids: Collection[str]) -> dict[str, object]:
    return {"names": named(conf, controller_ids), "count": len(controller_ids)}


def no_quorum(
    conf: ControllerConf | None,
    silent: Collection[str],
    members: Collection[str],
    absences: Mapping[str, str] = {},
    rebooting: Collection[str] = (),
) -> Problem:
    """Return the problem of a cluster that has no quorum because the `silent` controllers are not responding.

    A silent controller that is not in `members` has not joined yet, so it is reported as starting, not as failed.
    """
    lost_ids = [i for i in silent if i in members]
    if not lost_ids:
        return Code.NO_QUORUM_STARTING(**_subject(conf, silent))
    if conf is not None and conf.pending_units and set(lost_ids) <= {*conf.removed, *conf.departed}:
        surviving_ids = {conf.controller_id, *members} - set(lost_ids)
        has_voter = not conf.db_voters or not surviving_ids.isdisjoint(conf.db_voters)
        if len(surviving_ids) > 1 or not has_voter:
            # Until they have departed, a rebuild is refused unless the operator confirms that their machines are off.
            needs_force = has_voter and not set(lost_ids) <= set(conf.departed)
            return Code.NO_QUORUM_VOTERS_REMOVED(can_rebuild=has_voter, needs_force=needs_force)
        count = len(conf.pending_units)  # `juju status` has no room to name several units.
        return Code.NO_QUORUM_PENDING_UNITS(count=count, unit=count == 1 and conf.pending_units[0])
    return not_responding(conf, lost_ids, absences, has_quorum=False, rebooting=rebooting)


def continue_with(conf: ControllerConf | None, controller_id: str, *, can_rebuild: bool) -> str:
    """Return how to restart the cluster from this controller's data. Only a running voter can rebuild it."""
    advice = for_mode(conf)
    name = named(conf, [controller_id])
    if conf is not None and advice is CHARM and (unit := conf.units.get(controller_id)):
        return f"juju run {unit} {'rebuild' if can_rebuild else 'recover'}-cluster"
    if can_rebuild:
        return advice.rebuild.format(name)
    return f"stop {name}, and run {advice.recover} on its state directory"


def too_few_members(conf: ControllerConf | None) -> Problem:
    """Return the advice for a healthy cluster of one or two members."""
    if conf is not None:
        leaving_ids = {*conf.leaving, *conf.removed, *conf.departed}
        if len({*conf.pending_units, *(unit for i, unit in conf.units.items() if i not in leaving_ids)}) >= VOTERS:
            return Code.GROWING()
    return Code.TOO_FEW_MEMBERS(conf)


def unjoined_members(conf: ControllerConf | None, members: Collection[str]) -> Problem | None:
    """Return advice if a standalone member lists peers that are not among these joined `members`, or else None."""
    if conf is None or conf.mode is not Mode.STANDALONE:
        return None
    ids = natural_order.sort(conf.db_bind_addresses.keys() - {*members})
    return Code.MEMBER_NOT_JOINED(ids=", ".join(ids), count=len(ids)) if ids else None


def alternative_to_command(command: str, conf: ControllerConf) -> str | None:
    """Return what to do instead of one of the `JUJU_COMMANDS`, or None if that command works for this member."""
    if conf.mode is Mode.CHARM:
        return f"Juju manages these members, so use {JUJU_COMMANDS[command]}"
    if conf.mode is Mode.STANDALONE:
        return None
    return "upgrade the program if it calls connect; otherwise have it call " + (
        "DbAccessor.rebuild" if command == "rebuild" else "ownconf.write with the new list, on every member"
    )


def no_address(conf: ControllerConf) -> Problem:
    code = Code.REMOVED if conf.controller_id in conf.departed else Code.NO_ADDRESS
    return code(conf, name=named(conf, [conf.controller_id]), generation=conf.generation)


def nearly_full(databases: Sequence[DatabaseSize]) -> Problem:
    names = ", ".join(sorted(f"{database.name} (limit {database.limit_bytes >> 20} MiB)" for database in databases))
    # Only a related application's database has a lower limit.
    can_raise = any(database.limit_bytes < size_limits.MAX_DATABASE_BYTES for database in databases)
    return Code.NEARLY_FULL(names=names, count=len(databases), percent=NEARLY_FULL_PERCENT, can_raise=can_raise)


def stalled(stall: Stall, leader: str, *, can_stop_leader: bool = False) -> Problem:
    """Describe stalled commits. `can_stop_leader` means that the other voters would still have a quorum."""
    duration = next((text for seconds, text in _DURATIONS.items() if stall.seconds >= seconds), "10 s")
    mib = f"{stall.size_bytes / _MIB:.1f}" if stall.size_bytes >= _MIB // 10 else ""
    return Code.STALL(duration=duration, mib=mib, count=stall.entries, leader=leader, can_stop=can_stop_leader)


def fallback_sqlite(version: str) -> Problem | None:
    return Code.FALLBACK_SQLITE(version=version) if version == FALLBACK_SQLITE_VERSION else None
