"""Every command prints data exactly or not at all, and escapes text for people."""

import ast
import io
import logging
import sys
from pathlib import Path

import pytest

import dbaccessor
from dbaccessor import authority
from dbaccessor.cli import entry_point
from dbaccessor.support.text import standard_output
from message_facts import with_facts

LIB = Path(dbaccessor.__file__).parents[1]
COMMAND_FILES = ("dbaccessor/cli/*.py", "dbaccessor/authority.py", "controller/hactl/**/*.py")
DIRECT_OUTPUT = ("print", "typer.echo", "typer.secho", "sys.stdout.write", "sys.stdout.writelines", "sys.stderr.write")
HARMLESS = ["10\N{NO-BREAK SPACE}€", "علی\N{ZERO WIDTH NON-JOINER}رضا", "a\tb\\n"]
CONTROLS = ["a\nb", "a\rb", "\x1b[2J", "\x9b2J", "\u202egnp.exe"]


class Terminal(io.StringIO):
    def isatty(self):
        return True


def test_data_in_a_pipe_is_exact(capsys):
    standard_output.print_data(HARMLESS + CONTROLS, "\r\n")

    assert capsys.readouterr().out == "\r\n".join([*HARMLESS, *CONTROLS, ""])


def test_data_on_a_terminal_is_exact_and_leaves_line_endings_to_it(monkeypatch):
    monkeypatch.setattr(sys, "stdout", terminal := Terminal())

    standard_output.print_data(HARMLESS, "\r\n")

    assert terminal.getvalue().split("\n") == [*HARMLESS, ""]


@pytest.mark.parametrize("record", CONTROLS)
def test_data_that_a_terminal_would_change_is_refused_before_any_is_printed(monkeypatch, record):
    monkeypatch.setattr(sys, "stdout", terminal := Terminal())

    with pytest.raises(standard_output.Unprintable, match=with_facts("terminal", "--pty=false", "--format json")):
        standard_output.print_data(["first", record])

    assert terminal.getvalue() == ""


@pytest.mark.parametrize(
    ("main", "words"), [(entry_point.main, ["status", "data"]), (authority.main, ["rotate", "ca"])]
)
def test_usage_errors_escape_the_arguments(capsys, main, words):
    with pytest.raises(SystemExit):
        main([*words, "--\x1b[31m"])

    assert r"--\x1b[31m" in capsys.readouterr().err


def test_logged_warnings_are_escaped(capsys):
    standard_output.set_up()

    logging.Logger("without handlers").warning("%s is old", "\x1b[31m")

    assert capsys.readouterr().err == "\\x1b[31m is old\n"


def test_no_command_prints_directly():
    paths = [path for pattern in COMMAND_FILES for path in LIB.glob(pattern)]

    direct_calls = [
        f"{path}:{node.lineno}"
        for path in paths
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and ast.unparse(node.func) in DIRECT_OUTPUT
    ]

    assert paths
    assert direct_calls == []
