"""Finds the command among those of Juju that localjuju has. The exit status is 1 for a failure, 2 for wrong usage."""

from __future__ import annotations

import importlib
import os
import sys

from localjuju.client import ClientError
from localjuju.jujucommand.options import BadUsage

# Only the module of the command is imported: programs ask for the status again and again.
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
        "add-secret",
        "grant-secret",
        "remove-secret",
        "revoke-secret",
        "secrets",
        "show-secret",
        "update-secret",
    ),
    "shells": ("add-ssh-key", "remove-ssh-key", "scp", "ssh", "ssh-keys"),
    "tasks": ("exec", "run"),
    "views": ("debug-log", "show-unit", "status"),
}


def main(words: list[str]) -> int:
    name, *arguments = words or ["help"]
    module = next((module for module, names in _COMMANDS.items() if name in names), None)
    if name in ("help", "-h", "--help"):
        print(
            "juju, as far as localjuju has it:", *sorted(n for names in _COMMANDS.values() for n in names), sep="\n  "
        )
        return 0
    if module is None:
        print(f"ERROR localjuju does not have `juju {name}`: see `juju help`", file=sys.stderr)
        return 2
    command = getattr(importlib.import_module(f"localjuju.jujucommand.{module}"), name.replace("-", "_"))
    try:
        status: int = command(arguments) or 0
    except BadUsage as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 2
    except ClientError as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 1
    return status


if __name__ == "__main__":
    try:
        code = main(sys.argv[1:])
        sys.stdout.flush()
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Else Python complains when it flushes.
        code = 1
    except KeyboardInterrupt:
        code = 130
    sys.exit(code)
