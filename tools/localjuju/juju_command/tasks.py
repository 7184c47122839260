"""Juju's commands that run something on units: actions, and commands in a unit's context."""

from __future__ import annotations

import concurrent.futures
import shlex
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from localjuju.client import Client, ClientError
from localjuju.juju_command import options

_RUN_SECONDS, _EXEC_SECONDS = 60.0, 300.0
_RESPONSE_MARGIN_SECONDS = 10.0  # The response arrives shortly after the daemon's own timeout.
_Tasks = dict[str, dict[str, Any]]  # By unit.


def run(words: list[str]) -> int:
    """Run an action on units or on `app/leader`, and wait for the result."""
    parser = _parser("run")
    parser.add_argument("words", nargs="+", metavar="UNIT… ACTION [key=value…]")
    parser.add_argument("--params", default="", help="a YAML file")
    parser.add_argument("--string-args", action="store_true", help="do not parse the values as YAML")
    args = parser.parse_intermixed_args(words)
    units = [word for word in args.words if "/" in word.partition("=")[0]]
    action, *pairs = args.words[len(units) :] or [""]
    if not units or not action:
        raise options.BadUsage("no unit specified" if not units else "no action specified")
    typed = options.is_juju() or bool(args.params) or args.string_args
    params = _params(args.params, pairs, as_text=args.string_args) if typed else options.pairs(pairs)
    wait = options.duration(args.wait) if args.wait else _RUN_SECONDS

    def run_task(juju: Client, unit: str) -> dict[str, Any]:
        request = {"unit": unit, "action": action, "params": params, "typed": typed, "wait_seconds": wait}
        result: dict[str, Any] = juju.call("run", deadline_seconds=wait + _RESPONSE_MARGIN_SECONDS, **request)
        return result

    report = _report_as_juju if options.is_juju() else _report_strictly
    return report(*_run_on_units(options.client(args.model), units, run_task), args.format)


def _params(file: str, pairs: list[str], *, as_text: bool) -> dict[str, Any]:
    if not file and not pairs:
        return {}
    import yaml

    params: dict[str, Any] = {}
    if file:
        params = yaml.safe_load(Path(file).read_text()) or {}
    for key, text in options.pairs(pairs).items():
        *path, last = key.split(".")
        inner = params
        for step in path:
            inner = inner.setdefault(step, {})
        inner[last] = text if as_text else yaml.safe_load(text)
    return params


def exec(words: list[str]) -> int:  # noqa: A001 - Juju's name for it.
    """Run a command on units, in a hook context."""
    parser = _parser("exec")
    parser.add_argument("command", nargs="*")
    parser.add_argument("-u", "--unit", default="", help="comma-separated units")
    parser.add_argument("-a", "--app", "--application", default="", help="comma-separated applications")
    parser.add_argument("--machine", default="", help="comma-separated machines; the command runs on their units")
    parser.add_argument("--all", action="store_true")
    parser.accept("--parallel", value=False)
    parser.accept("--execution-group")
    # argparse would also look for options after `--`.
    end = words.index("--") if "--" in words else len(words)
    args = parser.parse_intermixed_args(words[:end])
    command = [*args.command, *words[end + 1 :]]
    if not command:
        raise options.BadUsage("no commands specified")
    juju = options.client(args.model)
    units = [unit for unit in args.unit.split(",") if unit]
    if args.app or args.machine or args.all:
        for name, app in juju.status()["applications"].items():
            for unit, shape in app["units"].items():
                if args.all or name in args.app.split(",") or shape["machine"] in args.machine.split(","):
                    units.append(unit)
    elif not units:
        raise options.BadUsage("You must specify a target, either through --all, --machine, --application or --unit")
    # A single argument may be a whole command line. Multiple arguments are quoted.
    line = command[0] if len(command) == 1 else shlex.join(command)
    wait = options.duration(args.wait) if args.wait else _EXEC_SECONDS

    def run_task(juju: Client, unit: str) -> dict[str, Any]:
        result: dict[str, Any] = juju.call(
            "exec", deadline_seconds=wait + _RESPONSE_MARGIN_SECONDS, unit=unit, command=line, wait_seconds=wait
        )
        return result

    return _report_as_juju(*_run_on_units(juju, units, run_task), args.format)


def _parser(command: str) -> options.Parser:
    parser = options.Parser(command, formats=("plain", "json", "yaml"))
    parser.add_argument("--wait", default="", help="seconds, or a duration such as 1m30s")
    for option in ("--color", "--no-color", "--utc"):
        parser.accept(option, value=False)
    parser.refuse("--background", value=False)
    return parser


def _run_on_units(
    juju: Client, units: list[str], run_task: Callable[[Client, str], _Tasks]
) -> tuple[_Tasks, list[str]]:
    """Run the task on all units concurrently. Return the results, and the errors for units that were rejected."""
    tasks: _Tasks = {}
    errors = []
    with concurrent.futures.ThreadPoolExecutor(len(units) or 1) as pool:
        for future in [pool.submit(run_task, juju, unit) for unit in units]:
            try:
                tasks.update(future.result())
            except ClientError as error:
                errors.append(str(error))
    return tasks, errors


def _report_strictly(tasks: _Tasks, errors: list[str], form: str) -> int:
    """Print the tasks with their logs. Raises ClientError unless all of them have completed."""

    text = ""
    for unit, task in tasks.items():
        text += f"{unit}:\n" * (len(tasks) > 1) + "".join(f"{line}\n" for line in task["log"])
        text += _format_results(task["results"])
    if tasks:
        options.show(tasks, form, text)
    failed = [task for task in tasks.values() if task["status"] != "completed"]
    if problems := errors + [f"Action id {task['id']} failed: {task.get('message', '')}" for task in failed]:
        raise ClientError("\n".join(problems))
    return 0


def _report_as_juju(tasks: _Tasks, errors: list[str], form: str) -> int:
    """Print the tasks, and return the exit status. As in Juju, only a timeout or a task's exit status is a failure."""
    if errors:
        print(
            "Operation failed to schedule any tasks:" if not tasks else "Some actions could not be scheduled:",
            file=sys.stderr,
        )
        print(*errors, sep="\n", file=sys.stderr)
    if unfinished_units := [unit for unit, task in tasks.items() if task["status"] == "running"]:
        raise ClientError(
            f"timed out waiting for results from: {', '.join(f'unit {unit}' for unit in unfinished_units)}"
        )
    for task in tasks.values():
        timestamps = [time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC", time.gmtime(when)) for when in task.pop("log-times")]
        task["log"] = [f"{when} {text}" for when, text in zip(timestamps, task["log"], strict=True)]
    if tasks:
        options.show(tasks, form, _text(tasks))
    failed = [task for task in tasks.values() if task["results"].get("return-code", 0)]
    if failed:
        print(f"ERROR the following task{'s' * (len(failed) > 1)} failed:", file=sys.stderr)
        for task in failed:
            print(f' - id "{task["id"]}" with return code {task["results"]["return-code"]}', file=sys.stderr)
    return 1 if failed else 0


def _text(tasks: _Tasks) -> str:

    parts = []
    for unit, task in tasks.items():
        results = dict(task["results"])
        output = [results.pop(key, "") for key in ("stdout", "stderr")]
        results.pop("return-code", None)
        parts.append(f"{unit}:\n" if len(tasks) > 1 else "")
        if task["status"] == "failed":
            parts.append(f"Action id {task['id']} failed: {task['message']}\n")
        parts.append(_format_results(results) if results else "")
        parts += output
    return "".join(parts)


def _format_results(results: object) -> str:
    """Like Juju, write a string that contains a line break as a literal block, which is never wrapped."""
    import yaml

    class Dumper(yaml.SafeDumper):
        def represent_scalar(self, tag: str, value: Any, style: str | None = None) -> yaml.ScalarNode:
            return super().represent_scalar(tag, value, "|" if "\n" in value else style)

    return yaml.dump(results, Dumper=Dumper, sort_keys=False, allow_unicode=True)
