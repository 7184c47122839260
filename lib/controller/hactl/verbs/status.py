"""`hactl status` and `hactl switchover`: show the cluster's health, or change its leader."""

from __future__ import annotations

import contextlib
import datetime
import time
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from controller.api.client.client import NotNow, Unavailable
from controller.api.client.store import REGISTER
from controller.hactl import output
from controller.hactl.output import Format, FormatOption
from controller.hactl.verbs import client
from controller.unit import control_client
from controller.unit.failure import UNREACHABLE, Failure
from dbaccessor.cli import status_view
from dbaccessor.support.text import standard_output

_WATCH_SECONDS = 1.0


def status(
    context: typer.Context,
    format: FormatOption = Format.TEXT,
    controller: Annotated[
        str, typer.Option("--controller", "-c", help="Query this controller, as listed by `hactl controllers`.")
    ] = "",
    verbose: Annotated[
        bool, typer.Option("--verbose", "-v", help="Also show the cluster id, the epoch and the Dqlite node ids.")
    ] = False,
    watch: Annotated[
        bool, typer.Option("--watch", "-w", help="Refresh the status every second until you press Ctrl-C.")
    ] = False,
) -> None:
    """Show the cluster's health and fault tolerance.

    Exits with status 0 if the cluster is healthy, 3 if it is degraded, 4 if it has no quorum, and 5 if there is no
    response.

    On a controller machine, queries the local controller. On other machines, queries the current controller, as shown
    by `hactl controllers`.

    \b
    Examples:
      hactl status
      hactl status --controller prod
    """
    if not watch:
        raise typer.Exit(_show(_fetch_status(context.obj, controller), format, verbose))
    with contextlib.suppress(KeyboardInterrupt):
        while True:
            _refresh(context.obj, controller, format, verbose)
            time.sleep(_WATCH_SECONDS)


def switchover(
    context: typer.Context,
    target: Annotated[
        str | None, typer.Argument(help="The id or unit of the new leader. Default: any other voter.")
    ] = None,
    format: FormatOption = Format.TEXT,
) -> None:
    """Transfer database leadership to another controller.

    Writes pause briefly. If you omit the target, run the command on the current leader.

    \b
    Examples:
      hactl switchover
      hactl switchover controller/2
    """
    if target is None:
        cluster = control_client.parse_status(control_client.ask(context.obj, "GET", "/status")).cluster
        if cluster is None or not any(member.here and member.leader for member in cluster.members):
            raise Failure("this controller is not the leader: specify the controller that should take over")
    result = control_client.switch_over(context.obj, target)
    output.print_result(format, {"result": result}, [result])


def _fetch_status(state_dir: Path, controller: str) -> bytes:
    if controller or (not _has_local_controller(state_dir) and client.is_current()):
        return msgspec.json.encode(client.ask_status(controller))
    return control_client.ask(state_dir, "GET", "/status", instead=f"Or log in from this machine: {REGISTER}")


def _show(body: bytes, format: Format, verbose: bool, indent: int = 2) -> int:
    document = control_client.parse_status(body)
    if format is Format.JSON:
        # Print the original text. Encoding the parsed document again would lose fields that this hactl does not know.
        output.print_json(msgspec.Raw(body), indent)
    else:
        output.show(status_view.lines(document, datetime.datetime.now(datetime.UTC), verbose))
    return status_view.exit_code(document)


def _refresh(state_dir: Path, controller: str, format: Format, verbose: bool) -> None:
    """Show the status once, on a single line if it is JSON. An unresponsive controller does not stop the watch."""
    try:
        body: bytes | Exception = _fetch_status(state_dir, controller)
    except (Failure, NotNow, Unavailable) as error:
        if isinstance(error, Failure) and error.code != UNREACHABLE:
            raise
        body = error
    if format is Format.TEXT:
        standard_output.clear_screen()
        output.print_lines(f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d %H:%M:%S} UTC")
    if isinstance(body, bytes):
        _show(body, format, verbose, indent=0)
    else:
        output.warn(str(body))


def _has_local_controller(state_dir: Path) -> bool:
    try:
        return control_client.is_controller(state_dir)
    except PermissionError:
        return False
