"""Juju's commands for applications and units: deploy, configure, scale and remove them."""

from __future__ import annotations

import sys
from pathlib import Path

from localjuju.client import Client, ClientError
from localjuju.jujucommand import options

# What a tool may ask for although all machines are this one.
_PLACES = ("--base", "--channel", "--constraints", "--revision")


def deploy(words: list[str]) -> None:
    parser = options.Parser("deploy")
    parser.add_argument("charm")
    parser.add_argument("application", nargs="?", default="")
    parser.add_argument("-n", "--num-units", type=int, default=1)
    parser.add_argument("--bind", default="", help='"endpoint=space …"')
    parser.add_argument("--config", action="append", default=[], help="key=value")
    for option in _PLACES:
        parser.accept(option)
    parser.accept("--force", "--trust", value=False)
    parser.add_argument("--storage", action="append", default=[], help="NAME=POOL,SIZE")
    parser.add_argument("--attach-storage", action="append", default=[])
    parser.refuse("--to", "--resource", "--device", "--overlay")
    chosen = parser.parse_intermixed_args(words)
    result = options.client(chosen.model).call(
        "deploy",
        path=_charm(chosen.charm),
        name=chosen.application,
        units=chosen.num_units,
        bind=_bindings(chosen.bind.split()),
        config=options.pairs(chosen.config),
        storage=options.pairs(chosen.storage),
        attach_storage=_listed(chosen.attach_storage),
    )
    print(f'Deploying "{result["application"]}" from local charm {chosen.charm}', file=sys.stderr)


def _listed(words: list[str]) -> list[str]:
    """Return the names in options that may be repeated, and may name several by commas."""
    return [name for word in words for name in word.split(",")]


def _charm(path: str) -> str:
    if not path.startswith(("/", ".")):
        raise ClientError(f'localjuju has no Charmhub: give the path of a charm, such as "./{path}"')
    return str(Path(path).resolve())


def _bindings(words: list[str]) -> dict[str, str]:
    """Return the spaces by endpoint. A word without `=` is the space of all others."""
    split = [word.rpartition("=") for word in words]
    return {endpoint: space for endpoint, _, space in split}


def refresh(words: list[str]) -> None:
    parser = options.Parser("refresh")
    parser.add_argument("application")
    parser.add_argument("--path", required=True)
    parser.add_argument("--config", action="append", default=[], help="key=value")
    for option in _PLACES:
        parser.accept(option)
    parser.accept("--force", "--force-base", "--force-units", "--trust", value=False)
    parser.add_argument("--storage", action="append", default=[], help="NAME=POOL,SIZE")
    parser.refuse("--resource", "--switch", "--bind")
    chosen = parser.parse_intermixed_args(words)
    juju = options.client(chosen.model)
    juju.call("refresh", app=chosen.application, path=_charm(chosen.path), storage=options.pairs(chosen.storage))
    if chosen.config:
        juju.call("config", app=chosen.application, changes=options.pairs(chosen.config))


def add_unit(words: list[str]) -> None:
    parser = options.Parser("add-unit")
    parser.add_argument("application")
    parser.add_argument("-n", "--num-units", type=int, default=1)
    parser.add_argument("--attach-storage", action="append", default=[])
    parser.refuse("--to")
    chosen = parser.parse_intermixed_args(words)
    attach = _listed(chosen.attach_storage)
    juju = options.client(chosen.model)
    juju.call("add-unit", app=chosen.application, units=chosen.num_units, attach_storage=attach)


def remove_unit(words: list[str]) -> None:
    parser = options.Parser("remove-unit")
    parser.add_argument("unit", nargs="+")
    _add_removal(parser, "--destroy-storage")
    parser.refuse("--num-units")
    chosen = parser.parse_intermixed_args(words)
    for unit in chosen.unit:
        if "/" not in unit:
            raise options.BadUsage(f'invalid unit name "{unit}"')
    juju = options.client(chosen.model)
    known = {unit for app in juju.status()["applications"].values() for unit in app["units"]}
    if missing := [unit for unit in chosen.unit if unit not in known]:
        raise ClientError("\n".join(f'removing unit {unit} failed: unit "{unit}" not found' for unit in missing))
    if _wants_removal(chosen, [f"will remove unit {unit}" for unit in chosen.unit], "unit removal"):
        how = {"force": chosen.force, "no_wait": chosen.no_wait, "destroy_storage": chosen.destroy_storage}
        juju.call("remove-unit", units=chosen.unit, **how)


def remove_application(words: list[str]) -> None:
    parser = options.Parser("remove-application")
    parser.add_argument("application", nargs="+")
    _add_removal(parser, "--destroy-storage")
    chosen = parser.parse_intermixed_args(words)
    juju = options.client(chosen.model)
    lines = []
    for name in chosen.application:
        app = juju.status()["applications"].get(name)
        if app is None:
            raise ClientError(f'removing application {name} failed: application "{name}" not found')
        lines += [f"will remove application {name}", *(f"- will remove unit {unit}" for unit in app["units"])]
    if _wants_removal(chosen, lines, "application removal"):
        for name in chosen.application:
            juju.call("remove-application", app=name, force=chosen.force, destroy_storage=chosen.destroy_storage)


def remove_machine(words: list[str]) -> None:
    parser = options.Parser("remove-machine")
    parser.add_argument("machine", nargs="+")
    _add_removal(parser)
    parser.refuse("--keep-instance", value=False)
    chosen = parser.parse_intermixed_args(words)
    juju = options.client(chosen.model)
    if _wants_removal(chosen, [f"will remove machine {machine}" for machine in chosen.machine], "machine removal"):
        juju.call("remove-machine", machines=chosen.machine, force=chosen.force, no_wait=chosen.no_wait)


def _add_removal(parser: options.Parser, *more: str) -> None:
    for option in (*more, "--no-prompt", "--force", "--no-wait", "--dry-run"):
        parser.add_argument(option, action="store_true")


def _wants_removal(chosen: object, lines: list[str], what: str) -> bool:
    """Say what will be removed, and ask unless --no-prompt is given. Raises ClientError if the answer is not yes."""
    flags = vars(chosen)
    if flags["no_wait"] and not flags["force"]:
        raise options.BadUsage("--no-wait without --force not valid")
    asks = not flags["no_prompt"] and not flags["dry_run"]
    if asks:
        print("WARNING This command will perform the following actions:", file=sys.stderr)
    print(*lines, sep="\n")
    if asks:
        options.confirm("\nContinue [y/N]? ", what)
    return not flags["dry_run"]


def config(words: list[str]) -> None:
    parser = options.Parser("config", formats=("yaml", "json"))
    parser.add_argument("application")
    parser.add_argument("settings", nargs="*", help="key=value to set, or one key to read")
    parser.add_argument("--reset", action="append", default=[], help="keys, by commas")
    parser.refuse("--file")
    chosen = parser.parse_intermixed_args(words)
    juju, app = options.client(chosen.model), chosen.application
    resets = _listed(chosen.reset)
    if resets or any("=" in word for word in chosen.settings):
        juju.call("config", app=app, changes=options.pairs(chosen.settings), reset=resets)
        return
    shape = juju.call("config", app=app)
    if chosen.settings:
        (key,) = chosen.settings
        if key not in shape["settings"]:
            raise ClientError(f'key "{key}" not found in "{app}" application charm config or application config.')
        print(shape["settings"][key].get("value", ""))
        return
    trust = {"value": False, "default": False, "type": "bool", "source": "default", "description": "no effect here"}
    options.show({**shape, "application-config": {"trust": trust}}, chosen.format)


def bind(words: list[str]) -> None:
    parser = options.Parser("bind")
    parser.add_argument("application")
    parser.add_argument("binding", nargs="+", help="endpoint=space")
    parser.add_argument("--force", action="store_true")
    chosen = parser.parse_intermixed_args(words)
    bindings = _bindings(chosen.binding)
    options.client(chosen.model).call("bind", app=chosen.application, bindings=bindings, force=chosen.force)


def expose(words: list[str]) -> None:
    _expose("expose", words, exposed=True)


def unexpose(words: list[str]) -> None:
    _expose("unexpose", words, exposed=False)


def _expose(command: str, words: list[str], *, exposed: bool) -> None:
    parser = options.Parser(command)
    parser.add_argument("application")
    parser.refuse("--endpoints", "--to-cidrs", "--to-spaces")
    chosen = parser.parse_intermixed_args(words)
    options.client(chosen.model).call("expose", app=chosen.application, exposed=exposed)


def trust(words: list[str]) -> None:
    """Take it and do nothing: there are no credentials that a charm could ask for."""
    parser = options.Parser("trust")
    parser.add_argument("application")
    parser.accept("--remove", value=False)
    parser.accept("--scope")
    chosen = parser.parse_intermixed_args(words)
    options.client(chosen.model).call("config", app=chosen.application)


def resolved(words: list[str]) -> None:
    parser = options.Parser("resolved")
    parser.add_argument("unit", nargs="*")
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--no-retry", action="store_true")
    chosen = parser.parse_intermixed_args(words)
    juju = options.client(chosen.model)
    for unit in chosen.unit or (_in_error(juju) if chosen.all else []):
        juju.call("resolve", unit=unit, retry=not chosen.no_retry)


resolve = resolved


def _in_error(juju: Client) -> list[str]:
    apps = juju.status()["applications"].values()
    return [name for app in apps for name, u in app["units"].items() if u["workload-status"]["current"] == "error"]
