"""Writes the commands, options, actions, relations and statuses into the pages of the reference, from their sources."""

from __future__ import annotations

import argparse
import collections
import enum
import inspect
import os
import re
import sys
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import typer
import yaml

from controller.hactl import app as hactl
from dbaccessor.cli import grammar
from dbaccessor.problems import catalogue, phrases, problem

_ROOT = Path(__file__).parents[1]
_BEGIN = "<!-- `tox -e format` writes the text from here on. Change its source instead. -->"
_END = "<!-- The generated text ends here. -->"
_COLUMNS = 80


@dataclass(frozen=True)
class _Parameter:
    """An argument or option of a command. `description` is plain text."""

    syntax: str
    description: str


@dataclass(frozen=True)
class _Command:
    name: str
    usage: str
    description: str
    parameters: tuple[_Parameter, ...]
    examples: str = ""


_HELP = _Parameter("--help", "Show the command's help and exit.")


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
    root: Any = typer.main.get_command(hactl.app)
    subcommands = {name: _typer_command(f"hactl {name}", command) for name, command in root.commands.items()}
    yield from ("## Global options", "These options go before the subcommand.")
    yield _parameter_table(map(_typer_parameter, root.params))
    common = _common_parameters(list(subcommands.values()))
    yield from _common_section(common)
    rows = ["| group | commands |", "|---|---|"]
    for title, functions in hactl.VERBS.items():
        names = (function.__name__.replace("_", "-") for function in functions)
        rows.append(f"| {title} | {', '.join(f'[`{name}`](#hactl-{name})' for name in names)} |")
    yield from ("## Commands", "\n".join(rows))
    for command in subcommands.values():
        yield from _command_section(command, common)


def commands() -> Iterator[str]:
    (choice,) = (action for action in grammar.make_parser()._actions if isinstance(action, argparse._SubParsersAction))
    subcommands = [_argparse_command(f"dbaccessor {name}", parser) for name, parser in choice.choices.items()]
    common = _common_parameters(subcommands)
    yield from _common_section(common)
    yield "## Commands"
    for command in subcommands:
        yield from _command_section(command, common)


def statuses() -> Iterator[str]:
    guides = {
        code: re.sub(r"[^\w -]", "", section.partition("\n")[0].lower()).replace(" ", "-")
        for section in (_ROOT / "docs/how-to/troubleshoot.md").read_text().split("\n## ")
        for codes in re.findall(r"^- (`.*?`):", section, re.MULTILINE)
        for code in re.findall(r"`(.*?)`", codes)
    }
    _, *sections = re.split(r"^    # ", inspect.getsource(catalogue.Code), flags=re.MULTILINE)
    for section in sections:
        rows = ["| code | seriousness | level | message | remedy |", "|---|---|---|---|---|"]
        for name in re.findall(r"^    (\w+) = ", section, re.MULTILINE):
            entry = catalogue.Code[name]
            guide = guides.get(entry.code)
            code = f"[`{entry.code}`](../how-to/troubleshoot.md#{guide})" if guide else f"`{entry.code}`"
            texts = map(_template_prose, (entry.text.removesuffix(":"), entry.remedy))
            rows.append(f"| {' | '.join((code, entry.seriousness, entry.level, *texts))} |")
        yield from (f"## {section.splitlines()[0]}", "\n".join(rows))


def _template_prose(template: str) -> str:
    """Return a template of the catalogue in the charm's phrases, with its parameters in capitals."""
    known = {**vars(phrases.CHARM), **problem.SINGULAR, "them": "it"}
    template = re.sub(r"\[\w+\?", "[", template).replace("|", "] or [")
    text = re.sub(r"{(\w+)}", lambda field: known.get(field[1], field[1].upper()), template)
    return _help_prose(text).replace("[", r"\[")


_PAGES = {
    "charm.md": (options, actions, relations),
    "dbaccessor.md": (commands,),
    "hactl.md": (verbs,),
    "statuses.md": (statuses,),
}


def _yaml(name: str) -> Any:
    return yaml.safe_load((_ROOT / name).read_text())


def _kind(setting: dict[str, Any], *, required: bool = False) -> str:
    default = setting.get("default")
    default_text = str(default).lower() if isinstance(default, bool) else default
    suffix = ", required" if required else "" if default in (None, "") else f", by default `{default_text}`"
    return f"*{setting['type']}*{suffix}."


def _prose(text: str) -> str:
    """Escape what Markdown would take for HTML, outside of backticks."""
    return re.sub(r"(`[^`]*`)|<", lambda match: match[1] or "&lt;", text.strip())


def _help_prose(text: str) -> str:
    """Convert help text to Markdown. Bare options become code, or smart punctuation would turn `--` into a dash."""
    return _prose(re.sub(r"(`[^`]*`)|(?<![\w-])--[a-z][a-z-]*", lambda match: match[1] or f"`{match[0]}`", text))


def _common_parameters(subcommands: Sequence[_Command]) -> list[_Parameter]:
    """Return the parameters that are identical in more than half of the commands."""
    counts = collections.Counter(parameter for command in subcommands for parameter in command.parameters)
    return [parameter for parameter, count in counts.items() if count > len(subcommands) / 2]


def _common_section(common: Sequence[_Parameter]) -> Iterator[str]:
    yield "## Common options"
    yield "Every command accepts `--help`. The other entries apply to each command whose usage line includes them."
    yield _parameter_table([*common, _HELP])


def _command_section(command: _Command, common: Sequence[_Parameter]) -> Iterator[str]:
    yield from (f"### {command.name}", f"```\n{command.usage}\n```", _help_prose(command.description))
    if parameters := [parameter for parameter in command.parameters if parameter not in common]:
        yield _parameter_table(parameters)
    if command.examples:
        yield from ("Examples:", f"```\n{command.examples}\n```")


def _parameter_table(parameters: Iterable[_Parameter]) -> str:
    rows = ["| argument | description |", "|---|---|"]
    for parameter in parameters:
        cells = (f"`{parameter.syntax}`", _help_prose(parameter.description))
        rows.append("| {} | {} |".format(*(cell.replace("|", r"\|") for cell in cells)))
    return "\n".join(rows)


def _typer_command(name: str, command: Any) -> _Command:
    description, _, examples = inspect.cleandoc(command.help).partition("\b\nExamples:\n")
    # List the options before the arguments.
    in_usage_order = sorted(command.params, key=lambda parameter: parameter.param_type_name == "argument")
    lines = [name]
    for word in map(_typer_usage, in_usage_order):
        if len(f"{lines[-1]} {word}") > _COLUMNS:
            lines.append(" " * len(name))
        lines[-1] += f" {word}"
    parameters = tuple(map(_typer_parameter, command.params))
    return _Command(name, "\n".join(lines), description, parameters, textwrap.dedent(examples).strip())


def _typer_usage(parameter: Any) -> str:
    if parameter.param_type_name == "argument":
        word = _typer_placeholder(parameter)
    else:
        flags = " | ".join([max(parameter.opts, key=len), *parameter.secondary_opts])
        word = f"{flags} {_typer_placeholder(parameter)}".strip()
    is_repeatable = parameter.multiple or parameter.nargs != 1
    return (word if parameter.required else f"[{word}]") + ("..." if is_repeatable else "")


def _typer_placeholder(parameter: Any) -> str:
    """Return the word that stands for the parameter's value, or "" for a flag."""
    if getattr(parameter, "is_flag", False):
        return ""
    return str(parameter.metavar or parameter.name.upper())


def _typer_parameter(parameter: Any) -> _Parameter:
    placeholder = _typer_placeholder(parameter)
    if parameter.param_type_name == "argument":
        syntax = placeholder
    else:
        syntax = f"{', '.join([*parameter.opts, *parameter.secondary_opts])} {placeholder}".strip()
    sentences = [parameter.help]
    annotation = parameter.type_descriptor.validation_annotation
    if isinstance(annotation, enum.EnumType) and not parameter.metavar:  # With a metavar, the help lists the values.
        sentences.append(f"One of {', '.join(f'`{value}`' for value in annotation)}.")
    if parameter.min is not None:
        is_bounded = parameter.max is not None
        sentences.append(
            f"Range: {parameter.min} to {parameter.max}." if is_bounded else f"Minimum: {parameter.min:g}."
        )
    default = parameter.default
    if default not in (None, "", False):
        value = parameter.opts[0] if default is True else f"{default:g}" if isinstance(default, float) else default
        sentences.append(f"Default: `{value}`.")
    return _Parameter(syntax, " ".join(sentences))


def _argparse_command(name: str, parser: argparse.ArgumentParser) -> _Command:
    actions = [action for action in parser._actions if action.dest != "help" and action.help != argparse.SUPPRESS]
    formatter = argparse.HelpFormatter(name, width=_COLUMNS)
    formatter.add_usage(None, actions, parser._mutually_exclusive_groups, prefix="")
    parameters = tuple(map(_argparse_parameter, actions))
    return _Command(name, formatter.format_help().strip(), parser.description or "", parameters)


def _argparse_parameter(action: argparse.Action) -> _Parameter:
    choices = f"{{{','.join(action.choices)}}}" if action.choices else None
    placeholder = "" if action.nargs == 0 else action.metavar or choices or action.dest.upper()
    repetition = "..." if action.nargs in ("*", "+") else ""
    text = (action.help or "") % vars(action)
    syntax = f"{', '.join(action.option_strings)} {placeholder}{repetition}".strip()
    return _Parameter(syntax, text)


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
    check_only = parser.parse_args().check
    os.environ["PYTHON_COLORS"] = "0"  # The text must not depend on the terminal.
    for name in _PAGES:
        page = _ROOT / "docs/reference" / name
        text = render(page)
        if not check_only:
            page.write_text(text)
        # Each Python's argparse breaks lines elsewhere.
        elif text.split() != page.read_text().split():
            sys.exit(f"docs/reference/{name} is outdated: run `tox -e format`")


if __name__ == "__main__":
    main()
