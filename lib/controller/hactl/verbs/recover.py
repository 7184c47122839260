"""`hactl recover`: continue with the newest data after a permanent loss of quorum. Works without controllerd."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from controller.domain.history import events
from controller.hactl import output, replaced_logins, unit_service
from controller.hactl.output import Format, FormatOption
from controller.hactl.verbs import restore
from controller.unit import old_storage, unix_http
from controller.unit.failure import REFUSED, Failure

if TYPE_CHECKING:
    from dbaccessor.backup.amendments import Statement
    from dbaccessor.backup.recover.comparison import Plan
    from dbaccessor.backup.recover.force_new_cluster import Target


def recover(
    context: typer.Context,
    directories: Annotated[
        list[Path] | None,
        typer.Argument(
            metavar="DIR",
            help="State directories of stopped controllers, copies of them, or directories under aside/. "
            "Default: this machine's state directory.",
            show_default=False,
        ),
    ] = None,
    use: Annotated[Path | None, typer.Option(help="Use this directory's data, even if another has newer data.")] = None,
    into: Annotated[
        Path | None,
        typer.Option(help="The state directory to recover into. Default: the one that contains the chosen data."),
    ] = None,
    apply: Annotated[
        bool,
        typer.Option(
            "--apply", "--yes", help="Perform the recovery. Without this option, only show what would be done."
        ),
    ] = False,
    salvage: Annotated[
        bool, typer.Option(help="Also consider damaged directories, using the data in their intact files.")
    ] = False,
    force: restore.ForceOption = False,
    format: FormatOption = Format.TEXT,
) -> None:
    """Recover a single-member cluster from the newest data.

    Without --apply, the command only shows what would be lost. With --apply, it starts a new epoch from a copy of the
    newest data, and keeps the replaced data intact under aside/. Access that was revoked in the replaced data stays
    revoked, and the command lists the users who can log in afterwards.

    The newest data is the data with the highest (epoch, term, index). Only the directories that you pass are compared,
    so include those of as many controllers as you can reach. On a unit, the command stops and restarts controllerd.
    Elsewhere, stop controllerd first.

    \b
    Examples:
      hactl recover
      dir=/var/lib/ha-controller
      hactl recover $dir /mnt/1 /mnt/2 --into $dir
      hactl recover $dir/aside/dqlite-… --into $dir --apply
    """
    # Import here, so that other subcommands start without loading the C library.
    from controller.hactl import unused_data
    from dbaccessor.backup.recover import force_new_cluster
    from dbaccessor.cli import recovery

    paths = list(dict.fromkeys(directories or [context.obj]))
    restore.require_access(paths)
    request = recovery.Request(paths, use, into, salvage=salvage, force=force)
    state_dir = into or context.obj
    has_leader = (into is not None or state_dir in paths) and replaced_logins.list_databases(state_dir) is not None
    from_leader = replaced_logins.ask_leader(state_dir) if has_leader else None
    logins = replaced_logins.Outcome()

    def keep_revocations(plan: Plan, target: Target) -> Sequence[Statement]:
        nonlocal logins
        logins = replaced_logins.for_recovery(plan, target.store, from_leader)
        return logins.statements

    try:
        if apply:
            result = recovery.apply(request, unit_service.stopped, keep_revocations, _record)
        elif (result := recovery.plan(request)).where is not None:
            keep_revocations(result.plan, result.where)
    except force_new_cluster.CannotRecover as error:
        raise Failure(str(error)) from error
    except OSError as error:
        raise Failure(f"nothing was changed: {error}") from error
    if format is Format.JSON:
        document = recovery.document(result)
        document |= {"users": logins.users, "logins": logins.summary}
        for entry, candidate in zip(document["directories"], result.plan.candidates, strict=True):
            entry["unused"] = not apply and not candidate.log.damage and unused_data.is_unused(candidate.data_dir)
        output.print_json(document)
    else:
        output.show(recovery.lines(result, unit_service.next_step, restore.UNKNOWN_INSTANCES, logins.summary))
    if result.plan.refusal:
        raise typer.Exit(REFUSED)


def _record(state_dir: Path, source: Path) -> None:
    events.spool(state_dir, events.new(events.Kind.RESTORE, f"recover {source}", unix_http.actor()))
    with contextlib.suppress(OSError):  # The recovery is complete, and only the unit's status depends on this.
        old_storage.mark_recovered(state_dir, source)
