"""Decides which word of a command line is the state directory, unless an option or a variable gives it."""

from __future__ import annotations

import argparse
import os
from pathlib import Path
from typing import Final

VARIABLE: Final = "DBACCESSOR_DIRECTORY"
# The positional arguments that may follow the directory, in their order.
_REQUIRED: Final = ("file", "first")
_OPTIONAL: Final = ("statement", "second")


def add_directory(command: argparse.ArgumentParser, *other_options: str) -> None:
    """Add the directory as the first positional argument, and in hactl's spellings."""
    text = f"the state directory of a member here; default: ${VARIABLE}"
    command.add_argument("directory", nargs="?", metavar="DIRECTORY", help=text)
    command.add_argument("--state-dir", *other_options, dest="named_directory", help=argparse.SUPPRESS)


def place(options: argparse.Namespace, rest: list[str]) -> str | None:
    """Put each positional word into its place in `options`. Return what is wrong with them, or None.

    `rest` is what argparse has left over. That includes positional words which follow an option.
    """
    if "named_directory" not in options:
        options.directory = options.state_dir or options.directory
        return f"unrecognized arguments: {' '.join(rest)}" if rest else None
    if unknown := [word for word in rest if word.startswith("-")]:
        return f"unrecognized arguments: {' '.join(unknown)}"
    required, optional = ([name for name in names if name in options] for names in (_REQUIRED, _OPTIONAL))
    names = [*required, *optional]
    given = (options.directory, *(getattr(options, name) for name in names), *getattr(options, "more", ()), *rest)
    words = [word for word in given if word is not None]
    named = options.named_directory or options.state_dir
    default = named or os.environ.get(VARIABLE) or ("." if getattr(options, "check", False) else None)
    # Where the first word may be either, it is the directory if there is one of that name.
    leads = len(words) > len(required) and (len(words) > len(names) or not default or os.path.isdir(words[0]))  # noqa: PTH112
    if leads and named and "more" not in options:
        return f"two directories are given, {named} and {words[0]}"
    if not (directory := words.pop(0) if leads else default):
        return f"give the member's state directory first, or set {VARIABLE}"
    if words[len(names) :] and "more" not in options:
        return f"unrecognized arguments: {' '.join(words[len(names) :])}"
    vars(options).update(dict.fromkeys(names), **dict(zip(names, words, strict=False)))
    options.directory, options.more = Path(directory), words
    if "file" in options:
        options.file = Path(options.file)
        if options.file.is_dir():
            return f"{options.file} is a directory: name the file too"
    return None
