"""The manual's code blocks fit the page, and name only actions, options and hactl commands that exist.

This also covers the examples that no test can run, because they need Charmhub, an offer or a cloud.
"""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest
import typer
import yaml

from controller.hactl.app import app

ROOT = Path(__file__).parents[2]
MAX_COLUMNS = 88
BLOCKS = [
    block
    for page in sorted((ROOT / "docs").rglob("*.md"))
    for block in re.findall(r"^ *```(\w*)\n(.*?)^ *```$", page.read_text(), re.DOTALL | re.MULTILINE)
]
SHELL = "".join(text for language, text in BLOCKS if language == "sh").replace("\\\n", "")


def arguments_of(command: str) -> list[list[str]]:
    """Return the words that follow each use of a command, which is a regular expression."""
    uses = [shlex.split(rest, comments=True) for rest in re.findall(rf"^ *{command} (.+)", SHELL, re.MULTILINE)]
    assert uses, f"the manual has no {command}"
    return uses


def keys(words: list[str]) -> set[str]:
    return {word.partition("=")[0] for word in words if "=" in word and not word.startswith("-")}


def test_no_example_is_cut_off():
    assert [line for _, text in BLOCKS for line in text.splitlines() if len(line) > MAX_COLUMNS] == []


def test_actions_get_their_parameters():
    actions = yaml.safe_load((ROOT / "actions.yaml").read_text())

    for name, *words in arguments_of(r"juju run controller/\w+"):
        assert keys(words) <= set(actions[name].get("params", ())), name
        assert keys(words) >= set(actions[name].get("required", ())), name


def test_options_exist():
    options = yaml.safe_load((ROOT / "config.yaml").read_text())["options"]

    for words in arguments_of("juju config controller"):
        assert keys(words) <= set(options)


@pytest.mark.parametrize("command", ["hactl", r".* -- +hactl"])
def test_hactl_has_the_subcommands_and_their_options(command: str):
    verbs = typer.main.get_command(app).commands

    for arguments in arguments_of(command):
        verb, *words = arguments[2:] if arguments[0] == "--state-dir" else arguments
        known = {option for parameter in verbs[verb].params for option in (*parameter.opts, *parameter.secondary_opts)}
        assert {word.partition("=")[0] for word in words if word.startswith("-")} <= known, verb
