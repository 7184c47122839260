"""Juju's read-only commands: status, show-unit and debug-log."""

from __future__ import annotations

import time

from localjuju.client import Client
from localjuju.juju_command import options


def status(words: list[str]) -> None:
    """Show the model's applications, units and machines."""
    parser = options.Parser("status", formats=("tabular", "json", "yaml"))
    parser.add_argument("selector", nargs="*", help="applications or units")
    for option in ("--color", "--no-color", "--utc", "--relations", "--storage", "--integrations"):
        parser.accept(option, value=False)
    args = parser.parse_intermixed_args(words)
    shape = options.client(args.model).status()
    if args.selector:
        app_names = {name.partition("/")[0] for name in args.selector}
        shape["applications"] = {name: app for name, app in shape["applications"].items() if name in app_names}
        machines = {unit["machine"] for app in shape["applications"].values() for unit in app["units"].values()}
        shape["machines"] = {number: m for number, m in shape["machines"].items() if number in machines}
    if args.format in ("tabular", "text"):
        from localjuju.server import view

        options.show(shape, "text", view.text(shape))
    else:
        options.show(shape, args.format)


def show_unit(words: list[str]) -> None:
    """Show units and their relation databags."""
    parser = options.Parser("show-unit", formats=("yaml", "json"))
    parser.add_argument("unit", nargs="+")
    parser.refuse("--endpoint", "--related-unit")
    args = parser.parse_intermixed_args(words)
    juju = options.client(args.model)
    options.show(
        {name: details for unit in args.unit for name, details in juju.call("show-unit", unit=unit).items()},
        args.format,
    )


def debug_log(words: list[str]) -> None:
    """Print the log of hooks, charms and agents."""
    parser = options.Parser("debug-log")
    parser.add_argument(
        "-n", "--limit", type=int, default=0, help="show only this many of the newest lines (0 for all)"
    )
    parser.add_argument("-i", "--include", default="", help="show only this unit")
    parser.add_argument("-l", "--level", default="TRACE" if options.is_juju() else "DEBUG")
    parser.add_argument("--tail", action="store_true", help="keep printing new log lines")
    for option in ("--replay", "--no-tail", "--color", "--utc", "--date", "--ms"):
        parser.accept(option, value=False)
    args = parser.parse_args(words)
    juju = options.client(args.model)
    last = _print_log(juju, 0, args.include, args.level, args.limit)
    while args.tail:
        time.sleep(0.3)
        last = _print_log(juju, last, args.include, args.level, 0)


def _print_log(juju: Client, since: int, unit: str, level: str, limit: int) -> int:
    unit = unit.removeprefix("unit-")
    unit = unit if "/" in unit else "/".join(unit.rsplit("-", 1))  # Juju takes unit-app-0 as well as app/0.
    response = juju.call("debug-log", since=since, unit=unit, level=level, limit=limit)
    for line in response["lines"]:
        print(line, flush=True)
    number: int = response["last"]
    return number
