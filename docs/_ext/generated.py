"""Replaces each comment `<!-- generated: NAME -->` in a page by a part of the reference, made from its source.

GitHub does not show such comments, so the pages stay plain Markdown.
"""

from __future__ import annotations

import argparse
import functools
import importlib
import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from sphinx.application import Sphinx
from typer.testing import CliRunner

from controller.hactl import app as hactl
from dbaccessor.cli import grammar

_ROOT = Path(__file__).parents[2]
_MARKER = re.compile(r"^<!-- generated: (\w+) ?(.*) -->$", re.MULTILINE)
# Classes whose objects a program gets from us, with their public members. The site hides their constructors and their
# other members, because a release promises all that it shows.
_HANDED_OUT = {
    "Transaction": "execute executemany executescript query savepoint",
    "Watch": "start",
    "Job": "",
    "Run": "db async_db connect",
    "Responsibility": "check fenced lost seconds_left",
    "FencedDatabase": "run read peek",
    "Singular": "check",
    "Databases": "",
}


def options(_: str) -> Iterator[str]:
    yield "## Options"
    for name, option in _yaml("config.yaml")["options"].items():
        yield from (f"### {name}", _kind(option), _prose(option["description"]))


def actions(_: str) -> Iterator[str]:
    yield "## Actions"
    for name, action in _yaml("actions.yaml").items():
        yield from (f"### {name}", _prose(action["description"]))
        for key, parameter in action.get("params", {}).items():
            kind = _kind(parameter, required=key in action.get("required", ()))
            yield f"- `{key}`: {kind} {' '.join(_prose(parameter['description']).split())}"


def relations(_: str) -> Iterator[str]:
    metadata = _yaml("metadata.yaml")
    rows = ["| endpoint | role | interface | purpose |", "|---|---|---|---|"]
    for role in ("peers", "provides", "requires"):
        for name, endpoint in metadata[role].items():
            purpose = " ".join(endpoint.get("description", "").split())
            rows.append(f"| `{name}` | {role} | `{endpoint['interface']}` | {purpose} |")
    yield from ("## Relations", "\n".join(rows))


def verbs(_: str) -> Iterator[str]:
    yield from ("## Commands", _help())
    for group in hactl.VERBS.values():
        for name in (verb.__name__.replace("_", "-") for verb in group):
            yield from (f"### hactl {name}", _help(name))


def commands(_: str) -> Iterator[str]:
    yield "## Commands"
    (choice,) = (action for action in grammar.make_parser()._actions if isinstance(action, argparse._SubParsersAction))
    for name, command in choice.choices.items():
        command.formatter_class = functools.partial(command.formatter_class, width=80)
        yield from (f"### dbaccessor {name}", f"```\n{command.format_help()}```")


def python(names: str) -> Iterator[str]:
    """Document the names that follow a module's name, or else its `__all__`. automodule misses lazy names."""
    name, *members = names.split()
    module = importlib.import_module(name)
    for member in members or module.__all__:
        found = getattr(module, member)
        kind = "class" if isinstance(found, type) else "function" if inspect.isfunction(found) else "data"
        directive = f".. auto{kind}:: {member}"
        if member in _HANDED_OUT:
            public = ", ".join(_HANDED_OUT[member].split())
            directive += f"()\n   :members: {public}" if public else "()\n   :no-members:"
        yield f"```{{eval-rst}}\n.. currentmodule:: {name}\n\n{directive}\n```"


def contents(_: str) -> Iterator[str]:
    """Make the sidebar from the home page's table, which has one row for each part of the manual."""
    for caption, cell in re.findall(r"^\| \*\*(.+?)\*\* \|(.+)$", (_ROOT / "docs/README.md").read_text(), re.MULTILINE):
        pages = "\n".join(f"{title} <{page}>" for title, page in re.findall(r"\[(.+?)\]\((.+?)\.md\)", cell))
        yield f"```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{pages}\n```"


_PARTS = {part.__name__: part for part in (options, actions, relations, commands, python, contents)} | {"hactl": verbs}


def _yaml(name: str) -> Any:
    return yaml.safe_load((_ROOT / name).read_text())


def _kind(setting: dict[str, Any], *, required: bool = False) -> str:
    default = setting.get("default")
    shown = str(default).lower() if isinstance(default, bool) else default
    more = ", required" if required else "" if default in (None, "") else f", by default `{shown}`"
    return f"*{setting['type']}*{more}."


def _prose(text: str) -> str:
    """Escape what Markdown would take for HTML, outside of backticks."""
    return re.sub(r"(`[^`]*`)|<", lambda found: found[1] or "&lt;", text.strip())


def _help(*words: str) -> str:
    shown = CliRunner().invoke(hactl.app, [*words, "--help"], prog_name="hactl", catch_exceptions=False)
    return f"```\n{shown.stdout.strip()}\n```"


def _expand(_app: Sphinx, _page: str, source: list[str]) -> None:
    source[0] = _MARKER.sub(lambda found: "\n\n".join(_PARTS[found[1]](found[2])), source[0])


def _as_restructured_text(
    _app: Sphinx, _what: str, _name: str, _object: object, _options: object, lines: list[str]
) -> None:
    """Docstrings are Markdown. Their tables become literal blocks, and the rest reads the same in both languages."""
    text = re.sub(r"`(?=\w)(?<=\w`)", r"`\\ ", "\n".join(lines))
    text = re.sub(
        r"(?:^\|.*\n?)+", lambda table: "::\n\n" + re.sub(r"(?m)^\|", "    |", table[0]), text, flags=re.MULTILINE
    )
    lines[:] = [*text.splitlines(), ""]


def setup(app: Sphinx) -> None:
    app.connect("source-read", _expand)
    app.connect("autodoc-process-docstring", _as_restructured_text)
