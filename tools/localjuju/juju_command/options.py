"""Reads the options that Juju's commands share, asks for confirmation, and prints in Juju's formats."""

from __future__ import annotations

import argparse
import json
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

from localjuju.client import Client, ClientError
from localjuju.models import CONTROLLER, CONTROLLER_NAME, USER, Models


class BadUsage(Exception):
    """The command's arguments are invalid. The message explains why."""


@dataclass
class _Invocation:
    """The name of the running program and the command's help text. `dispatch.run` sets both."""

    program: str = "juju"
    description: str | None = None


invocation = _Invocation()


def is_juju() -> bool:
    """Return whether the running program is `juju`, which imitates Juju's client exactly.

    The `localjuju` program differs in these ways:

    - It uses the model in its home unless `--model` is given, and ignores JUJU_MODEL and JUJU_DATA.
    - `deploy` starts a run if there is none, and always treats the charm as a path, never as a Charmhub name.
    - It removes units, machines and applications without asking.
    - `run` converts parameters to the types in actions.yaml, prints the log, and fails unless the action completes.
    - `model-config` prints plain seconds, and refuses settings that have no effect.
    - `debug-log` leaves out TRACE, and `--format text` is accepted everywhere.
    """
    return invocation.program == "juju"


class Parser(argparse.ArgumentParser):
    """The argument parser for one command. As in Juju, options may be mixed with positional arguments."""

    def __init__(self, command: str, *, model: bool = True, formats: Sequence[str] = ()) -> None:
        super().__init__(f"{invocation.program} {command}", description=invocation.description, allow_abbrev=False)
        if model:
            self.add_argument("-m", "--model", default="", help="[CONTROLLER:][USER/]MODEL")
        if formats:
            self.add_argument("--format", choices=formats if is_juju() else (*formats, "text"), default=formats[0])

    def error(self, message: str) -> NoReturn:
        raise BadUsage(message)

    def accept(self, *options: str, value: bool = True) -> None:
        """Accept options that have no effect in localjuju."""
        kind: dict[str, Any] = {"action": "append"} if value else {"action": "store_true"}
        self.add_argument(*options, help="ignored by localjuju", **kind)

    def refuse(self, *options: str, value: bool = True) -> None:
        """Reject unsupported options that would be misleading to ignore."""
        for option in options:
            self.add_argument(option, action=_Refuse, nargs=None if value else 0, help=argparse.SUPPRESS)


class _Refuse(argparse.Action):
    def __call__(self, parser: argparse.ArgumentParser, *_: Any, **__: Any) -> None:
        parser.error(f"localjuju does not support {parser.prog} {self.option_strings[0]}")


def choose(reference: str) -> tuple[Client, str]:
    """Return a model's client and name. The model comes from `--model`, then JUJU_MODEL, then the current model."""
    if not reference and not is_juju():
        return Client(), CONTROLLER
    reference = reference or os.environ.get("JUJU_MODEL", "") or current_model()
    controller, _, name = reference.rpartition(":")
    if controller not in ("", CONTROLLER_NAME):
        raise ClientError(f"controller {controller} not found")
    name = name.removeprefix(f"{USER}/")
    return Models().client(name), name


def client(reference: str) -> Client:
    return choose(reference)[0]


def forward(command: str, words: list[str], *names: str) -> Any:
    """Parse one positional argument per name, send them to the daemon as `command`, and return the result."""
    parser = Parser(command)
    for name in names:
        parser.add_argument(name)
    params = vars(parser.parse_intermixed_args(words))
    return client(params.pop("model")).call(command, **params)


def replace_process(argv: list[str]) -> NoReturn:
    sys.stdout.flush()
    os.execvp(argv[0], argv)


def _models_file() -> Path | None:
    folder = os.environ.get("JUJU_DATA")
    return Path(folder) / "models.yaml" if folder and is_juju() else None


def current_model() -> str:
    """Return the model selected with `juju switch`. Juju stores it in a file that other clients also read."""
    file = _models_file()
    if file is None or not file.exists():
        return CONTROLLER
    import yaml

    controller = (yaml.safe_load(file.read_text()) or {}).get("controllers", {}).get(CONTROLLER_NAME, {})
    return str(controller.get("current-model") or CONTROLLER).removeprefix(f"{USER}/")


def switch_to(model: str) -> None:
    """Set the current model. Without JUJU_DATA, the current model is always the controller model."""
    file = _models_file()
    if file is None:
        return
    import yaml

    content = (yaml.safe_load(file.read_text()) if file.exists() else None) or {}
    controller = content.setdefault("controllers", {}).setdefault(CONTROLLER_NAME, {"models": {}})
    if model == CONTROLLER:
        controller.pop("current-model", None)
    else:
        controller["current-model"] = f"{USER}/{model}"
    temporary = file.with_suffix(".new")
    temporary.write_text(yaml.safe_dump(content))
    temporary.rename(file)


def pairs(words: Sequence[str]) -> dict[str, str]:
    """Return words such as `key=value` as a map. Raises BadUsage."""
    values = {}
    for word in words:
        key, equals, value = word.partition("=")
        if not equals or not key:
            raise BadUsage(f'expected "key=value", got "{word}"')
        values[key] = value
    return values


def listed(words: Sequence[str]) -> list[str]:
    """Flatten the values of a repeatable, comma-separated option into one list."""
    return [name for word in words for name in word.split(",") if name]


def duration(text: str) -> float:
    """Convert a duration such as `1m30s` to seconds. Raises BadUsage."""
    from localjuju.systemd import unit_file

    try:
        return unit_file.seconds(text)
    except unit_file.BadUnitFile:
        raise BadUsage(f'invalid duration "{text}"') from None


def as_duration(seconds: float) -> str:
    """Format seconds in the largest unit that divides them evenly, such as `10m` for 600."""
    for unit, size in (("h", 3600), ("m", 60)):
        if seconds and seconds % size == 0:
            return f"{seconds / size:g}{unit}"
    return f"{seconds:g}s"


def confirm(question: str, what: str, expected: str = "y") -> None:
    """Print the question, and read the answer from standard input. Raises ClientError unless it is `expected`."""
    print(question, end="", flush=True)
    answer = sys.stdin.readline().strip()
    if answer.lower() not in ({"y", "yes"} if expected == "y" else {expected}):
        raise ClientError(f"{what}: aborted")


def show(value: Any, form: str, text: str | None = None) -> None:
    """Print a value as JSON or YAML. For any other format, print the text, or YAML if there is none."""
    if form == "json":
        print(json.dumps(value))
    elif form == "yaml" or text is None:
        import yaml

        print(yaml.safe_dump(value, sort_keys=False, allow_unicode=True), end="")
    else:
        print(text, end="")
