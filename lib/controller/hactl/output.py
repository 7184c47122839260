"""Prints the results of hactl's subcommands, and exits with the right status."""

from __future__ import annotations

import enum
import functools
from collections.abc import Callable, Iterable, Mapping
from typing import Annotated, Any

import msgspec
import typer
from rich.console import Console
from rich.text import Text

from controller.unit.failure import REFUSED, Failure
from dbaccessor.cli import interrupts
from dbaccessor.cli.table import Line
from dbaccessor.cli.table import columns as columns
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output
from dbaccessor.support.text.reader import Unreadable


class Format(enum.StrEnum):
    TEXT = "text"
    JSON = "json"


FormatOption = Annotated[Format, typer.Option("--format", help="The output format.")]


def ends_program[F: Callable[..., object]](verb: F, codes: Mapping[type[Exception], int]) -> F:
    """Wrap the subcommand `verb`, so that a Failure or an error in `codes` exits with the corresponding status."""

    errors: tuple[type[Exception], ...] = (
        Failure,
        interrupts.Interrupted,
        Unreadable,
        standard_output.Unprintable,
        *codes,
    )

    @functools.wraps(verb)
    def run(*arguments: Any, **options: Any) -> object:
        try:
            with interrupts.reported():
                try:
                    return verb(*arguments, **options)
                except typer.Abort:  # Ctrl-C or Ctrl-D at a prompt.
                    raise KeyboardInterrupt from None
        except errors as error:
            warn(str(error))
            raise typer.Exit(error.code if isinstance(error, Failure) else codes.get(type(error), REFUSED)) from error

    return run  # type: ignore[return-value]


def print_json(document: Any, indent: int = 2) -> None:
    """Print a document as indented JSON. A `msgspec.Raw` is treated as already encoded."""
    standard_output.print_json(msgspec.json.format(msgspec.json.encode(document), indent=indent).decode())
    standard_output.flush()


def print_lines(*lines: str) -> None:
    """Print escaped lines for a person."""
    standard_output.print_lines(lines or ("",))
    standard_output.flush()


def print_data(records: Iterable[str], ending: str = "\n") -> None:
    """Print records that a program will read, exactly. Raises Unprintable."""
    standard_output.print_data(records, ending)
    standard_output.flush()


def print_result(format: Format, document: Any, lines: Iterable[str]) -> None:
    """Print the document as JSON for a program, or the lines for a person."""
    if format is Format.JSON:
        print_json(document)
    else:
        standard_output.print_lines(lines)
        standard_output.flush()


def show(lines: Iterable[Line]) -> None:
    """Print lines with colours. They are never wrapped, so that copied text equals the printed text."""
    console = Console(highlight=False, soft_wrap=True)
    for line in lines:
        console.print(Text(plain(line.plain, None), style=line.style))


def warn(sentence: str) -> None:
    standard_output.warn(f"hactl: {sentence}")


def confirm(question: str) -> bool:
    return typer.confirm(plain(question, None), err=True)
