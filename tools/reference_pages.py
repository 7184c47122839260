"""Writes the commands, options, actions and relations into the pages of the reference, from their sources."""

from __future__ import annotations

import argparse
import functools
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from typer.testing import CliRunner

from controller.hactl import app as hactl
from dbaccessor.cli import grammar

_ROOT = Path(__file__).parents[1]
_BEGIN = "<!-- `tox -e format` writes the text from here on. Change its source instead. -->"
_END = "<!-- The generated text ends here. -->"


def options() -> Iterator[str]:
    yield "## Options"
    for name, option in _yaml("config.yaml")["options"].items():
        yield from (f"### {name}", _kind(option), _prose(option["description"]))


def actions() -> Iterator[str]:
    yield "## Actions"
    for name, action in _yaml("actions.yaml").items():
        yield from (f"### {name}", _prose(action["description"]))
        for key, parameter in action.get("params", {}).items():
            kind = _kind(parameter, required=key in action.get("required", ()))
            yield f"- `{key}`: {kind} {' '.join(_prose(parameter['description']).split())}"


def relations() -> Iterator[str]:
    metadata = _yaml("metadata.yaml")
    rows = ["| endpoint | role | interface | purpose |", "|---|---|---|---|"]
    for role in ("peers", "provides", "requires"):
        for name, endpoint in metadata[role].items():
            purpose = " ".join(endpoint.get("description", "").split())
            rows.append(f"| `{name}` | {role} | `{endpoint['interface']}` | {purpose} |")
    yield from ("## Relations", "\n".join(rows))


def verbs() -> Iterator[str]:
    yield from ("## Commands", _help())
    for group in hactl.VERBS.values():
        for name in (verb.__name__.replace("_", "-") for verb in group):
            yield from (f"### hactl {name}", _help(name))


def commands() -> Iterator[str]:
    yield "## Commands"
    (choice,) = (action for action in grammar.make_parser()._actions if isinstance(action, argparse._SubParsersAction))
    for name, command in choice.choices.items():
        command.formatter_class = functools.partial(command.formatter_class, width=80)
        yield from (f"### dbaccessor {name}", f"```\n{command.format_help()}```")


_PAGES = {"charm.md": (options, actions, relations), "dbaccessor.md": (commands,), "hactl.md": (verbs,)}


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


def render(page: Path) -> str:
    """Return the page with current text between its two comments."""
    old = page.read_text()
    if _BEGIN not in old or _END not in old:
        sys.exit(f"{page} needs these two lines:\n{_BEGIN}\n{_END}")
    text = "\n\n".join(paragraph for part in _PAGES[page.name] for paragraph in part())
    text = re.sub(r" +$", "", text, flags=re.MULTILINE)
    return f"{old.partition(_BEGIN)[0]}{_BEGIN}\n\n{text}\n\n{_END}{old.partition(_END)[2]}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing; exit 1 if a page is outdated")
    only_checks = parser.parse_args().check
    os.environ |= {"COLUMNS": "80", "PYTHON_COLORS": "0"}  # The text must not depend on the terminal.
    for name in _PAGES:
        page = _ROOT / "docs/reference" / name
        text = render(page)
        if not only_checks:
            page.write_text(text)
        # Each Python's argparse breaks lines elsewhere.
        elif text.split() != page.read_text().split():
            sys.exit(f"docs/reference/{name} is outdated: run `tox -e format`")


if __name__ == "__main__":
    main()
