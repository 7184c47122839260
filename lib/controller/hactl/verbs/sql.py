"""`hactl sql`: a shell for the cluster's databases. It only reads, unless --write is given."""

from __future__ import annotations

import contextlib
import datetime
import enum
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, ClassVar, TypeVar

import msgspec
import typer

from controller.hactl import output
from controller.hactl.output import Format, columns
from controller.unit import control_client
from controller.unit.failure import USAGE, Failure
from dbaccessor.cli import shell as loop
from dbaccessor.cli import status_view
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import reader

_HELP = """\
End each statement with a semicolon. Statements are read-only.
Ctrl-C cancels a statement, and Ctrl-D exits the shell.
.tables         list the tables, views and indexes
.ddl [NAME]     show the SQL statements that created them
.namespaces     list the cluster's databases
.use NAME       switch to another database
.cluster        show the members and the leader
.quit           exit the shell"""

# hactl waits this much longer than the request's deadline, because the response may still be in transit.
_GRACE_SECONDS = 5.0
_MAX_STATEMENT_CHARACTERS = 4 << 20  # control.socket rejects larger requests.
_TABLES = "SELECT type, name, tbl_name FROM sqlite_schema WHERE name NOT LIKE 'sqlite_%' ORDER BY type, name"
# A spreadsheet treats a cell that starts with one of these as a formula. A leading apostrophe keeps it as text.
_FORMULA_PREFIXES = ("=", "+", "-", "@", "\t", "\r", "\n", "'")


class SqlFormat(enum.StrEnum):
    TEXT = "text"
    JSON = "json"
    CSV = "csv"


class Answer(msgspec.Struct, frozen=True):
    columns: tuple[str, ...]
    rows: tuple[tuple[Any, ...], ...]
    truncated: bool = False


class Outcome(msgspec.Struct, frozen=True, rename="kebab"):
    rows_affected: int
    applied: bool
    schema: bool = False


_T = TypeVar("_T")


@dataclass
class Shell:
    """The `hactl sql` shell's back end, which sends statements to controllerd. With `indent` 0, JSON is one line."""

    rules: ClassVar[loop.Rules] = loop.Rules(
        max_statement_characters=_MAX_STATEMENT_CHARACTERS,
        errors=(Failure,),
        error_names_script_line=False,
        error_skips_rest_of_typed_line=True,
        survives_ctrl_c=True,
    )

    state_dir: Path
    namespace: str
    format: SqlFormat
    limit: int
    seconds: float
    unlisted: bool
    indent: int = 2

    def execute(self, text: str) -> None:
        _check_text(text)
        word, rest = loop.split_command(text)
        match word:
            case "":
                return
            case ".namespaces":
                _show(self, self.namespaces())
            case ".use":
                self.namespace = rest or self.namespace
            case ".cluster":
                body = control_client.ask(self.state_dir, "GET", "/status")
                status_lines = status_view.lines(control_client.parse_status(body), datetime.datetime.now(datetime.UTC))
                self.print_result(msgspec.Raw(body), (line.plain for line in status_lines))
            case ".tables":
                _show(self, self.read(_TABLES))
            case ".ddl" | ".schema":
                name_filter = f" AND (name = {_literal(rest)} OR tbl_name = {_literal(rest)})" if rest else ""
                definitions = self.read(
                    f"SELECT sql FROM sqlite_schema WHERE sql IS NOT NULL{name_filter} ORDER BY rowid"
                )
                self.print_result(
                    definitions, (line for (sql,) in definitions.rows for line in f"{sql};".expandtabs().splitlines())
                )
            case _ if word.startswith("."):
                raise Failure(f"unknown command {word}; .help lists all commands", USAGE)
            case _:
                _show(self, self.read(text))

    def prompt(self, *, is_continued: bool) -> str:
        return f"{self.namespace}> "

    def print_help(self) -> None:
        self.print_result({"help": _HELP}, _HELP.splitlines())

    def warn(self, sentence: str) -> None:
        output.warn(sentence)

    def read(self, statement: str) -> Answer:
        return self._ask("POST", "/sql", self._request(statement) | {"limit": self.limit}, Answer)

    def write(self, statement: str, *, apply: bool) -> Outcome:
        """Run one statement in a transaction that is committed only with `apply`. Raises Failure."""
        return self._ask("POST", "/sql/write", self._request(statement) | {"apply": apply}, Outcome, changes=apply)

    def namespaces(self) -> Answer:
        response = self._ask("GET", "/databases", {"deadline-seconds": self.seconds}, dict[str, list[str]])
        return Answer(("namespace",), tuple((name,) for name in response["databases"]))

    def print_result(self, document: object, lines: Iterable[str]) -> None:
        output.print_result(Format.JSON if self.format is SqlFormat.JSON else Format.TEXT, document, lines, self.indent)

    def _request(self, statement: str) -> dict[str, Any]:
        _check_text(statement)
        return {
            "sql": statement,
            "namespace": self.namespace,
            "deadline-seconds": self.seconds,
            "unlisted": self.unlisted,
        }

    def _ask(self, method: str, target: str, document: object, kind: type[_T], *, changes: bool = False) -> _T:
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
    limit: Annotated[int, typer.Option(help="The maximum number of rows to show.", min=1, max=100_000)] = 1000,
    timeout: Annotated[float, typer.Option(help="The timeout for each statement, in seconds.", min=0.1)] = 10.0,
    unlisted: Annotated[bool, typer.Option(help="Allow a database that .namespaces does not list.")] = False,
    format: Annotated[SqlFormat, typer.Option(help="The output format.")] = SqlFormat.TEXT,
) -> None:
    """Query a database, or modify it with --write.

    Without a statement, starts an interactive shell. Statements run on the leader. With --format json, each statement
    read from stdin produces one line of output.

    \b
    Examples:
      hactl sql
      hactl sql "SELECT controller_id, name FROM controller_node"
      hactl sql --format json .namespaces
      hactl sql --format csv "SELECT * FROM model" > models.csv
      hactl sql --write "DELETE FROM controller_dropped WHERE controller_id='4'"
    """
    _check_text(namespace)
    shell = Shell(context.obj, namespace, format, limit, timeout, unlisted)
    if write and statement is None:
        raise Failure("--write requires a single statement as an argument", USAGE)
    if write and statement is not None:
        _write(shell, statement, yes)
        return
    with contextlib.suppress(loop.Quit):
        if statement is not None:
            _check_text(statement)
            loop.run_one(shell, statement)
        elif sys.stdin.isatty():
            _run_interactive(shell)
        else:
            shell.indent = 0
            try:
                loop.run_script(shell)
            except reader.Unreadable as error:
                raise Failure(str(error), USAGE) from None


def _write(shell: Shell, statement: str, yes: bool) -> None:
    preview = shell.write(statement, apply=False)
    effect = _describe_effect(preview)
    output.warn(f"in {shell.namespace}, as one transaction on the leader, this changes {effect}: {statement.strip()}")
    if not yes and not (sys.stdin.isatty() and typer.confirm("commit this change?", err=True)):
        raise Failure("nothing was changed: add --yes to commit the change")
    outcome = shell.write(statement, apply=True)
    document = {"rows-affected": outcome.rows_affected, **({"schema": True} if outcome.schema else {})}
    shell.print_result(document, [f"done: {'schema' if outcome.schema else _format_row_count(outcome)} changed"])


def _describe_effect(preview: Outcome) -> str:
    if not preview.schema:
        return _format_row_count(preview)
    # Say "deletes", because for a schema change `rows_affected` counts only the rows of dropped tables.
    return f"the schema and deletes {_format_row_count(preview)}" if preview.rows_affected else "the schema"


def _format_row_count(outcome: Outcome) -> str:
    return "1 row" if outcome.rows_affected == 1 else f"{outcome.rows_affected} rows"


def _run_interactive(shell: Shell) -> None:
    output.print_lines("this shell is read-only; .help lists its commands")
    loop.run_terminal(shell)
    output.print_lines()


def _show(shell: Shell, answer: Answer) -> None:
    if shell.format is SqlFormat.CSV:
        for line in csv(answer):
            sys.stdout.write(f"{plain(line, None) if sys.stdout.isatty() else line}\r\n")
    else:
        shell.print_result(answer, table(answer))
    if answer.truncated and shell.format is not SqlFormat.JSON:
        output.warn(f"only the first {len(answer.rows)} rows are shown; narrow the query or raise --limit")


def csv(answer: Answer) -> Iterator[str]:
    """Yield RFC 4180 records. Only strings are quoted, so 7 differs from "7", and NULL from ""."""
    for row in (answer.columns, *answer.rows):
        yield ",".join(map(_format_csv_field, row))


def _format_csv_field(value: object) -> str:
    if not isinstance(value, str):
        return "" if value is None else _format_cell(value)
    is_formula = value.startswith(_FORMULA_PREFIXES) or value.lstrip().startswith(_FORMULA_PREFIXES)
    return '"{}"'.format((f"'{value}" if is_formula else value).replace('"', '""'))


def table(answer: Answer) -> Iterator[str]:
    return columns(answer.columns, [[_format_cell(value) for value in row] for row in answer.rows], underlined=True)


def _format_cell(value: object) -> str:
    match value:
        case None:
            return "NULL"
        case {"blob": str(text)}:
            return f"x'{text}'"
        case {"real": str(text)}:
            return text
        case _:
            return str(value)


def _check_text(text: str) -> None:
    try:
        text.encode()
    except UnicodeEncodeError:
        raise Failure("the input is not valid UTF-8; write binary data as x'00ff'", USAGE) from None


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
