"""`hactl recover`: continue with the newest data when the quorum is lost for good. Works without controllerd."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Annotated

import typer

from controller.domain.history import events
from controller.hactl import output, unit_service
from controller.hactl.output import Format, FormatOption
from controller.hactl.verbs import backup
from controller.unit import old_storage, unix_http
from controller.unit.failure import REFUSED, Failure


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
    """Continue with the newest data, as a cluster of one.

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
    # Import here, so that other verbs start without loading the C library.
    from dbaccessor.backup.recover import force_new_cluster
    from dbaccessor.cli import recovery

    paths = list(dict.fromkeys(directories or [context.obj]))
    backup.require_access(paths)
    request = recovery.Request(paths, use, into, salvage=salvage, force=force)
    try:
        result = recovery.apply(request, unit_service.stopped, _record) if apply else recovery.plan(request)
    except force_new_cluster.CannotRecover as error:
        raise Failure(str(error)) from error
    except OSError as error:
        raise Failure(f"nothing was changed: {error}") from error
    if format is Format.JSON:
        output.print_json(recovery.document(result))
    else:
        output.show(recovery.lines(result, unit_service.next_step, backup.UNKNOWN_INSTANCES))
    if result.plan.refusal:
        raise typer.Exit(REFUSED)


def _record(state_dir: Path, source: Path) -> None:
    events.spool(state_dir, events.new(events.Kind.RESTORE, f"recover {source}", unix_http.actor()))
    with contextlib.suppress(OSError):  # The recovery is complete, and only the unit's status depends on this.
        old_storage.mark_recovered(state_dir, source)
