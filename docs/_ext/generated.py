"""Replaces each comment `<!-- generated: NAME -->` in a page by docstrings or the sidebar.

GitHub does not show such comments, so the pages stay plain Markdown.
"""

from __future__ import annotations

import importlib
import inspect
import re
from collections.abc import Iterator
from pathlib import Path

from sphinx.application import Sphinx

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


_PARTS = {part.__name__: part for part in (python, contents)}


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
