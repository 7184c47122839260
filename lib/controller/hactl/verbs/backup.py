"""`hactl backup`: saves all databases in one verified file."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import redirect_stdout
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from controller.hactl import output
from controller.hactl.output import Format, FormatOption
from controller.unit import control_client, unix_http
from controller.unit.failure import USAGE, Failure
from dbaccessor import errors
from dbaccessor.backup import new_file, pipes, progress, removed_databases
from dbaccessor.backup.archive import BadArchive, Manifest
from dbaccessor.cli import backup_files

# The timeout for one part of the archive. The first part takes longest, because controllerd first copies all databases.
_PART_SECONDS = 630.0


def backup(
    context: typer.Context,
    file: Annotated[
        Path,
        typer.Argument(
            help="The archive to write, or to read with --check. Use - for stdout or stdin.",
            dir_okay=False,
            readable=False,
            allow_dash=True,
        ),
    ],
    check: Annotated[
        bool, typer.Option("--check", help="Verify an existing archive instead. Does not need controllerd.")
    ] = False,
    namespace: Annotated[
        list[str] | None,
        typer.Option(
            "--namespace", "--database", help="Back up only this database. Can be repeated.", show_default=False
        ),
    ] = None,
    unlisted: Annotated[
        bool, typer.Option(help="Allow a database that `hactl sql .namespaces` does not list.")
    ] = False,
    at: Annotated[
        str | None,
        typer.Option(
            help="Save one --namespace, and the controller database, as they were at this time in the data history.",
            metavar="TIME",
        ),
    ] = None,
    format: FormatOption = Format.TEXT,
) -> None:
    """Back up all databases to one verified file.

    The backup is a consistent snapshot of the running cluster, with mode 0600. An existing file is replaced only once
    the new backup is complete and verified.

    \b
    Examples:
      hactl backup /root/ha-2026-11-22.tar
      hactl backup - | gzip > ha.tar.gz
      hactl backup --check /root/ha-2026-11-22.tar
    """
    if at is not None and (check or len(namespace or ()) != 1):
        raise Failure("--at requires exactly one --namespace, and cannot be combined with --check", USAGE)
    manifest = _check(file) if check else _write(context.obj, file, namespace, unlisted, at)
    name = pipes.input_name(file) if check else pipes.output_name(file)
    with redirect_stdout(sys.stdout if check else backup_files.message_stream(file)):
        output.print_result(format, {"file": str(file), **msgspec.to_builtins(manifest)}, lines(name, manifest, check))


def lines(file: Path | str, manifest: Manifest, checked: bool) -> list[str]:
    verb = "is intact" if checked else "written and verified"
    head = (
        f"{file} {verb}: cluster {manifest.cluster_uuid}, epoch {manifest.epoch}, index {manifest.index}, "
        f"made {manifest.made} by controller {manifest.controller_id} ({manifest.version})"
    )
    patches = ("" if e.patches is None else f", schema patch {e.patches}" for e in manifest.databases)
    saved = (f"  {e.name}: {e.size} bytes{p}" for e, p in zip(manifest.databases, patches, strict=True))
    return [head, *saved, *filter(None, [removed_databases.left_out(manifest)])]


def _write(state_dir: Path, file: Path, namespaces: list[str] | None, unlisted: bool, at: str | None) -> Manifest:
    request = {"databases": namespaces, "unlisted": unlisted}
    try:
        with (
            backup_files.writing(file) as path,
            backup_files.refusing_full_disk(path),
            new_file.replacing(path) as out,
            progress.on_terminal("copying from the leader") as indicator,
        ):
            if at is None or not namespaces:
                _download(state_dir, request, lambda part: indicator.set("writing", out.append(part)))
            else:
                from dbaccessor.cli import history  # The other subcommands start faster without it.

                indicator.set("reading the data history")
                history.write_backup(state_dir, namespaces[0], at, path.parent, out.append)
            indicator.set("checking the backup")
            return out.finish()
    except (BadArchive, errors.DbAccessorError) as error:
        raise Failure(str(error)) from error
    except OSError as error:
        raise Failure(f"{pipes.output_name(file)} was not written: {error.strerror or error}") from error


def _download(state_dir: Path, request: dict[str, Any], write: Callable[[bytes], object]) -> None:
    path = state_dir / unix_http.CONTROL
    try:
        status, body = unix_http.request(path, "POST", "/backup", msgspec.json.encode(request), _PART_SECONDS, write)
    except unix_http.EndedEarly as error:
        # controllerd had already begun to send the archive, so only its log has the reason.
        raise Failure(
            f"no backup was made: the transfer was cut short; see journalctl -u {control_client.SERVICE} for the cause"
        ) from error
    except (unix_http.NoSocket, unix_http.SocketTimeout) as error:
        raise control_client.unreachable(path, error) from error
    if status != 200:
        code = control_client.refusal(status, body).code
        raise Failure(f"no backup was made: {control_client.refused(body).reason}", code)


def _check(file: Path) -> Manifest:
    try:
        return backup_files.check(file)
    except BadArchive as error:
        raise Failure(str(error)) from error
    except OSError as error:
        raise Failure(f"{pipes.input_name(file)} cannot be verified: {error.strerror or error}") from error
