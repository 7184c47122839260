"""`hactl restore`: replaces a controller's data with a backup, or shows what that would do."""

from __future__ import annotations

import dataclasses
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import typer

from controller.domain import paused_copy
from controller.domain.history import events
from controller.domain.restored_access import MODEL_PREFIX
from controller.hactl import output, replaced_logins, unit_service
from controller.hactl.output import Format, FormatOption
from controller.hactl.replaced_logins import Outcome
from controller.unit import unix_http
from controller.unit.failure import Failure
from dbaccessor import errors
from dbaccessor.backup import amendments, archive, checking, database_list, pipes, removed_databases
from dbaccessor.backup.archive import BadArchive, Manifest
from dbaccessor.backup.removed_databases import Removal
from dbaccessor.cli import interrupts
from dbaccessor.support.sanitize import plain

if TYPE_CHECKING:  # At run time, the other subcommands must not load the C library.
    from dbaccessor.backup.recover.force_new_cluster import Target

# `hactl restore` and `hactl recover` print this warning, because the data may be older than some running instances.
UNKNOWN_INSTANCES = (
    "if machines were added after this data was saved, their instances keep running, but their agents cannot "
    "log in; hactl machines lists them"
)

# `hactl restore` warns about instances only if the database "controller" has this table. A program that embeds only
# `dbaccessor` has neither this table nor machines.
_MODELS = "model"
_MISSING_EFFECTS = {
    "model-": "the models that used these databases continue with empty ones and lose their machine records",
    "job-": "the jobs that used these databases are paused; resume-job starts them with empty ones",
    "app-": "the applications that used these databases wait for hand-over-database",
}
_PAUSED = (
    "jobs, manifolds and the provisioner are paused, because they have the original's settings and secrets; to start"
    f" them: hactl controller-config {paused_copy.KEY}="
)

ForceOption = Annotated[
    bool, typer.Option(help="Continue even if another controller has a leader. That controller's data is put aside.")
]


def restore(
    context: typer.Context,
    file: Annotated[
        Path,
        typer.Argument(
            help="The archive, optionally compressed. Use - for stdin.",
            exists=True,
            dir_okay=False,
            readable=False,
            allow_dash=True,
        ),
    ],
    into: Annotated[
        Path | None,
        typer.Option(help="The state directory to restore into. Default: this machine's.", show_default=False),
    ] = None,
    put_aside: Annotated[bool, typer.Option(help="Move the existing data to aside/.")] = False,
    new_cluster: Annotated[
        bool,
        typer.Option(
            help="Bootstrap the cluster specified in controller.conf from the archive. Its jobs, manifolds and"
            " provisioner are paused until you run `hactl controller-config paused-copy=`."
        ),
    ] = False,
    force: ForceOption = False,
    partial: Annotated[
        bool, typer.Option(help="Remove or empty the databases that the backup does not contain.")
    ] = False,
    dry_run: Annotated[
        bool,
        typer.Option("--dry-run", help="Show what would be done and what would be lost, without changing anything."),
    ] = False,
    format: FormatOption = Format.TEXT,
) -> None:
    """Replace this controller's data with a backup.

    This controller starts a new epoch as a single-member cluster, and the other controllers then join it. The existing
    data is replaced only after the restored data has been verified. Revoked access stays revoked, if the existing
    data is readable. The command lists the users who can log in afterwards.

    On a unit, the command stops and restarts controllerd. Elsewhere, stop controllerd first. If the controllers that
    made the backup are still serving, --new-cluster or --force is required. The instances of machines added after the
    backup keep running, and `hactl machines` lists them.

    \b
    Examples:
      hactl restore /root/ha-2026-11-22.tar --put-aside --dry-run
      hactl restore /root/ha-2026-11-22.tar --put-aside
    """
    from dbaccessor.backup import restoring
    from dbaccessor.backup.recover import force_new_cluster
    from dbaccessor.network.inquiry import Inquiry

    inquiry = Inquiry()
    state_dir = into if into is not None else context.obj
    require_access([state_dir])
    source = Path(pipes.input_name(file))
    try:
        file = context.with_resource(pipes.reading(file))
        # If controllerd has to be stopped, run every check first. Otherwise the restore's own checksums are enough.
        skims = not (dry_run or unit_service.uses([state_dir]))
        manifest, target = restoring.prepare(
            file, state_dir, put_aside=put_aside, new_cluster=new_cluster, force=force, skims=skims, inquiry=inquiry
        )
        with _unpack_controller_database(file) as database:
            if workers := _list_packages(database):
                when = " once the copy is resumed" if new_cluster else ""
                output.warn(f"the backup contains workers, which every controller will run{when}: {', '.join(workers)}")
            present = replaced_logins.list_databases(state_dir)
            effects = _effects_of_missing_databases(database, manifest)
            removal = restoring.removal(manifest, target, present).with_effects(effects)
            if not partial:
                losses = _without_own_model(removal) if new_cluster else removal
                removed_databases.require_confirmation(manifest, losses, has_other_losses=bool(effects))
            from_leader = None if present is None else replaced_logins.ask_leader(state_dir)
            if dry_run:
                if not new_cluster and _has_models(database):
                    output.warn(UNKNOWN_INSTANCES)
                unpacked = {} if database is None else {"controller": database}
                logins = replaced_logins.for_backup(unpacked, manifest, target.store, from_leader)
                _print_plan(source, manifest, target, workers, removal, logins, format)
                return
        logins = Outcome()

        def adjust(content: checking.Content) -> None:
            nonlocal logins
            _pause_jobs_without_database(content)
            logins = replaced_logins.for_backup(content.databases, manifest, target.store, from_leader)
            amendments.run_on_files(logins.statements, content.databases)

        state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        interrupts.describe(force_new_cluster.outcome_in(state_dir))
        with unit_service.stopped([state_dir]), force_new_cluster.owning([state_dir]):
            result = restoring.restore(
                file,
                state_dir,
                put_aside=put_aside,
                new_cluster=new_cluster,
                force=force,
                progress=output.warn,
                inquiry=inquiry,
                present=present,
                adjust=adjust,
            )
            text = f"restore {source.name}, made {manifest.made} by {manifest.version}"
            events.spool(state_dir, events.new(events.Kind.RESTORE, text, unix_http.actor()))
    except (force_new_cluster.CannotRecover, BadArchive, errors.Refused) as error:
        raise Failure(str(error)) from error
    except OSError as error:
        raise Failure(f"nothing was changed: {error}") from error
    removal = result.removal.with_effects(effects)
    document: dict[str, Any] = {
        "into": str(state_dir),
        "controller-id": result.identity.controller_id,
        "cluster-uuid": result.identity.cluster_uuid,
        "epoch": msgspec.to_builtins(result.identity.epoch),
        "rows": {name: sum(tables.values()) for name, tables in result.rows.items()},
        **_report_fields(removal, logins),
    }
    if not new_cluster and _MODELS in result.rows.get("controller", ()):
        output.warn(UNKNOWN_INSTANCES)
    head = (
        f"restored into {state_dir}: controller {document['controller-id']} alone, cluster {document['cluster-uuid']}, "
        f"epoch {result.identity.epoch}"
    )
    rows = (f"  {name}: {count} rows, matching the archive" for name, count in document["rows"].items())
    next_steps = [unit_service.next_step(), *([_PAUSED] if new_cluster else [])]
    output.print_result(format, document, [head, *rows, *_report_lines(removal, logins), *next_steps])


def _report_fields(removal: Removal, logins: Outcome) -> dict[str, object]:
    return {
        "removed": removal.names,
        "removal-warning": removal.warning or "",
        "users": logins.users,
        "logins": logins.summary,
    }


def _report_lines(removal: Removal, logins: Outcome) -> list[str]:
    return [f"  {line}" for line in (removal.warning, logins.summary) if line]


@contextmanager
def _unpack_controller_database(file: Path) -> Iterator[Path | None]:
    """Yield a temporary copy of the backup's `controller` database, or None if it has none."""
    with archive.scratch_folder() as scratch_dir:
        _, databases = archive.unpack(file, Path(scratch_dir), only="controller", skims=True)
        yield databases.get("controller")


def _list_packages(database: Path | None) -> list[str]:
    """Return the packages in the backup. Query its database, because the manifest could hide them."""
    from controller.plugins import store
    from controller.scheduler.store import packages_in

    return [] if database is None else [*store.wheels_in(database), *packages_in(database)]


def _without_own_model(removal: Removal) -> Removal:
    """Ignore the model that every new deployment has, since another cluster's backup brings its own in its place."""
    names = removal.names or ()
    is_own_model = len(names) == 1 and names[0].startswith(MODEL_PREFIX)
    return dataclasses.replace(removal, names=()) if is_own_model else removal


def _effects_of_missing_databases(database: Path | None, manifest: Manifest) -> list[str]:
    """Describe what happens to the models, jobs and applications whose databases are missing from the backup."""
    try:
        missing = () if database is None else database_list.missing(database, [e.name for e in manifest.databases])
    except sqlite3.Error as error:
        raise BadArchive(f"the backup's list of databases cannot be read: {error}") from error
    return [
        f"{effect}: {plain(', '.join(names), None)}"
        for prefix, effect in _MISSING_EFFECTS.items()
        if (names := [name for name in missing if name.startswith(prefix)])
    ]


def _pause_jobs_without_database(content: checking.Content) -> None:
    from controller.scheduler.store import pause_in

    if content.missing:
        pause_in(content.databases["controller"], content.missing)


def _has_models(database: Path | None) -> bool:
    if database is None:
        return False
    with closing(archive.open_database(database)) as copy:
        return bool(copy.execute("SELECT 1 FROM sqlite_schema WHERE name = ?", (_MODELS,)).fetchall())


def require_access(directories: Iterable[Path]) -> None:
    """Raise Failure if this user may not read one of these state directories."""
    for directory in directories:
        try:
            next(directory.iterdir(), None)
        except PermissionError as error:
            raise Failure(f"only root may read {directory}: run this command with sudo") from error
        except OSError:
            pass  # The caller reports a path that is missing or is not a directory.


def _describe_lost_writes(manifest: Manifest, target: Target) -> str:
    """Describe the writes that a restore discards. The backup's time is the cutoff only within its own epoch."""
    current = target.store.identity()
    later_writes = f"everything written after {manifest.made}"
    if target.cluster_uuid == manifest.cluster_uuid:
        if current is None or current.epoch == manifest.epoch:
            return later_writes
        if current.epoch.number > manifest.epoch.number:
            return f"{later_writes}, and everything written in epochs after {manifest.epoch.number}"
    return f"all current data of cluster {target.cluster_uuid}, because the backup is from another cluster or epoch"


def _print_plan(
    file: Path,
    manifest: Manifest,
    target: Target,
    workers: list[str],
    removal: Removal,
    logins: Outcome,
    format: Format,
) -> None:
    lost = _describe_lost_writes(manifest, target)
    document = {
        "lost": lost,
        "workers": workers,
        "into": str(target.store.state_dir),
        "controller-id": target.controller_id,
        "cluster-uuid": target.cluster_uuid,
        "archive": msgspec.to_builtins(manifest),
        **_report_fields(removal, logins),
    }
    lines = [
        f"would restore {file} into {target.store.state_dir}, in a new epoch:",
        f"  controller {target.controller_id} alone, cluster {target.cluster_uuid}",
        f"  {len(manifest.databases)} databases, saved {manifest.made} by controller {manifest.controller_id}",
        f"  lost: {lost}",
        *_report_lines(removal, logins),
        "  the other controllers put their data aside and rejoin",
        "nothing was changed; to restore, run again without --dry-run",
    ]
    output.print_result(format, document, lines)
