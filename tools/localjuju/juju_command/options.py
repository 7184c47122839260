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
    """The words on the command line are not what the command takes. The text says why."""


@dataclass
class _Invocation:
    """The program that runs, and the help text of its command. `dispatch.run` sets both."""

    program: str = "juju"
    description: str | None = None


invocation = _Invocation()


def is_juju() -> bool:
    """Return whether the program is `juju`, which imitates Juju's client exactly.

    The program `localjuju` differs in these ways:

    - It uses the model in its home unless `--model` is given, and ignores JUJU_MODEL and JUJU_DATA.
    - `deploy` starts a run if there is none, and any word is a path, not a name on Charmhub.
    - It removes units, machines and applications without asking.
    - `run` types the parameters by actions.yaml, prints the action's log, and fails unless the action completes.
    - `model-config` prints plain seconds, and refuses settings that have no effect.
    - `debug-log` leaves out TRACE, and `--format text` is accepted everywhere.
    """
    return invocation.program == "juju"


class Parser(argparse.ArgumentParser):
    """Takes options anywhere between the other words, as Juju does."""

    def __init__(self, command: str, *, model: bool = True, formats: Sequence[str] = ()) -> None:
        super().__init__(f"{invocation.program} {command}", description=invocation.description, allow_abbrev=False)
        if model:
            self.add_argument("-m", "--model", default="", help="[CONTROLLER:][USER/]MODEL")
        if formats:
            self.add_argument("--format", choices=formats if is_juju() else (*formats, "text"), default=formats[0])

    def error(self, message: str) -> NoReturn:
        raise BadUsage(message)

    def accept(self, *options: str, value: bool = True) -> None:
        """Take options that change nothing here."""
        kind: dict[str, Any] = {"action": "append"} if value else {"action": "store_true"}
        self.add_argument(*options, help="ignored by localjuju", **kind)

    def refuse(self, *options: str, value: bool = True) -> None:
        """Refuse options whose effect would be missed."""
        for option in options:
            self.add_argument(option, action=_Refuse, nargs=None if value else 0, help=argparse.SUPPRESS)


class _Refuse(argparse.Action):
    def __call__(self, parser: argparse.ArgumentParser, *_: Any, **__: Any) -> None:
        parser.error(f"localjuju does not support {parser.prog} {self.option_strings[0]}")


def choose(reference: str) -> tuple[Client, str]:
    """Return the client and the name of the model that `--model` names, else JUJU_MODEL, else the current one."""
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
    """Run a command that takes one word for each name, and passes them to the daemon. Return the daemon's result."""
    parser = Parser(command)
    for name in names:
        parser.add_argument(name)
    chosen = vars(parser.parse_intermixed_args(words))
    return client(chosen.pop("model")).call(command, **chosen)


def replace_process(argv: list[str]) -> NoReturn:
    sys.stdout.flush()
    os.execvp(argv[0], argv)


def _models_file() -> Path | None:
    folder = os.environ.get("JUJU_DATA")
    return Path(folder) / "models.yaml" if folder and is_juju() else None


def current_model() -> str:
    """Return the model that `juju switch` chose. Juju keeps it in a file, which its other clients read, too."""
    file = _models_file()
    if file is None or not file.exists():
        return CONTROLLER
    import yaml

    known = (yaml.safe_load(file.read_text()) or {}).get("controllers", {}).get(CONTROLLER_NAME, {})
    return str(known.get("current-model") or CONTROLLER).removeprefix(f"{USER}/")


def switch_to(model: str) -> None:
    """Choose the current model. Without JUJU_DATA it is always the controller's own."""
    file = _models_file()
    if file is None:
        return
    import yaml

    content = (yaml.safe_load(file.read_text()) if file.exists() else None) or {}
    known = content.setdefault("controllers", {}).setdefault(CONTROLLER_NAME, {"models": {}})
    if model == CONTROLLER:
        known.pop("current-model", None)
    else:
        known["current-model"] = f"{USER}/{model}"
    temporary = file.with_suffix(".new")
    temporary.write_text(yaml.safe_dump(content))
    temporary.rename(file)


def pairs(words: Sequence[str]) -> dict[str, str]:
    """Return words such as `key=value` as a map. Raises BadUsage."""
    found = {}
    for word in words:
        key, equals, value = word.partition("=")
        if not equals or not key:
            raise BadUsage(f'expected "key=value", got "{word}"')
        found[key] = value
    return found


def listed(words: Sequence[str]) -> list[str]:
    """Return the names in an option that may be repeated, and may separate several names by commas."""
    return [name for word in words for name in word.split(",") if name]


def duration(text: str) -> float:
    """Return the seconds of a duration such as `1m30s`. Raises BadUsage."""
    from localjuju.systemd import unit_file

    try:
        return unit_file.seconds(text)
    except unit_file.BadUnitFile:
        raise BadUsage(f'invalid duration "{text}"') from None


def as_duration(seconds: float) -> str:
    """Return the seconds in the largest unit that fits: `10m` for 600."""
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
