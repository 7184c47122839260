"""Converts the options and environment variables of `dbaccessor serve` to settings.

A member whose `members` setting is accidentally dropped would bootstrap a separate cluster, so this module rejects the
mistakes that cause that. Most checks apply only to a new directory, because a command line that has started a member
once must keep working.
"""

from __future__ import annotations

import argparse
import difflib
import os
import re

from dbaccessor import errors
from dbaccessor.cli.grammar import DIRECTORY_VARIABLE, PREFIX, SERVE_OPTIONS
from dbaccessor.standalone import paths, settings
from dbaccessor.standalone.settings import Settings
from dbaccessor.support.text import spelling


def parse(options: argparse.Namespace) -> Settings:
    """Return the member's settings. Raises Refused."""
    is_new = not paths.has_member(paths.directory(options.directory))
    _refuse_misspelt_variables(options, is_new=is_new)
    arguments = {name: value for name in SERVE_OPTIONS if (value := getattr(options, name)) is not None}
    if "address" not in arguments:
        raise errors.Refused("specify this member's address with --address, or set DBACCESSOR_ADDRESS")
    *overridden, members = arguments.pop("members", [os.environ.get(PREFIX + "MEMBERS")])
    if is_new:
        _refuse_stray_word(options.directory)
        _refuse_joined_variables()
        if overridden:
            raise errors.Refused("--members was given more than once: pass a single comma-separated list")
    parsed = settings.parse(options.directory, arguments.pop("address"), members, **arguments)
    settings.check_complete(parsed, members)
    return parsed


def _refuse_stray_word(directory: str) -> None:
    """Raise Refused if the directory may be the rest of an option's value, as in `--members db1 db2`."""
    from_variable = os.environ.get(DIRECTORY_VARIABLE)
    if from_variable and directory != from_variable and "/" not in directory and not os.path.lexists(directory):
        raise errors.Refused(
            f"the argument {directory!r} would override {DIRECTORY_VARIABLE}: quote values that contain spaces, or"
            f" write ./{directory} if you mean that directory"
        )


def _refuse_joined_variables() -> None:
    """Raise Refused if a variable's value contains another one, as after `Environment="A=1 B=2"` in a unit file."""
    for name, value in os.environ.items():
        if name.startswith(PREFIX) and (embedded := re.search(rf"\b({PREFIX}\w+)=", value)):
            raise errors.Refused(f"the value of {name} contains {embedded[1]}: set each variable on its own line")


def _refuse_misspelt_variables(options: argparse.Namespace, *, is_new: bool) -> None:
    """Raise Refused for a variable whose name is close to that of a setting.

    Other unknown names are allowed, because Kubernetes also sets DBACCESSOR_… variables.
    """
    only_for_serve = ("directory", "database", "log_level", "metrics_listen", "backup_interval_hours")
    setting_names = [name.upper() for name in (*SERVE_OPTIONS, *only_for_serve)]
    for name in os.environ:
        prefix, _, rest = spelling.trim(name).removeprefix("export ").upper().partition("_")
        if not difflib.get_close_matches(prefix, [PREFIX], 1, 0.85):
            continue
        for intended in difflib.get_close_matches(rest, setting_names, 1, 0.8):
            is_unset = is_new and getattr(options, intended.lower()) is None
            if PREFIX + intended not in os.environ and (name.startswith(PREFIX) or is_unset):
                raise errors.Refused(f"{name!r} is not a setting: rename it to {PREFIX}{intended}, or unset it")
