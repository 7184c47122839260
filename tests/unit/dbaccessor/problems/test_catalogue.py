"""The catalogue names only commands that exist, and agrees with the code that uses it and with the manual."""

from __future__ import annotations

import argparse
import ast
import dataclasses
import itertools
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import typer
import yaml

import dbaccessor
import reference_pages
from controller.hactl.app import app
from dbaccessor import ownconf
from dbaccessor.cli import grammar
from dbaccessor.problems import phrases, problem
from dbaccessor.problems.catalogue import Code
from samples import situations

ROOT = Path(__file__).parents[4]
MODES = (phrases.CHARM, phrases.IN_PROCESS, phrases.STANDALONE)
# Juju's own commands, which this repository does not define.
JUJU_COMMANDS = {"add-unit", "bind", "detach-storage", "exec", "remove-unit", "run", "scp", "ssh", "status"}
SOURCE = [path.read_text() for tree in ("src", "lib") for path in (ROOT / tree).rglob("*.py")]


def texts() -> Iterator[str]:
    """Yield each phrase, and each branch of each template in each mode, with "X" for a parameter."""
    for mode in MODES:
        yield from dataclasses.astuple(mode)
        for entry, branch in itertools.product(Code, (r" \2 ", r" \3 ")):
            template = problem._OPTIONAL.sub(branch, f"{entry.text}; {entry.remedy}")
            yield " ".join(
                re.sub(r"\{(\w+)\}", lambda field, mode=mode: getattr(mode, field[1], "X"), template).split()
            )


def uses(pattern: str) -> set[tuple[str, ...]]:
    matches = {match.groups() for text in texts() for match in re.finditer(pattern, text)}
    assert matches, f"no remedy matches {pattern}"
    return matches


def test_hactl_has_the_commands_and_their_options():
    commands = typer.main.get_command(app).commands

    for name, options in uses(r"hactl ([\w-]+)((?: --[\w-]+)*)"):
        assert set(options.split()) <= {option for parameter in commands[name].params for option in parameter.opts}


def test_dbaccessor_has_the_commands_and_their_options():
    (commands,) = (a.choices for a in grammar.make_parser()._actions if isinstance(a, argparse._SubParsersAction))

    for name, alternative, options in uses(r"dbaccessor ([\w-]+)(?: or (\w+-\w+))?((?: --[\w-]+)*)"):
        assert set(options.split()) <= commands[name]._option_string_actions.keys()
        assert alternative in (None, *commands)


def test_the_charm_has_the_actions_and_their_parameters():
    actions = yaml.safe_load((ROOT / "actions.yaml").read_text())

    for name, parameters in uses(r"(?:juju run \S+|run|run the|then) (\w+(?:-\w+)+)((?: [\w-]+=\S+)*)"):
        assert set(re.findall(r"([\w-]+)=", parameters)) <= set(actions[name].get("params", ())), name


def test_juju_and_the_library_have_the_commands():
    assert {name for (name,) in uses(r"\bjuju ([\w-]+)")} <= JUJU_COMMANDS
    for owner, name in uses(r"(DbAccessor|ownconf)\.(\w+)"):
        assert hasattr(ownconf if owner == "ownconf" else dbaccessor.DbAccessor, name)


def test_each_problem_is_used():
    assert set(Code.__members__) - {name for text in SOURCE for name in re.findall(r"\bCode\.(\w+)", text)} == set()


def test_each_call_passes_the_parameters_of_its_problem():
    """A missing parameter would raise only when the problem occurs, and a misspelt condition would hide some advice."""
    provided = {*vars(phrases.CHARM), *problem.SINGULAR, "them"}
    for node in (node for text in SOURCE if "Code." in text for node in ast.walk(ast.parse(text))):
        if not isinstance(node, ast.Call) or not (name := re.fullmatch(r"Code\.(\w+)", ast.unparse(node.func))):
            continue
        template = Code[name[1]].text + Code[name[1]].remedy
        fields = set(re.findall(r"\{(\w+)\}", template))
        given = {keyword.arg for keyword in node.keywords}
        assert given - {None, "count"} <= fields | set(re.findall(r"\[(\w+)\?", template)), name[1]
        assert None in given or fields - provided <= given, name[1]
        assert node.args or name[1] == "DAEMON_TOO_OLD" or not fields & vars(phrases.CHARM).keys(), (
            f"{name[1]} needs conf"
        )


def test_problem_agrees_in_number_and_names_its_subject_once_on_one_line():
    silent = Code.NO_QUORUM(situations.NAMED, names="a, b", count=2)

    assert (silent.code, silent.parameters) == ("no-quorum", {"names": "a, b", "count": "2"})
    assert "a, b are" in silent.text
    assert "a, b" in silent.remedy
    assert str(silent).count("a, b") == 1


@pytest.mark.parametrize(("value", "text"), [("a|b]", "x a|b], y"), ("", "x none")])
def test_optional_part_may_have_an_alternative(value: str, text: str):
    assert problem.fill("x [value?{value}|none][value?, y]", {"value": value}) == text


def test_the_manual_explains_only_codes_that_exist():
    notes = re.findall(r"^- (`.*?`):", (ROOT / "docs/how-to/troubleshoot.md").read_text(), re.MULTILINE)
    named = {code for note in notes for code in re.findall(r"`(.*?)`", note)}

    assert named
    assert named <= {entry.code for entry in Code}


def test_the_reference_is_current_and_has_every_code():
    page = ROOT / "docs/reference/statuses.md"
    text = page.read_text()

    assert reference_pages.render(page) == text, "run `tox -e format`"
    assert [entry.code for entry in Code if f"`{entry.code}`" not in text] == []
