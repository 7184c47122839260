"""Juju's commands for applications and units: deploy, configure, scale and remove them."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

from localjuju.client import Client, ClientError
from localjuju.juju_command import options

# Tools may pass these options, but they have no effect, because every unit runs on this machine.
_IGNORED_OPTIONS = ("--base", "--channel", "--constraints", "--revision")


def deploy(words: list[str]) -> None:
    """Deploy a charm."""
    parser = options.Parser("deploy")
    parser.add_argument("charm", help="the path of a charm source tree or a .charm file")
    parser.add_argument("application", nargs="?", default="", help="the application name (default: the charm's name)")
    _add_unit_options(parser)
    parser.add_argument("--bind", default="", help='"endpoint=space …"')
    parser.add_argument("--config", action="append", default=[], help="key=value")
    for option in _IGNORED_OPTIONS:
        parser.accept(option)
    parser.accept("--force", "--trust", value=False)
    parser.add_argument("--storage", action="append", default=[], help="NAME=POOL,SIZE")
    parser.refuse("--resource", "--device", "--overlay")
    args = parser.parse_intermixed_args(words)
    settings = _unit_params(args) | {"config": options.pairs(args.config), "storage": options.pairs(args.storage)}
    juju = options.client(args.model)
    if not options.is_juju() and not juju.home.is_locked():
        print(f"localjuju is not running: starting it in {juju.home.path}", file=sys.stderr)
        juju.bootstrap()
    path, bindings = _charm_path(args.charm), _bindings([args.bind])
    result = juju.call("deploy", path=path, name=args.application, bind=bindings, **settings)
    if options.is_juju():
        print(f'Deploying "{result["application"]}" from local charm {args.charm}', file=sys.stderr)
    else:
        print(f"Deploying {result['application']}: {', '.join(result['units'])}", file=sys.stderr)


def _add_unit_options(parser: options.Parser) -> None:
    parser.add_argument("-n", "--num-units", type=_positive_int, default=1)
    parser.add_argument(
        "--attach-storage", action="append", default=[], help="a detached storage volume, such as data/0"
    )
    extra_help = "a second address for each new unit, such as 10.88.0.5/24, or a subnet to pick one from"
    parser.add_argument("--extra-address", action="append", default=[], metavar="CIDR", help=extra_help)
    parser.refuse("--to")


def _positive_int(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise options.BadUsage("--num-units must be a positive integer")
    return int(text)


def _unit_params(args: argparse.Namespace) -> dict[str, Any]:
    """Return the daemon's parameters for the options of `_add_unit_options`."""
    attach = options.listed(args.attach_storage)
    return {"units": args.num_units, "attach_storage": attach, "extra_address": args.extra_address}


def _charm_path(path: str) -> str:
    if options.is_juju() and not path.startswith(("/", ".")):
        raise ClientError(f'localjuju does not support Charmhub: pass the path of a charm, such as "./{path}"')
    return str(Path(path).resolve())


def _bindings(words: list[str]) -> dict[str, str]:
    """Parse `endpoint=space` words into a dict. A word without `=` sets the default space."""
    split = [word.rpartition("=") for word in " ".join(words).split()]
    return {endpoint: space for endpoint, _, space in split}


def refresh(words: list[str]) -> None:
    """Replace an application's charm, then run upgrade-charm and config-changed."""
    parser = options.Parser("refresh")
    parser.add_argument("application")
    parser.add_argument("--path", required=True)
    parser.add_argument("--config", action="append", default=[], help="key=value")
    for option in _IGNORED_OPTIONS:
        parser.accept(option)
    parser.accept("--force", "--force-base", "--force-units", "--trust", value=False)
    storage = "NAME=POOL,SIZE for new units; also applies to existing units if NAME is new in this charm"
    parser.add_argument("--storage", action="append", default=[], help=storage)
    parser.refuse("--resource", "--switch", "--bind")
    args = parser.parse_intermixed_args(words)
    juju = options.client(args.model)
    juju.call("refresh", app=args.application, path=_charm_path(args.path), storage=options.pairs(args.storage))
    if args.config:
        juju.call("config", app=args.application, changes=options.pairs(args.config))


def add_unit(words: list[str]) -> None:
    """Add units, each on a new host."""
    parser = options.Parser("add-unit")
    parser.add_argument("application")
    _add_unit_options(parser)
    args = parser.parse_intermixed_args(words)
    result = options.client(args.model).call("add-unit", app=args.application, **_unit_params(args))
    if not options.is_juju():
        print(f"Adding {', '.join(result['units'])}", file=sys.stderr)


def remove_unit(words: list[str]) -> None:
    """Remove units after running their final hooks."""
    parser = options.Parser("remove-unit")
    parser.add_argument("unit", nargs="+")
    _add_removal_options(parser, "--destroy-storage")
    parser.refuse("--num-units")
    args = parser.parse_intermixed_args(words)
    for unit in args.unit:
        if "/" not in unit:
            raise options.BadUsage(f'invalid unit name "{unit}"')
    juju = options.client(args.model)
    existing_units = {unit for app in juju.status()["applications"].values() for unit in app["units"]}
    if options.is_juju() and (missing := [unit for unit in args.unit if unit not in existing_units]):
        raise ClientError("\n".join(f'removing unit {unit} failed: unit "{unit}" not found' for unit in missing))
    if _confirm_removal(args, [f"will remove unit {unit}" for unit in args.unit], "unit removal"):
        params = {"force": args.force, "no_wait": args.no_wait, "destroy_storage": args.destroy_storage}
        juju.call("remove-unit", units=args.unit, **params)


def remove_application(words: list[str]) -> None:
    """Remove applications and all their units."""
    parser = options.Parser("remove-application")
    parser.add_argument("application", nargs="+")
    _add_removal_options(parser, "--destroy-storage")
    args = parser.parse_intermixed_args(words)
    juju = options.client(args.model)
    lines = []
    for name in args.application:
        app = juju.status()["applications"].get(name)
        if app is None:
            raise ClientError(f'removing application {name} failed: application "{name}" not found')
        lines += [f"will remove application {name}", *(f"- will remove unit {unit}" for unit in app["units"])]
    if _confirm_removal(args, lines, "application removal"):
        params = {"force": args.force, "no_wait": args.no_wait, "destroy_storage": args.destroy_storage}
        for name in args.application:
            juju.call("remove-application", app=name, **params)


def remove_machine(words: list[str]) -> None:
    """Remove machines and their units. Requires --force."""
    parser = options.Parser("remove-machine")
    parser.add_argument("machine", nargs="+")
    _add_removal_options(parser)
    parser.refuse("--keep-instance", value=False)
    args = parser.parse_intermixed_args(words)
    juju = options.client(args.model)
    if _confirm_removal(args, [f"will remove machine {machine}" for machine in args.machine], "machine removal"):
        juju.call("remove-machine", machines=args.machine, force=args.force, no_wait=args.no_wait)


def _add_removal_options(parser: options.Parser, *extra_flags: str) -> None:
    parser.add_argument("--force", action="store_true", help="remove the units even if their hooks fail or hang")
    parser.add_argument(
        "--no-wait", action="store_true", help="with --force, kill the hosts immediately, without running any hook"
    )
    for option in (*extra_flags, "--no-prompt", "--dry-run"):
        parser.add_argument(option, action="store_true")


def _confirm_removal(args: argparse.Namespace, lines: list[str], operation: str) -> bool:
    """List what will be removed, and prompt unless --no-prompt is given.

    Return False for a dry run. Raises ClientError if the user declines.
    """
    if not options.is_juju() and not args.dry_run:
        return True
    if args.no_wait and not args.force:
        raise options.BadUsage("--no-wait without --force not valid")
    should_prompt = not args.no_prompt and not args.dry_run
    if should_prompt:
        print("WARNING This command will perform the following actions:", file=sys.stderr)
    print(*lines, sep="\n")
    if should_prompt:
        options.confirm("\nContinue [y/N]? ", operation)
    return not args.dry_run


def config(words: list[str]) -> None:
    """Show or set an application's options."""
    parser = options.Parser("config", formats=("yaml", "json"))
    parser.add_argument("application")
    parser.add_argument("settings", nargs="*", help="key=value to set, or one key to read")
    parser.add_argument("--reset", action="append", default=[], help="comma-separated keys")
    parser.refuse("--file")
    args = parser.parse_intermixed_args(words)
    juju, app = options.client(args.model), args.application
    resets = options.listed(args.reset)
    if resets or len(args.settings) > 1 or any("=" in word for word in args.settings):
        juju.call("config", app=app, changes=options.pairs(args.settings), reset=resets)
        return
    shape = juju.call("config", app=app)
    if args.settings:
        (key,) = args.settings
        if key not in shape["settings"]:
            raise ClientError(f'key "{key}" not found in "{app}" application charm config or application config.')
        print(shape["settings"][key].get("value", ""))
        return
    trust = {
        "value": False,
        "default": False,
        "type": "bool",
        "source": "default",
        "description": "ignored by localjuju",
    }
    options.show({**shape, "application-config": {"trust": trust}}, args.format)


def bind(words: list[str]) -> None:
    """Bind endpoints to spaces."""
    parser = options.Parser("bind")
    parser.add_argument("application")
    parser.add_argument("binding", nargs="+", help="endpoint=space")
    parser.add_argument("--force", action="store_true", help="bind even if a unit has no address in the space")
    args = parser.parse_intermixed_args(words)
    bindings = _bindings(args.binding)
    options.client(args.model).call("bind", app=args.application, bindings=bindings, force=args.force)


def expose(words: list[str]) -> None:
    """Mark an application as exposed."""
    _expose("expose", words, exposed=True)


def unexpose(words: list[str]) -> None:
    """Mark an application as not exposed."""
    _expose("unexpose", words, exposed=False)


def _expose(command: str, words: list[str], *, exposed: bool) -> None:
    parser = options.Parser(command)
    parser.add_argument("application")
    parser.refuse("--endpoints", "--to-cidrs", "--to-spaces")
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call("expose", app=args.application, exposed=exposed)


def trust(words: list[str]) -> None:
    """Do nothing, because localjuju has no cloud credentials to grant."""
    parser = options.Parser("trust")
    parser.add_argument("application")
    parser.accept("--remove", value=False)
    parser.accept("--scope")
    args = parser.parse_intermixed_args(words)
    options.client(args.model).call("config", app=args.application)


def resolved(words: list[str]) -> None:
    """Retry a unit's failed hook now."""
    parser = options.Parser("resolved")
    parser.add_argument("unit", nargs="*")
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--no-retry", action="store_true", help="mark the hook as done instead of retrying it")
    args = parser.parse_intermixed_args(words)
    if not args.unit and not args.all:
        raise options.BadUsage("no unit specified")
    juju = options.client(args.model)
    for unit in args.unit or _units_in_error(juju):
        juju.call("resolve", unit=unit, retry=not args.no_retry)


resolve = resolved


def _units_in_error(juju: Client) -> list[str]:
    apps = juju.status()["applications"].values()
    return [name for app in apps for name, u in app["units"].items() if u["workload-status"]["current"] == "error"]
