"""`hactl history`: show the cluster's event history."""

from __future__ import annotations

import datetime
import re
from typing import Annotated

import typer

from controller.domain.history import events
from controller.domain.history.events import Event, Kind
from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.unit import control_client
from controller.unit.failure import USAGE, Failure

_DURATION = re.compile(r"(\d{1,5}) ?(s|m|min|h|d)")
_SECONDS = {"s": 1, "m": 60, "min": 60, "h": 3600, "d": 86400}


def history(
    context: typer.Context,
    since: Annotated[
        str,
        typer.Option(
            help="Show events since this time: a duration such as 12h, or a UTC time such as 2026-11-22T03:00."
        ),
    ] = "",
    kind: Annotated[
        Kind | None,
        typer.Option(help=f"Show only events of this kind: {', '.join(Kind)}.", metavar="KIND", show_default=False),
    ] = None,
    limit: Annotated[int, typer.Option(help="The maximum number of events to show.", min=1, max=10_000)] = 100,
    format: FormatOption = Format.TEXT,
) -> None:
    """Show the cluster's event history.

    Lists the most recent events in chronological order, with the time and actor of each.

    \b
    Examples:
      hactl history --since 12h
      hactl history --kind leader
    """
    query = {"limit": limit + 1, "since": since and events.timestamp(_parse_since(since)), "kind": kind or ""}
    response = control_client.ask(context.obj, "GET", "/history", query, control_client.DATABASE_SECONDS)
    fetched = control_client.decoded(response, dict[str, list[Event]])["events"]
    recent = fetched[-limit:]
    rows = ((e.time[:19].replace("T", " "), e.controller_id, e.actor, e.kind, e.text) for e in recent)
    table = columns(("TIME (UTC)", "ON", "ACTOR", "KIND", "EVENT"), rows)
    output.print_result(format, {"events": recent, "truncated": len(fetched) > limit}, table)
    if len(fetched) > limit and format is Format.TEXT:
        output.warn(f"only the last {limit} events are shown; use --limit to see more")


def _parse_since(text: str) -> datetime.datetime:
    if ago := _DURATION.fullmatch(text.strip().lower()):
        return datetime.datetime.now(datetime.UTC) - datetime.timedelta(seconds=int(ago[1]) * _SECONDS[ago[2]])
    try:
        time = datetime.datetime.fromisoformat(text.strip())
        return (time if time.tzinfo else time.replace(tzinfo=datetime.UTC)).astimezone(datetime.UTC)
    except (ValueError, OverflowError):
        raise Failure(
            f"--since {text}: expected a duration such as 12h or a time such as 2026-11-22T03:00", USAGE
        ) from None
