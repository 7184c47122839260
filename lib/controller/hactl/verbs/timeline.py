"""`hactl timeline`: show how a query's result has changed, from this controller's data history."""

from __future__ import annotations

from typing import Annotated

import typer

from controller.unit.failure import Failure
from dbaccessor import errors


def timeline(
    context: typer.Context,
    query: Annotated[str, typer.Argument(help="A query that returns one row.")],
    namespace: Annotated[str, typer.Option("--namespace", "--database", help="The database to use.")] = "controller",
    start: Annotated[
        str | None, typer.Option("--from", help="The start of the period. Default: the oldest time.", metavar="TIME")
    ] = None,
    end: Annotated[
        str | None, typer.Option("--to", help="The end of the period. Default: now.", metavar="TIME")
    ] = None,
) -> None:
    """Show how a query's result has changed.

    Prints the query's first row at up to 21 times in this controller's data history. Repeat it for a shorter period
    until you have the last time before a mistake. A time without a zone is in this machine's zone.

    \b
    Examples:
      hactl timeline --namespace app-shop "SELECT count(*) FROM orders"
      hactl timeline --from 2027-01-08T14:00Z "SELECT count(*) FROM model"
    """
    from dbaccessor.cli import history  # The other subcommands start faster without it.

    try:
        history.print_timeline(context.obj, namespace, query, start, end)
    except (errors.DbAccessorError, OSError) as error:
        raise Failure(str(error)) from error
