"""`hactl recover`: continue with the newest data when the quorum is lost for good. Works without controllerd."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.text import Text

from controller.control.failure import HEALTHY, REFUSED, Failure
from controller.hactl import output, unitservice
from controller.hactl.output import Format, FormatOption
from controller.hactl.verbs import backup
from controller.history import events
from dbaccessor import unixhttp
from dbaccessor.shell import interrupts

if TYPE_CHECKING:  # Functions below import what they need, so that other verbs start without loading the C library.
    from dbaccessor.recover.comparison import Candidate, Plan
    from dbaccessor.recover.newcluster import Target
    from dbaccessor.state.identity import Identity


def recover(
    context: typer.Context,
    directories: Annotated[
        list[Path] | None,
        typer.Argument(
            metavar="[DIR]...",
            help="State directories of stopped controllers, copies of them, or folders under aside/. "
            "Default: this machine's own.",
            show_default=False,
        ),
    ] = None,
    use: Annotated[Path | None, typer.Option(help="Use this directory, even if another one is newer.")] = None,
    into: Annotated[
        Path | None,
        typer.Option(help="The state directory for the result. Default: the directory with the chosen data."),
    ] = None,
    apply: Annotated[
        bool, typer.Option("--apply", "--yes", help="Do it. Without this, only say what would be done.")
    ] = False,
    salvage: Annotated[bool, typer.Option(help="Also use a damaged directory: the data in its intact files.")] = False,
    force: backup.ForceOption = False,
    format: FormatOption = Format.TEXT,
) -> None:
    """Go on with the newest data, as a cluster of one.

    Without --apply, this command only says what would be lost. With --apply, it begins a new epoch. The newest data has
    the highest (epoch, term, index). Give the directories of as many controllers as you can reach, because only these
    are compared. The new cluster gets a copy of the chosen data. The data that the copy replaces stays complete under
    aside/. On a unit, this command stops controllerd and starts it afterwards. Elsewhere, stop controllerd first.

    \b
    Examples:
      hactl recover                  what would this machine's own data give?
      dir=/var/lib/ha-controller
      hactl recover $dir /mnt/1 /mnt/2 --into $dir
      hactl recover $dir/aside/dqlite-… --into $dir --apply
    """
    from dbaccessor.recover import comparison, newcluster

    paths = list(dict.fromkeys(directories or [context.obj]))
    backup.require_access(paths)
    try:
        # `_plan` asks the other controllers, and may refuse the recovery because of their answers. Call it before
        # controllerd is stopped, so that a refused command stops nothing.
        plan, where = _plan(paths, use, into, salvage=salvage, force=force, apply=apply)
        if not apply:
            _print(plan, where, format, done=None)
            raise typer.Exit(REFUSED if plan.refusal else HEALTHY)
        states = [c.state_dir for c in plan.candidates if c.state_dir is not None]
        changed = [*states, *([into] if into is not None else [])]
        if where is not None:
            interrupts.describe(newcluster.outcome_in(where.store.state_dir))
        with unitservice.stopped(changed), newcluster.owning(changed):
            plan, where = _plan(paths, use, into, salvage=salvage, force=force, apply=True)
            if where is None:
                _print(plan, None, format, done=None)
                raise typer.Exit(REFUSED)
            done = newcluster.carry_out(plan, where)
            text = f"recover {plan.chosen.path if plan.chosen else ''}"
            events.spool(where.store.state_dir, events.new(events.Kind.RESTORE, text, unixhttp.actor()))
            related = comparison.of_one_cluster(plan.candidates, plan.chosen.identity if plan.chosen else None)
            others = [c for c in related if c.path.resolve() != where.store.state_dir.resolve()]
            newcluster.supersede(others, done)
    except newcluster.CannotRecover as error:
        raise Failure(str(error)) from error
    except OSError as error:
        raise Failure(f"nothing was changed: {error}") from error
    _print(plan, where, format, done=done)


def _plan(
    paths: list[Path], use: Path | None, into: Path | None, *, salvage: bool, force: bool, apply: bool
) -> tuple[Plan, Target | None]:
    """Return the plan for these directories, and the state directory for its result. Changes nothing.

    Raise CannotRecover if the check of the other controllers fails, for example because one follows a leader. Without
    `apply`, add that reason to the plan's warnings instead.
    """
    from dbaccessor.recover import comparison, newcluster

    plan = comparison.compare([comparison.inspect(p) for p in paths], use, salvage=salvage)
    if plan.chosen is None:
        return plan, None
    place = into or plan.chosen.state_dir
    if place is None:
        raise newcluster.CannotRecover(
            f"{plan.chosen.path} is not a controller's own state directory: name one for the result with --into"
        )
    where = newcluster.target(place, plan.chosen.identity)
    try:
        return plan, newcluster.ask_other_controllers(where, plan.candidates, chosen=plan.chosen, force=force)
    except newcluster.CannotRecover as error:
        if apply:
            raise
        return dataclasses.replace(plan, warnings=(*plan.warnings, str(error)), needs_force=True), where


def _print(plan: Plan, where: Target | None, format: Format, *, done: Identity | None) -> None:
    if format is Format.JSON:
        output.print_json(document(plan, where, done))
        return
    output.show(lines(plan, where, done))


def document(plan: Plan, where: Target | None, done: Identity | None) -> dict[str, Any]:
    """Return the plan as JSON data, in the form that docs/reference/control-socket.md describes."""
    return {
        "schema": 1,
        "directories": [_entry(c, c is plan.chosen) for c in plan.candidates],
        "refusal": plan.refusal,
        "into": None if where is None else str(where.store.state_dir),
        "controller-id": None if where is None else where.controller_id,
        "cluster-uuid": None if where is None else where.cluster_uuid,
        "losses": [{"directory": str(x.path), "what": x.sentence, "entries": x.entries} for x in plan.losses],
        "not-given": [{"controller-id": k.controller_id, "name": k.name, "role": k.role} for k in plan.absent],
        "warnings": list(plan.warnings),
        "needs-force": plan.needs_force,
        "done": None if done is None else {"epoch": {"number": done.epoch.number, "tag": done.epoch.tag}},
    }


def _entry(candidate: Candidate, chosen: bool) -> dict[str, Any]:
    own = candidate.identity
    return {
        "directory": str(candidate.path),
        "controller-id": None if own is None else own.controller_id,
        "cluster-uuid": None if own is None else own.cluster_uuid,
        "epoch": None if own is None else {"number": own.epoch.number, "tag": own.epoch.tag},
        "superseded": None if own is None or own.superseded is None else own.superseded.number,
        "term": candidate.log.term,
        "index": candidate.log.index,
        "first": candidate.log.first,
        "damage": candidate.log.damage,
        "complete": candidate.log.complete,
        "problem": candidate.problem,
        "notes": list(candidate.notes),
        "chosen": chosen,
    }


def lines(plan: Plan, where: Target | None, done: Identity | None) -> Iterator[Text]:
    """Yield the text for a person: what was found, what would be lost, and what to do next."""
    for candidate in plan.candidates:
        yield from _found(candidate, candidate is plan.chosen)
    yield Text()
    if plan.chosen is None or where is None:
        yield Text(f"nothing can be done yet: {plan.refusal}", style="bold red")
        return
    place = where.store.state_dir
    verb = "recovered" if done is not None else "would recover"
    source = "" if plan.chosen.state_dir == place else f" into {place}"
    epoch = f"epoch {done.epoch}" if done is not None else f"an epoch numbered {plan.epoch_number} or above"
    yield Text(f"{verb} {plan.chosen.path}{source}: controller {where.controller_id} alone, in {epoch}", style="bold")
    yield Text("  lost:" if plan.losses else "  lost: nothing that these directories show")
    for loss in plan.losses:
        yield Text(f"    {loss.path}: {loss.sentence}", style="yellow")
    for known in plan.absent:
        role = f", {known.role}" if known.role else ""
        yield Text(f"  not given, may be newer: controller {known.controller_id} ({known.name}{role})", style="yellow")
    for warning in plan.warnings:
        yield Text(f"  careful: {warning}", style="bold yellow")
    if plan.losses or plan.absent:
        yield Text(f"  {backup.UNKNOWN_INSTANCES}", style="yellow")
    yield Text()
    if done is not None:
        yield Text(f"{unitservice.next_step()}; each of the others puts its data aside and joins anew")
        return
    refused = "--apply is refused as long as the last warning holds"
    yield Text(f"nothing was changed; {refused if plan.needs_force else 'do it with --apply'}")


def _found(candidate: Candidate, chosen: bool) -> Iterator[Text]:
    own = candidate.identity
    text = Text(f"{candidate.path}", style="bold green" if chosen else "bold")
    if chosen:
        text.append("  <- this one")
    yield text
    if own is not None:
        past = f", superseded by epoch {own.superseded}" if own.superseded is not None else ""
        yield Text(f"  {own.name} of cluster {own.cluster_uuid}, {own.state}, epoch {own.epoch}{past}")
    if candidate.problem:
        yield Text(f"  cannot be used: {candidate.problem}", style="red")
    if candidate.has_entries:
        yield Text(f"  log ends at index {candidate.log.index}, term {candidate.log.term}")
    if candidate.log.damage:
        yield Text(f"  damaged: {candidate.log.damage}", style="red")
    for note in candidate.notes:
        yield Text(f"  {note}", style="yellow")
