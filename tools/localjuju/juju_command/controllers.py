"""Juju's controller commands. There is only one controller, named `localjuju`."""

from __future__ import annotations

import platform
from pathlib import Path

from localjuju import versions
from localjuju.client import Client, ClientError
from localjuju.juju_command import options
from localjuju.models import CONTROLLER_NAME, USER, Models


def bootstrap(words: list[str]) -> None:
    """Start a run with an empty model."""
    parser = options.Parser("bootstrap", model=False)
    parser.add_argument("cloud_name", nargs="?", help="ignored by localjuju")
    parser.add_argument("controller", nargs="?", default=CONTROLLER_NAME)
    add_run_options(parser)
    parser.add_argument("--die-with", type=int, default=0, metavar="PID", help="stop the run when this process exits")
    parser.add_argument(
        "--keep-logs", type=Path, metavar="DIR", help="copy the logs to this directory when the run stops"
    )
    parser.add_argument("--update-status-interval", type=float, default=60.0, metavar="SECONDS")
    parser.add_argument("--lease-seconds", type=float, default=3.0, help="how long a dead unit remains the leader unit")
    parser.accept("--no-switch", "--force", value=False)
    for option in ("--bootstrap-base", "--bootstrap-constraints", "--config", "--constraints", "--model-default"):
        parser.accept(option)
    args = parser.parse_intermixed_args(words)
    if args.controller != CONTROLLER_NAME:
        raise ClientError(f"localjuju supports only one controller, named {CONTROLLER_NAME}")
    Client().bootstrap(
        die_with=args.die_with,
        update_status_interval=args.update_status_interval,
        lease_seconds=args.lease_seconds,
        keep_logs=args.keep_logs,
        preload=options.listed(args.preload),
        cloud=args.cloud,
        juju_version=args.juju_version or versions.DEFAULT.name,
    )


def add_run_options(parser: options.Parser) -> None:
    """Add the options of a new run, which `bootstrap` and `as-juju` share."""
    names = " or ".join(versions.BY_NAME)
    parser.add_argument("--juju-version", default="", help=f"imitate Juju {names}; defaults to {versions.DEFAULT.name}")
    parser.add_argument(
        "--preload", action="append", default=[], help="comma-separated packages to import once for all hooks"
    )
    parser.add_argument(
        "--cloud", default="", help="with `lxd`, each unit's host is an LXD container that runs systemd"
    )


def destroy_controller(words: list[str]) -> None:
    """Stop the controller, and remove its files."""
    parser = options.Parser("destroy-controller", model=False)
    parser.add_argument("controller")
    parser.add_argument("--no-prompt", action="store_true")
    parser.add_argument("--destroy-all-models", action="store_true")
    parser.accept("--destroy-storage", "--release-storage", "--force", "--no-wait", value=False)
    args = parser.parse_intermixed_args(words)
    if args.controller != CONTROLLER_NAME:
        raise ClientError(f"controller {args.controller} not found")
    other_models = Models().names()[1:]
    if other_models and not args.destroy_all_models:
        raise ClientError(
            f'cannot destroy controller "{args.controller}": it has the models {", ".join(other_models)}; '
            "--destroy-all-models destroys them too"
        )
    if not args.no_prompt:
        question = f"To continue, enter the name of the controller to be destroyed: {args.controller}\n"
        options.confirm(question, "controller destruction", args.controller)
    if not Client().destroy():
        raise ClientError(f"controller {args.controller} not found")


def kill_controller(words: list[str]) -> None:
    """Stop the controller and all its models."""
    destroy_controller(["--destroy-all-models", *words])


def controllers(words: list[str]) -> None:
    """List the controller, if it is running."""
    args = options.Parser("controllers", model=False, formats=("tabular", "json", "yaml")).parse_args(words)
    names = [CONTROLLER_NAME] if Client().home.is_locked() else []
    details = {name: {"current-model": options.current_model(), "user": USER} for name in names}
    shape = {"controllers": details, "current-controller": CONTROLLER_NAME}
    options.show(shape, args.format, "".join(f"{name}*\n" for name in details))


def whoami(words: list[str]) -> None:
    """Show the controller, the model and the user."""
    args = options.Parser("whoami", model=False, formats=("tabular", "json", "yaml")).parse_args(words)
    if not Client().home.is_locked():
        raise ClientError("no controller is running: start one with `juju bootstrap`")
    shape = {"controller": CONTROLLER_NAME, "model": options.current_model(), "user": USER}
    options.show(shape, args.format, "".join(f"{key.capitalize() + ':':12}{text}\n" for key, text in shape.items()))


def version(words: list[str]) -> None:
    """Show the Juju version that localjuju imitates."""
    parser = options.Parser("version", model=False, formats=("smart", "json", "yaml"))
    parser.add_argument("--all", action="store_true")
    args = parser.parse_args(words)
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    juju = Client().juju() if Client().home.is_locked() else versions.DEFAULT
    text = f"{juju.number}-localjuju-{architecture}"
    options.show({"version": text} if args.all else text, args.format, f"{text}\n")
