"""Prints the results of hactl's subcommands, and exits with the right status."""

from __future__ import annotations

import enum
import functools
import json
from collections.abc import Callable, Iterable, Mapping
from typing import Annotated, Any, TypeVar

import msgspec
import typer
from rich.console import Console
from rich.text import Text

from controller.unit.failure import REFUSED, Failure
from dbaccessor.cli import interrupts
from dbaccessor.cli.table import Line
from dbaccessor.cli.table import columns as columns
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text.reader import Unreadable

_F = TypeVar("_F", bound=Callable[..., object])


class Format(enum.StrEnum):
    TEXT = "text"
    JSON = "json"


FormatOption = Annotated[Format, typer.Option("--format", help="The output format.")]


def ends_program(verb: _F, codes: Mapping[type[Exception], int]) -> _F:
    """Wrap the subcommand `verb`, so that a Failure or an error in `codes` exits with the corresponding status."""

    errors: tuple[type[Exception], ...] = (Failure, interrupts.Interrupted, Unreadable, *codes)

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
    text = msgspec.json.format(msgspec.json.encode(document), indent=indent).decode()
    # JSON strings may contain some raw control characters. Escape them to protect the terminal; the value is the same.
    typer.echo("".join(c if c.isprintable() or c == "\n" else json.dumps(c)[1:-1] for c in text))


def print_lines(*lines: str) -> None:
    """Print lines. Escape control characters, which could move the terminal's cursor or hide text."""
    for line in lines or ("",):
        typer.echo(plain(line, None))


def print_result(format: Format, document: Any, lines: Iterable[str]) -> None:
    """Print the document as JSON for a program, or the lines for a person."""
    if format is Format.JSON:
        print_json(document)
    else:
        for line in lines:
            print_lines(line)


def show(lines: Iterable[Line]) -> None:
    """Print lines with colours. They are never wrapped, so that copied text equals the printed text."""
    console = Console(highlight=False, soft_wrap=True)
    for line in lines:
        console.print(Text(plain(line.plain, None), style=line.style))


def warn(sentence: str) -> None:
    typer.echo(plain(f"hactl: {sentence}", None), err=True)
