"""Messages that tell an operator which controllers are not responding, and how to fix a problem. Pure.

Each mode (`dbaccessor.modes`) has its own set of remedies. `CHARM` refers to Juju and hactl commands, and `IN_PROCESS`
to `dbaccessor` functions. `STANDALONE` refers only to the arguments of `connect` and `serve`, and to the `dbaccessor`
command.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from dbaccessor import timing
from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.workarounds import size_limits
from dbaccessor.modes import Mode
from dbaccessor.status import GROWING, NEARLY_FULL_PERCENT, NOT_HA, VOTERS, DatabaseSize
from dbaccessor.support import natural_order

_ABSENCE_PHRASES: Final = {
    "restart": "is restarting",
    "hold": "is stopped on purpose",
    "stop": "is not responding: it was shut down and may be restarting",
}

REMOVED_VOTERS: Final = "removed machines still have every vote"

_COMPARE_AUTHORITIES: Final = "compare the clocks and the authorities in ca.pem on both machines"

# The Juju equivalent of each `dbaccessor` subcommand.
JUJU_COMMANDS: Final = {
    "add-member": "juju add-unit",
    "remove-member": "juju remove-unit",
    "replace-member": "juju remove-unit --force, then juju add-unit",
    "rebuild": "juju run UNIT rebuild-cluster",
}


@dataclass(frozen=True)
class Remedies:
    """One mode's phrases for advice. `process` is what to stop and start, and `status` is the command for details."""

    noun: str  # The term for a member in this mode.
    process: str
    status: str
    conf: str
    address: str
    newer_conf: str
    after_leaving: str
    after_removal: str
    gone: str
    gone_with_quorum: str
    rebuild: str  # `{}` stands for the member to continue with.
    force: str
    recover: str
    grow: str
    spread: str
    trust: str
    bootstrap: str  # Appended to another remedy if this controller has never had the cluster's data.


CHARM: Final = Remedies(
    noun=Mode.CHARM.noun,
    process="controllerd",
    status="hactl status",
    conf="see juju status",
    address="see the unit's status: if it is blocked, it shows which binding to set",
    newer_conf="wait for the charm to publish a newer one",
    after_leaving="remove this unit",
    after_removal="remove this unit's service",
    gone="remove permanently lost units",
    gone_with_quorum="remove permanently lost units",
    rebuild="run the rebuild-cluster action on {}",
    force="force=true",
    recover="hactl recover",
    grow="add units until there are three",
    spread="use three zones",
    trust=_COMPARE_AUTHORITIES,
    bootstrap="; if no data is left, add a unit and remove the old ones: the new unit starts a new cluster",
)
IN_PROCESS: Final = Remedies(
    noun=Mode.IN_PROCESS.noun,
    process="the process",
    status="DbAccessor.status()",
    conf="see ownconf.write",
    address="set its address with ownconf.write",
    newer_conf="if no other controller is left, call DbAccessor.rebuild, or use dbaccessor recover",
    after_leaving="stop this process; it can rejoin with an empty state directory",
    after_removal="stop this process permanently",
    gone="list the lost controllers as departed",
    gone_with_quorum="list the lost controllers as departed",
    rebuild="call DbAccessor.rebuild on {}",
    force="force=True",
    recover="dbaccessor recover",
    grow="add members until there are three",
    spread="use three failure domains",
    trust=_COMPARE_AUTHORITIES,
    bootstrap="; if this cluster has never existed, delete the bootstrap member's controller.conf and start it"
    " again, with found=True if it calls ownconf.write",
)
STANDALONE: Final = Remedies(
    noun=Mode.STANDALONE.noun,
    process="the member",
    status="dbaccessor status",
    conf="start the member with its own address and directory",
    address="list its address in `members`",
    newer_conf="start the other members; if none is left, use dbaccessor rebuild or dbaccessor recover",
    after_leaving="stop this member; it can rejoin with an empty state directory",
    after_removal="stop it permanently; or run dbaccessor add-member on another member and remove it from `departed`",
    gone="repair the network; as a last resort for permanently lost machines, run dbaccessor rebuild, which"
    " can lose writes",
    gone_with_quorum="use dbaccessor replace-member or remove-member if a machine is permanently lost",
    rebuild="run dbaccessor rebuild on {}",
    force="--force",
    recover="dbaccessor recover",
    grow="add members until there are three: dbaccessor add-member",
    spread="use three failure domains",
    trust="give both members the same authority.json as `secret`, and compare their clocks",
    bootstrap="; a new cluster is bootstrapped once all members are running with the same `members`, `cluster` and"
    " `secret`, and the one with the lowest id was started with an empty directory",
)
_BY_MODE: Final = {Mode.CHARM: CHARM, Mode.IN_PROCESS: IN_PROCESS, Mode.STANDALONE: STANDALONE}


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
) -> tuple[str, str]:
    """Return (problem, remedy) for controllers that are not responding. The remedy may be "".

    A controller whose unit is being removed cannot be revived, so it is named only if no other controller is silent.
    `rebooting` are the controllers for which it is too early to advise a repair.
    """
    leaving_ids = (*conf.departed, *conf.leaving, *conf.removed) if conf is not None else ()
    staying_ids = natural_order.sort(i for i in silent if i not in leaving_ids)
    if missing_ids := [i for i in staying_ids if not absences.get(i)]:
        problem = f"{named(conf, missing_ids)} {'is' if len(missing_ids) == 1 else 'are'} not responding"
        if failed_ids := [i for i in missing_ids if i not in rebooting]:
            removal_advice = for_mode(conf).gone_with_quorum if has_quorum else for_mode(conf).gone
            return problem, f"revive {named(conf, failed_ids)}, or {removal_advice}"
        return problem, "" if has_quorum else "unless this is a reboot, check the machines and the network"
    if staying_ids:
        units = conf.units if conf is not None else {}
        held_units = " ".join(units.get(i, "UNIT") for i in staying_ids if absences[i] == "hold")
        problem = "; ".join(
            f"{named(conf, [i])} {_ABSENCE_PHRASES.get(absences[i], _ABSENCE_PHRASES['stop'])}" for i in staying_ids
        )
        return problem, f"to start it: juju run {held_units} start-service" if held_units else ""
    return f"{named(conf, silent)} {'is' if len(silent) == 1 else 'are'} being removed", ""


def no_quorum(
    conf: ControllerConf | None,
    silent: Collection[str],
    members: Collection[str],
    absences: Mapping[str, str] = {},
    rebooting: Collection[str] = (),
) -> tuple[str, str]:
    """Return (problem, remedy) for a cluster that has no quorum because the `silent` controllers are not responding.

    A silent controller that is not in `members` has not joined yet, so it is reported as starting, not as failed.
    """
    lost_ids = [i for i in silent if i in members]
    if not lost_ids:
        return f"no quorum until {named(conf, silent)} {'has' if len(silent) == 1 else 'have'} started", ""
    if conf is not None and conf.pending_units and set(lost_ids) <= {*conf.removed, *conf.departed}:
        surviving_ids = {conf.controller_id, *members} - set(lost_ids)
        has_voter = not conf.db_voters or not surviving_ids.isdisjoint(conf.db_voters)
        if len(surviving_ids) > 1 or not has_voter:
            # Until they have departed, a rebuild is refused unless the operator confirms that their machines are off.
            rebuild = "rebuild-cluster" if set(lost_ids) <= set(conf.departed) else "rebuild-cluster force=true"
            action = rebuild if has_voter else "recover-cluster"
            return "no quorum: too many voters were removed", f"unless a new unit has their storage, run {action}"
        # `juju status` shows only 120 characters, which is not enough to name several units.
        count = len(conf.pending_units)
        awaited_units = f"{conf.pending_units[0]} has" if count == 1 else f"the {count} new units have"
        return (
            f"no quorum: writes resume when {awaited_units} started",
            "if a new machine is stuck, remove its unit with --force",
        )
    reason, remedy = not_responding(conf, lost_ids, absences, has_quorum=False, rebooting=rebooting)
    return f"no quorum: {reason}", remedy


def continue_with(conf: ControllerConf | None, controller_id: str, *, can_rebuild: bool) -> str:
    """Return how to restart the cluster from this controller's data. Only a running voter can rebuild it."""
    advice = for_mode(conf)
    name = named(conf, [controller_id])
    if conf is not None and advice is CHARM and (unit := conf.units.get(controller_id)):
        return f"juju run {unit} {'rebuild' if can_rebuild else 'recover'}-cluster"
    if can_rebuild:
        return advice.rebuild.format(name)
    return f"stop {name}, and run {advice.recover} on its state directory"


def removed_voters(conf: ControllerConf, leader_id: str, address: str) -> tuple[str, str]:
    """Return (problem, remedy) for a cluster whose voters have all departed, but still run and do not know it.

    If one of them stops, the others give its vote to a stand-by, which removes them. Stopping two loses the quorum.
    """
    return REMOVED_VOTERS, f"switch off only {address} ({named(conf, [leader_id])}) until this clears"


def split(conf: ControllerConf | None, rivals: Sequence[str]) -> tuple[str, str]:
    """Return (problem, remedy) for a split in which these controllers are in a rival epoch."""
    verb = "is" if len(rivals) == 1 else "are"
    problem = f"the cluster has split: {named(conf, rivals)} {verb} in a rival epoch"
    return problem, f"stop the writers, then choose which data to keep with {for_mode(conf).recover}"


def too_few_members(conf: ControllerConf | None) -> str:
    """Return the advice for a healthy cluster of one or two members."""
    if conf is not None:
        leaving_ids = {*conf.leaving, *conf.removed, *conf.departed}
        if len({*conf.pending_units, *(unit for i, unit in conf.units.items() if i not in leaving_ids)}) >= VOTERS:
            return GROWING
    return f"{NOT_HA}; {for_mode(conf).grow}"


def critical_domains(conf: ControllerConf | None, domains: Sequence[str]) -> str | None:
    """Return advice for a cluster that would lose its quorum with any one of these failure domains, or None."""
    return f"losing zone {' or '.join(domains)} stops writes: {for_mode(conf).spread}" if domains else None


def unjoined_members(conf: ControllerConf | None, members: Collection[str]) -> str | None:
    """Return advice if a standalone member lists peers that are not among these joined `members`, or else None."""
    if (
        conf is None
        or conf.mode is not Mode.STANDALONE
        or not (missing_ids := conf.db_bind_addresses.keys() - {*members})
    ):
        return None
    ids = ", ".join(natural_order.sort(missing_ids))
    if len(missing_ids) > 1:
        problem = f"members {ids} are listed but have not joined"
        return (
            f"{problem}: if they are running, see their status; otherwise start them, or use dbaccessor remove-member"
        )
    problem = f"member {ids} is listed but has not joined"
    return f"{problem}: if it is running, see its status; otherwise start it, or use dbaccessor remove-member"


def alternative_to_command(command: str, conf: ControllerConf) -> str | None:
    """Return what to do instead of one of the `JUJU_COMMANDS`, or None if that command works for this member."""
    if conf.mode is Mode.CHARM:
        return f"Juju manages these members, so use {JUJU_COMMANDS[command]}"
    if conf.mode is Mode.STANDALONE:
        return None
    return "upgrade the program if it calls connect; otherwise have it call " + (
        "DbAccessor.rebuild" if command == "rebuild" else "ownconf.write with the new list, on every member"
    )


def no_address(conf: ControllerConf) -> tuple[str, str]:
    """Return (problem, remedy) for a controller that has no address in the configuration."""
    me = conf.controller_id
    if me in conf.departed:
        return f"{named(conf, [me])} was removed from the cluster", for_mode(conf).after_removal
    return (
        f"the configuration (generation {conf.generation}) does not assign {named(conf, [me])} an address",
        for_mode(conf).address,
    )


def for_mode(conf: ControllerConf | None) -> Remedies:
    """Return the remedies for the member's mode, or the charm's if there is no controller.conf."""
    return CHARM if conf is None else _BY_MODE[conf.mode]


def nearly_full(databases: Sequence[DatabaseSize]) -> tuple[str, str]:
    """Return (problem, remedy) for databases that are close to their limits. Neither includes the current size."""
    names = ", ".join(sorted(f"{database.name} (limit {database.limit_bytes >> 20} MiB)" for database in databases))
    if len(databases) == 1:
        problem = f"database {names} is over {NEARLY_FULL_PERCENT}% full"
    else:
        problem = f"databases {names} are over {NEARLY_FULL_PERCENT}% full"
    # Only a related application's database has a lower limit.
    if any(database.limit_bytes < size_limits.MAX_DATABASE_BYTES for database in databases):
        return problem, "delete rows, or raise application-database-mib"
    return problem, "delete rows, or move tables to another database"
