"""The logic and output of `hactl recover` and `dbaccessor recover`, which make the newest data a one-member cluster."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, NamedTuple

from dbaccessor.backup.amendments import Statement
from dbaccessor.backup.recover import comparison, force_new_cluster
from dbaccessor.backup.recover.comparison import Candidate, Plan
from dbaccessor.backup.recover.force_new_cluster import Target
from dbaccessor.cli import interrupts
from dbaccessor.cli.table import Line
from dbaccessor.network.inquiry import Inquiry
from dbaccessor.state.identity import Identity


@dataclasses.dataclass(frozen=True)
class Request:
    """The arguments of `recover`."""

    paths: Sequence[Path]
    use: Path | None
    into: Path | None
    salvage: bool
    force: bool


class Result(NamedTuple):
    """The plan of a recovery, and its outcome.

    `where` is None if the plan has a refusal. `done` is the new identity, None if nothing was changed.
    """

    plan: Plan
    where: Target | None = None
    done: Identity | None = None


def plan(request: Request, *, strict: bool = False, inquiry: Inquiry | None = None) -> Result:
    """Return what would be done. Changes nothing. Raises CannotRecover and OSError.

    The other controllers may object, for example because one follows a leader. An objection is only a warning, unless
    `strict` is set.
    """
    proposal = comparison.compare([comparison.inspect(p) for p in request.paths], request.use, salvage=request.salvage)
    if proposal.chosen is None:
        return Result(proposal)
    destination = request.into or proposal.chosen.state_dir
    if destination is None:
        raise force_new_cluster.CannotRecover(
            f"{proposal.chosen.path} is not a member's own state directory: specify the destination with --into"
        )
    target = force_new_cluster.recovery_target(destination, proposal.chosen.identity)
    chosen = proposal.chosen
    matches = (c for c in proposal.candidates if c.path.resolve() == destination.resolve())
    proposal = comparison.replacing(proposal, next(matches, None) or comparison.inspect(destination))
    ask = functools.partial(force_new_cluster.ask_other_controllers, target, inquiry or Inquiry(), proposal.candidates)
    try:
        target = ask(chosen=chosen, force=request.force)
        answers = target.answers
    except force_new_cluster.CannotRecover as error:
        if strict:
            raise
        proposal = dataclasses.replace(proposal, warnings=(*proposal.warnings, str(error)), needs_force=True)
        answers = ask(force=True).answers  # Show what `--force` would cost. Asking changes nothing.
    losses = tuple((a.controller_id, loss) for a in answers if (loss := force_new_cluster.member_loss(chosen, a)))
    return Result(dataclasses.replace(proposal, member_losses=losses), target)


def apply(
    request: Request,
    stopped: Callable[[Sequence[Path]], AbstractContextManager[object]],
    amend: Callable[[Plan, Target], Sequence[Statement]] = lambda _plan, _target: (),
    record: Callable[[Path, Path], None] = lambda _into, _source: None,
) -> Result:
    """Recover, unless the plan has a refusal. Raises CannotRecover and OSError.

    `stopped` is called with the state directories that may change, and keeps their processes stopped. `amend`
    returns the statements to run on the recovered data. `record` is called with the state directory and the source of
    its new data, while the directory is still locked.
    """
    inquiry = Inquiry()
    # Check first, so that a refused command stops nothing.
    proposal, target, _ = plan(request, strict=True, inquiry=inquiry)
    state_dirs = [c.state_dir for c in proposal.candidates if c.state_dir is not None]
    affected_dirs = [*state_dirs, *([request.into] if request.into is not None else [])]
    if target is not None:
        interrupts.describe(force_new_cluster.outcome_in(target.store.state_dir))
    with stopped(affected_dirs), force_new_cluster.owning(affected_dirs):
        proposal, target, _ = plan(request, strict=True, inquiry=inquiry)
        if target is None or proposal.chosen is None:
            return Result(proposal)
        identity = force_new_cluster.execute(proposal, target, amend(proposal, target))
        record(target.store.state_dir, proposal.chosen.path)
        related = comparison.of_one_cluster(proposal.candidates, proposal.chosen.identity)
        force_new_cluster.supersede(
            [c for c in related if c.path.resolve() != target.store.state_dir.resolve()], identity
        )
    return Result(proposal, target, identity)


def document(result: Result) -> dict[str, Any]:
    """Return the plan as JSON data, in the form that docs/reference/control-socket.md describes."""
    plan, target, identity = result
    return {
        "schema": 1,
        "directories": [_entry(c, c is plan.chosen) for c in plan.candidates],
        "refusal": plan.refusal,
        "into": None if target is None else str(target.store.state_dir),
        "controller-id": None if target is None else target.controller_id,
        "cluster-uuid": None if target is None else target.cluster_uuid,
        "losses": [{"directory": str(x.path), "what": x.sentence, "entries": x.entries} for x in plan.losses],
        "member-losses": [{"controller-id": member, "what": description} for member, description in plan.member_losses],
        "not-given": [{"controller-id": k.controller_id, "name": k.name, "role": k.role} for k in plan.absent],
        "warnings": list(plan.warnings),
        "needs-force": plan.needs_force,
        "done": None if identity is None else {"epoch": {"number": identity.epoch.number, "tag": identity.epoch.tag}},
    }


def _entry(candidate: Candidate, chosen: bool) -> dict[str, Any]:
    identity = candidate.identity
    return {
        "directory": str(candidate.path),
        "controller-id": None if identity is None else identity.controller_id,
        "cluster-uuid": None if identity is None else identity.cluster_uuid,
        "epoch": None if identity is None else {"number": identity.epoch.number, "tag": identity.epoch.tag},
        "superseded": None if identity is None or identity.superseded is None else identity.superseded.number,
        "term": candidate.log.term,
        "index": candidate.log.index,
        "first": candidate.log.first,
        "damage": candidate.log.damage,
        "complete": candidate.log.complete,
        "problem": candidate.problem,
        "notes": list(candidate.notes),
        "chosen": chosen,
    }


def lines(result: Result, next_step: Callable[[], str], on_loss: str = "", logins: str = "") -> Iterator[Line]:
    """Yield the human-readable report: what was found, what would be lost, and what to do next."""
    plan, target, identity = result
    for candidate in plan.candidates:
        yield from _describe_candidate(candidate, candidate is plan.chosen)
    yield Line()
    if plan.chosen is None or target is None:
        yield Line(f"cannot recover yet: {plan.refusal}", style="bold red")
        return
    destination = target.store.state_dir
    verb = "recovered" if identity is not None else "would recover"
    source = "" if plan.chosen.state_dir == destination else f" into {destination}"
    epoch = f"epoch {identity.epoch}" if identity is not None else f"an epoch numbered {plan.epoch_number} or above"
    yield Line(
        f"{verb} {plan.chosen.path}{source}: member {target.controller_id} as the only member, in {epoch}", style="bold"
    )
    yield Line("  lost:" if plan.losses or plan.member_losses else "  lost: nothing, as far as these directories show")
    for loss in plan.losses:
        yield Line(f"    {loss.path}: {loss.sentence}", style="yellow")
    for member, description in plan.member_losses:
        yield Line(f"    member {member}: {description}", style="yellow")
    for absent in plan.absent:
        role = f", {absent.role}" if absent.role else ""
        yield Line(f"  not given, may be newer: member {absent.controller_id} ({absent.name}{role})", style="yellow")
    for warning in plan.warnings:
        yield Line(f"  warning: {warning}", style="bold yellow")
    if on_loss and (plan.losses or plan.member_losses or plan.absent):
        yield Line(f"  {on_loss}", style="yellow")
    if logins:
        yield Line(f"  {logins}")
    yield Line()
    if identity is not None:
        yield Line(f"{next_step()}; the others will put their data aside and rejoin")
        return
    refusal_notice = "--apply will be refused until the last warning is resolved"
    yield Line(f"nothing was changed; {refusal_notice if plan.needs_force else 'add --apply to proceed'}")


def _describe_candidate(candidate: Candidate, chosen: bool) -> Iterator[Line]:
    identity = candidate.identity
    yield Line(f"{candidate.path}  <- this one", "bold green") if chosen else Line(f"{candidate.path}", "bold")
    if identity is not None:
        suffix = f", superseded by epoch {identity.superseded}" if identity.superseded is not None else ""
        yield Line(
            f"  {identity.name} of cluster {identity.cluster_uuid}, {identity.state}, epoch {identity.epoch}{suffix}"
        )
    if candidate.problem:
        yield Line(f"  cannot be used: {candidate.problem}", style="red")
    if candidate.has_entries:
        yield Line(f"  log ends at index {candidate.log.index}, term {candidate.log.term}")
    if candidate.log.damage:
        yield Line(f"  damaged: {candidate.log.damage}", style="red")
    for note in candidate.notes:
        yield Line(f"  {note}", style="yellow")
