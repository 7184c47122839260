"""`hactl sql`: a shell for the cluster's databases. It only reads, unless --write is given."""

from __future__ import annotations

import datetime
import enum
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, ClassVar

import msgspec
import typer

from controller.hactl import output
from controller.hactl.output import Format
from controller.unit import control_client
from controller.unit.failure import USAGE, Failure
from dbaccessor import errors
from dbaccessor.cli import csv_records, status_view
from dbaccessor.cli import shell as loop
from dbaccessor.sql import time_zone
from dbaccessor.support.text import reader, standard_output

# hactl waits this much longer than the request's deadline, because the response may still be in transit.
_GRACE_SECONDS = 5.0
_MAX_STATEMENT_CHARACTERS = 4 << 20  # control.socket rejects larger requests.
_TERMINAL_ROWS = 1000
_MAX_ROWS = 100_000  # controllerd returns no more.


class SqlFormat(enum.StrEnum):
    TEXT = "text"
    JSON = "json"
    CSV = "csv"


class Answer(loop.Result, frozen=True):
    truncated: bool = False


class Outcome(msgspec.Struct, frozen=True, rename="kebab"):
    rows_affected: int
    applied: bool
    schema: bool = False


@dataclass
class Shell:
    """The `hactl sql` shell's back end, which sends statements to controllerd.

    Without a `limit`, a query returns all of its rows or fails. With `indent` 0, JSON is one line.
    """

    max_statement_characters: ClassVar[int] = _MAX_STATEMENT_CHARACTERS
    failures: ClassVar[tuple[type[Exception], ...]] = (errors.Refused, Failure, standard_output.Unprintable)

    state_dir: Path
    database: str
    format: SqlFormat
    limit: int | None
    seconds: float
    unlisted: bool
    indent: int = 2
    may_write: bool = False  # Each statement is then committed on its own.

    def commands(self) -> Mapping[str, loop.Command]:
        return {
            ".namespaces": loop.Command(".namespaces     list the cluster's databases", self._show_namespaces),
            ".use": loop.Command(".use NAME       switch to another database", self._use),
            ".cluster": loop.Command(".cluster        show the members and the leader", self._show_cluster),
        }

    def execute(self, statement: str) -> None:
        if self.may_write:
            self.commit(statement)
        else:
            answer = self.read(statement)
            self.print_result(answer, answer.lines())

    def commit(self, statement: str) -> None:
        outcome = self.write(statement, apply=True)
        document = {"rows-affected": outcome.rows_affected, **({"schema": True} if outcome.schema else {})}
        self.print_result(document, [f"done: {'schema' if outcome.schema else _format_row_count(outcome)} changed"])

    def warn(self, sentence: str) -> None:
        output.warn(sentence)

    def read(self, query: str) -> Answer:
        answer = self._ask("POST", "/sql", self._request(query) | {"limit": self.limit or _MAX_ROWS}, Answer)
        if answer.truncated and self.limit is None:
            raise Failure(f"the query returns more than {_MAX_ROWS:,} rows: split it into ranges of a key")
        return answer

    def write(self, statement: str, *, apply: bool) -> Outcome:
        """Run one statement in a transaction that is committed only with `apply`. Raises Failure."""
        return self._ask("POST", "/sql/write", self._request(statement) | {"apply": apply}, Outcome, changes=apply)

    def print_result(self, document: object, lines: Iterable[str], *, is_data: bool = False) -> None:
        if self.format is SqlFormat.JSON:
            output.print_json(document, self.indent)
            return
        if self.format is SqlFormat.CSV and isinstance(document, Answer):
            output.print_data(csv_records.render(document), ending=csv_records.ENDING)
        elif is_data:
            output.print_data(lines)
        else:
            output.print_result(Format.TEXT, document, lines)
        if isinstance(document, Answer) and document.truncated:
            output.warn(f"only the first {len(document.rows)} rows are shown; narrow the query or raise --limit")

    def _show_namespaces(self, _: str) -> None:
        response = self._ask("GET", "/databases", {"deadline-seconds": self.seconds}, dict[str, list[str]])
        answer = Answer(("namespace",), tuple((name,) for name in response["databases"]))
        self.print_result(answer, answer.lines())

    def _use(self, name: str) -> None:
        _check_text(name)
        self.database = name or self.database

    def _show_cluster(self, _: str) -> None:
        body = control_client.ask(self.state_dir, "GET", "/status")
        lines = status_view.lines(control_client.parse_status(body), datetime.datetime.now(datetime.UTC))
        self.print_result(msgspec.Raw(body), (line.plain for line in lines))

    def _request(self, statement: str) -> dict[str, Any]:
        _check_text(statement)
        return {
            "sql": statement,
            "namespace": self.database,
            "deadline-seconds": self.seconds,
            "unlisted": self.unlisted,
            "time-zone": time_zone.current(),
        }

    def _ask[T](self, method: str, target: str, document: object, kind: type[T], *, changes: bool = False) -> T:
        seconds = self.seconds + _GRACE_SECONDS
        response = control_client.ask(self.state_dir, method, target, document, seconds, changes=changes)
        return control_client.decoded(response, kind)


def sql(
    context: typer.Context,
    statement: Annotated[
        str | None, typer.Argument(help="The statement to run. Default: read statements from the terminal or stdin.")
    ] = None,
    namespace: Annotated[str, typer.Option("--namespace", "--database", help="The database to use.")] = "controller",
    write: Annotated[bool, typer.Option("--write", help="Allow the statement to modify the database.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation before committing a write.")] = False,
    limit: Annotated[
        int | None,
        typer.Option(
            help="The maximum number of rows to show. Without it, text on a terminal stops after 1000 rows, and any"
            " other output is complete or the command fails.",
            min=1,
            max=_MAX_ROWS,
        ),
    ] = None,
    timeout: Annotated[float, typer.Option(help="The timeout for each statement, in seconds.", min=0.1)] = 10.0,
    unlisted: Annotated[bool, typer.Option(help="Allow a database that .namespaces does not list.")] = False,
    format: Annotated[SqlFormat, typer.Option(help="The output format.")] = SqlFormat.TEXT,
) -> None:
    """Query a database, or modify it with --write.

    Without a statement, starts an interactive shell. Statements run on the leader. With --format json, each statement
    read from stdin produces one line of output. With --write --yes, each is committed as its own transaction.

    \b
    Examples:
      hactl sql
      hactl sql "SELECT controller_id, name FROM controller_node"
      hactl sql --format json .namespaces
      hactl sql --format csv "SELECT * FROM model" > models.csv
      hactl sql --write "DELETE FROM controller_dropped WHERE controller_id='4'"
    """
    _check_text(namespace)
    # `juju ssh` provides a terminal even if its own output is redirected, so CSV and JSON never get a default limit.
    if limit is None and format is SqlFormat.TEXT and sys.stdout.isatty():
        limit = _TERMINAL_ROWS
    shell = Shell(context.obj, namespace, format, limit, timeout, unlisted)
    if write and statement is None and (not yes or sys.stdin.isatty()):
        raise Failure("--write requires a single statement as an argument, or --yes and a script on stdin", USAGE)
    if write and statement is not None:
        _write(shell, statement, yes)
        return
    try:
        if statement is not None:
            _check_text(statement)
            loop.run_one(shell, statement)
        elif sys.stdin.isatty():
            loop.run_terminal(shell)
        else:
            shell.indent = 0
            shell.may_write = write
            loop.run_script(shell)
    except loop.Quit:
        pass
    except (errors.Refused, reader.Unreadable) as error:
        raise Failure(str(error), USAGE) from None


def _write(shell: Shell, statement: str, yes: bool) -> None:
    preview = shell.write(statement, apply=False)
    effect = _describe_effect(preview)
    output.warn(f"in {shell.database}, as one transaction, this would change {effect}: {statement.strip()}")
    if not yes and not (sys.stdin.isatty() and output.confirm("commit this change?")):
        raise Failure("nothing was changed: add --yes to commit the change")
    shell.commit(statement)


def _describe_effect(preview: Outcome) -> str:
    if not preview.schema:
        return _format_row_count(preview)
    # Say "delete", because for a schema change `rows_affected` counts only the rows of dropped tables.
    return f"the schema and delete {_format_row_count(preview)}" if preview.rows_affected else "the schema"


def _format_row_count(outcome: Outcome) -> str:
    return "1 row" if outcome.rows_affected == 1 else f"{outcome.rows_affected} rows"


def _check_text(text: str) -> None:
    try:
        text.encode()
    except UnicodeEncodeError:
        raise Failure("the input is not valid UTF-8; write binary data as x'00ff'", USAGE) from None
