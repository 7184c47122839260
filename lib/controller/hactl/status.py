"""`hactl status`: whether the cluster is highly available, and how many voters it can lose."""

from __future__ import annotations

import datetime
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from controller.api.client.store import REGISTER
from controller.control import controllerd
from controller.control.failure import DEGRADED, HEALTHY, NO_QUORUM
from controller.hactl import client, output, statusview
from controller.hactl.output import Format, FormatOption
from dbaccessor.status import Status


def status(
    context: typer.Context,
    format: FormatOption = Format.TEXT,
    controller: Annotated[str, typer.Option("--controller", "-c", help="Ask this one of `hactl controllers`.")] = "",
    verbose: Annotated[
        bool, typer.Option("--verbose", "-v", help="Also show the ids of the cluster, its epoch and the Dqlite nodes.")
    ] = False,
) -> None:
    """Is the cluster healthy, and what can it lose?

    Exits 0 healthy, 3 degraded, 4 no quorum, 5 no answer.

    On a controller's machine, this command asks the controller there. On any other machine, it asks the current
    controller, which `hactl controllers` shows.

    \b
    Examples:
      hactl status
      hactl status --controller prod
    """
    if controller or (not _is_here(context.obj) and client.is_current()):
        body = msgspec.json.encode(client.ask_status(controller))
    else:
        body = controllerd.ask(context.obj, "GET", "/status", instead=f"Or log in from here: {REGISTER}")
    document = statusview.parse(body)
    if format is Format.JSON:
        # Print the original text. Encoding the parsed document again would lose fields that this hactl does not know.
        output.print_json(msgspec.Raw(body))
    else:
        output.show(statusview.lines(document, datetime.datetime.now(datetime.UTC), verbose))
    raise typer.Exit(exit_code(document))


def exit_code(status: Status) -> int:
    """Return 0 if healthy (even with one controller), 3 if degraded, not serving or in no cluster, 4 if no quorum."""
    if status.cluster is None:
        return DEGRADED
    match status.cluster.health:
        case "healthy":
            return HEALTHY if status.state == "serving" else DEGRADED
        case "degraded":
            return DEGRADED
        case "no-quorum" | "down":
            return NO_QUORUM


def _is_here(state_dir: Path) -> bool:
    try:
        return controllerd.is_controller(state_dir)
    except PermissionError:
        return False
