"""Finds and runs a `juju` or `localjuju` subcommand. The exit status is 1 for a failure and 2 for a usage error."""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Callable, Mapping

from localjuju.client import ClientError
from localjuju.juju_command import options

# A command takes its arguments and may return an exit status. Its docstring is its help text.
Command = Callable[[list[str]], int | None]

# Only the requested command's module is imported. Startup time matters, because tools poll `juju status`.
_COMMANDS = {
    "applications": (
        *("add-unit", "bind", "config", "deploy", "refresh", "remove-application", "remove-unit"),
        *("resolve", "resolved", "trust", "expose", "unexpose", "remove-machine"),
    ),
    "relations": ("integrate", "relate", "remove-relation"),
    "controllers": ("bootstrap", "controllers", "destroy-controller", "kill-controller", "version", "whoami"),
    "models": (
        *("add-model", "add-space", "destroy-model", "model-config", "model-constraints", "models"),
        *("set-model-constraints", "show-model", "spaces", "switch"),
    ),
    "storages": ("attach-storage", "detach-storage", "remove-storage", "storage", "storage-pools"),
    "secrets": (
        *("add-secret", "grant-secret", "remove-secret", "revoke-secret"),
        *("secrets", "show-secret", "update-secret"),
    ),
    "shells": ("add-ssh-key", "remove-ssh-key", "scp", "ssh", "ssh-keys"),
    "tasks": ("exec", "run"),
    "views": ("debug-log", "show-unit", "status"),
}
_MODULES = {name: module for module, names in _COMMANDS.items() for name in names}


def run(program: str, usage: str, words: list[str], own: Mapping[str, Command]) -> int:
    """Run the command that the first word names, and return the exit status. `own` adds or replaces commands."""
    try:
        status = _run(program, usage, words, own)
        sys.stdout.flush()
    except (options.BadUsage, ClientError) as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 2 if isinstance(error, options.BadUsage) else 1
    except BrokenPipeError:
        # Otherwise Python complains when it flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except KeyboardInterrupt:
        return 130
    return status


def _run(program: str, usage: str, words: list[str], own: Mapping[str, Command]) -> int:
    name, *arguments = words or ["help"]
    command_names = sorted({*_MODULES, *own})
    if name in ("help", "-h", "--help"):
        print(usage, "\nRun `COMMAND --help` to see a command's options.\n", sep="\n")
        for command_name in command_names:
            print(f"  {command_name:23}{(_find_command(command_name, own).__doc__ or ' ').splitlines()[0]}")
        return 0
    if name not in command_names:
        raise options.BadUsage(f"localjuju does not support `{program} {name}`: see `{program} help`")
    command = _find_command(name, own)
    options.invocation.program, options.invocation.description = program, command.__doc__
    return command(arguments) or 0


def _find_command(name: str, own: Mapping[str, Command]) -> Command:
    if name in own:
        return own[name]
    module = importlib.import_module(f"localjuju.juju_command.{_MODULES[name]}")
    command: Command = getattr(module, name.replace("-", "_"))
    return command
