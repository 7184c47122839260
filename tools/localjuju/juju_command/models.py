"""Juju's model commands: add, destroy and switch models, and manage their settings and spaces."""

from __future__ import annotations

import sys
from typing import Any

from localjuju.client import ClientError
from localjuju.juju_command import options
from localjuju.models import CONTROLLER, CONTROLLER_NAME, USER, Models


def add_model(words: list[str]) -> None:
    """Add a model with its own machines and network."""
    parser = options.Parser("add-model", model=False)
    parser.add_argument("name")
    parser.add_argument("cloud", nargs="?", help="ignored by localjuju")
    parser.add_argument("-c", "--controller", default=CONTROLLER_NAME)
    parser.add_argument("--config", action="append", default=[], help="key=value")
    parser.add_argument("--no-switch", action="store_true")
    parser.accept("--credential", "--owner")
    args = parser.parse_intermixed_args(words)
    if args.controller != CONTROLLER_NAME:
        raise ClientError(f"controller {args.controller} not found")
    settings = options.pairs(args.config)
    model = Models().add(args.name)
    _set_config(model, settings, [])
    if not args.no_switch:
        options.switch_to(args.name)
    print(f"Added '{args.name}' model on localjuju/default for user '{USER}'", file=sys.stderr)


def destroy_model(words: list[str]) -> None:
    """Remove a model and its units."""
    parser = options.Parser("destroy-model", model=False)
    parser.add_argument("name")
    parser.add_argument("--no-prompt", action="store_true")
    parser.accept("--destroy-storage", "--release-storage", "--force", "--no-wait", value=False)
    parser.accept("-t", "--timeout")
    args = parser.parse_intermixed_args(words)
    _, name = options.choose(args.name)
    if not args.no_prompt:
        question = f"To continue, enter the name of the model to be destroyed: {name}\n"
        options.confirm(question, "model destruction", name)
    Models().remove(name)
    if options.current_model() == name:
        options.switch_to(CONTROLLER)


def models(words: list[str]) -> None:
    """List the models."""
    parser = options.Parser("models", model=False, formats=("tabular", "json", "yaml"))
    parser.accept("-c", "--controller")
    parser.accept("--all", "--uuid", "--utc", value=False)
    args = parser.parse_args(words)
    current = options.current_model()
    shape: dict[str, Any] = {"models": [_model_info(name) for name in Models().names()], "current-model": current}
    text = "".join(f"{m['short-name']}{'*' * (m['short-name'] == current)}\n" for m in shape["models"])
    options.show(shape, args.format, text)


def show_model(words: list[str]) -> None:
    """Show a model."""
    parser = options.Parser("show-model", formats=("yaml", "json"))
    parser.add_argument("name", nargs="?", default="")
    args = parser.parse_intermixed_args(words)
    _, name = options.choose(args.name or args.model)
    options.show({name: _model_info(name)}, args.format)


def _model_info(name: str) -> dict[str, Any]:
    client = Models().client(name)
    status = client.status()
    return {
        "name": f"{USER}/{name}",
        "short-name": name,
        "model-uuid": client.call("ping")["uuid"],
        "model-type": "iaas",
        "controller-uuid": Models().controller.call("ping")["uuid"],
        "controller-name": CONTROLLER_NAME,
        "is-controller": name == CONTROLLER,
        "owner": USER,
        "cloud": status["model"]["cloud"],
        "region": "default",
        "type": "lxd",
        "life": "alive",
        "status": status["model"]["model-status"],
        "users": {USER: {"access": "admin", "last-connection": "just now"}},
        "machines": {number: {"cores": 1} for number in status["machines"]},
        "agent-version": status["model"]["version"],
    }


def switch(words: list[str]) -> None:
    """Show or set the current model. Only the `juju` command remembers the choice."""
    parser = options.Parser("switch", model=False)
    parser.add_argument("name", nargs="?", default="")
    args = parser.parse_args(words)
    if args.name and args.name != CONTROLLER_NAME:
        options.switch_to(options.choose(args.name)[1])
    print(f"{CONTROLLER_NAME}:{USER}/{options.current_model()}")


def model_config(words: list[str]) -> None:
    """Show or set the model's timings."""
    parser = options.Parser("model-config", formats=("tabular", "json", "yaml"))
    parser.add_argument("settings", nargs="*", help="key=value to set, or one key to read")
    parser.add_argument("--reset", action="append", default=[], help="comma-separated keys")
    args = parser.parse_intermixed_args(words)
    client = options.client(args.model)
    resets = options.listed(args.reset)
    reads_one = len(args.settings) == 1 and "=" not in args.settings[0] and not resets
    if not options.is_juju() and not reads_one:
        options.show(client.call("model-config", changes=options.pairs(args.settings), reset=resets), args.format)
        return
    if (resets or args.settings) and not reads_one:
        _set_config(client, options.pairs(args.settings), resets)
        return
    settings = client.call("model-config")
    display_values = {key: v if isinstance(v, str) else options.as_duration(v) for key, v in settings.items()}
    if args.settings:
        (key,) = args.settings
        if key not in display_values:
            raise ClientError(f'key "{key}" not found in "{client.status()["model"]["name"]}" model.')
        print(display_values[key])
        return
    # Juju writes these keys in lowercase in YAML, and capitalizes them in JSON.
    value, source = ("Value", "Source") if args.format == "json" else ("value", "source")
    shape = {key: {value: text, source: "model"} for key, text in display_values.items()}
    options.show(shape, args.format, "".join(f"{key:36}{text}\n" for key, text in display_values.items()))


def _set_config(client: Any, settings: dict[str, str], reset: list[str]) -> None:
    if settings or reset:
        new_settings = client.call("model-config", changes=settings, reset=reset, only_known=False)
        for key in settings:
            if isinstance(new_settings[key], str):  # Supported settings are durations in seconds.
                print(f'WARNING key "{key}" has no effect in localjuju', file=sys.stderr)


def model_constraints(words: list[str]) -> None:
    """Show the model's constraints, which are always empty."""
    args = options.Parser("model-constraints", formats=("constraints", "json", "yaml")).parse_args(words)
    options.show({}, args.format, "\n")


def set_model_constraints(words: list[str]) -> None:
    """Do nothing, because every machine runs on this host."""
    parser = options.Parser("set-model-constraints")
    parser.add_argument("constraints", nargs="*")
    options.client(parser.parse_intermixed_args(words).model)


def spaces(words: list[str]) -> None:
    """List the spaces and their subnets."""
    args = options.Parser("spaces", formats=("tabular", "json", "yaml")).parse_args(words)
    subnets_by_space = options.client(args.model).call("spaces")
    shape = [
        {"id": str(i), "name": name, "subnets": {s: {} for s in subnets_by_space[name]}}
        for i, name in enumerate(subnets_by_space)
    ]
    text = "".join(f"{name:20}{' '.join(subnets)}\n" for name, subnets in subnets_by_space.items())
    options.show({"spaces": shape}, args.format, text)


def add_space(words: list[str]) -> None:
    """Create a space with these subnets, or move them into it."""
    parser = options.Parser("add-space")
    parser.add_argument("name")
    parser.add_argument("subnet", nargs="+")
    args = parser.parse_intermixed_args(words)
    client = options.client(args.model)
    for subnet in args.subnet:
        client.call("add-space", name=args.name, cidr=subnet)
