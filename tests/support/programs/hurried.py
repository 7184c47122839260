"""controllerd or hactl with overridden constants: `-m programs.hurried controllerd|hactl JSON ARGUMENTS…`.

This lets tests avoid needless waiting. In `constants`, a constant is named like
"controller.domain.pruner._EVERY_SECONDS", and a parameter's default like
"dbaccessor.member.node_manager.NodeManager.stop.limit_seconds". `packages` lists directories of plugins, which are
discovered as if they were in site-packages.
"""

from __future__ import annotations

import json
import pkgutil
import sys
from types import FunctionType

from controller import cli, daemon


def change(name: str, value: float) -> None:
    """Apply the overrides. Raises AttributeError, KeyError or TypeError if a constant does not exist."""
    place, _, last = name.rpartition(".")
    owner = pkgutil.resolve_name(place)
    if isinstance(owner, FunctionType):
        named = dict(owner.__kwdefaults__ or {})
        positional = owner.__code__.co_varnames[: owner.__code__.co_argcount]
        ordered = dict(zip(reversed(positional), reversed(owner.__defaults__ or ()), strict=False))
        defaults = named if last in named else ordered
    else:
        defaults = vars(owner)
    if not isinstance(defaults[last], int | float):
        raise TypeError(f"{name} is {defaults[last]!r}")
    defaults[last] = value
    if isinstance(owner, FunctionType):
        owner.__kwdefaults__, owner.__defaults__ = named, tuple(reversed(ordered.values()))


if __name__ == "__main__":
    _, program, told, *arguments = sys.argv
    described = json.loads(told)
    sys.path += described["packages"]
    for name, value in described["constants"].items():
        change(name, value)
    sys.argv[1:] = arguments
    raise SystemExit(daemon.main() if program == "controllerd" else cli.main())
