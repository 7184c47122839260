"""The commands and options of `dbaccessor`."""

from __future__ import annotations

import argparse
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from dbaccessor import __version__
from dbaccessor.standalone import DEFAULT_DATABASE, paths
from dbaccessor.support.text import spelling

DIRECTORY_VARIABLE: Final = "DBACCESSOR_DIRECTORY"
# The positional arguments that may follow the directory, in their order.
_REQUIRED: Final = ("file", "first")
_OPTIONAL: Final = ("statement", "second")

PREFIX: Final = "DBACCESSOR_"
_LEVELS: Final = ("debug", "info", "warning", "error")
# The options that `connect` has too, each with its type and its help.
SERVE_OPTIONS: Final[dict[str, tuple[type, str]]] = {
    "address": (str, "the HOST[:PORT] at which the other members reach this one (required)"),
    "members": (str, "every member as [ID=]HOST[:PORT], separated by commas; default: only this one"),
    "listen": (str, "the HOST[:PORT] to listen on, such as 0.0.0.0 in a container; default: the address"),
    "secret": (str, "the path of the shared authority.json, which members on several machines need for TLS"),
    "port": (int, "the TCP port for addresses without one; default: 17666"),
    "cluster": (str, "the cluster's name, which must be the same on all members; default: embedded"),
    "departed": (str, "the ids or addresses of members that are gone for good, separated by commas"),
    "failure_domain": (str, "this member's zone or rack; the voters are spread over different ones"),
    "network_latency_ms": (
        int,
        "scales the timeouts: raise it on a slow network, at the cost of a slower failover; default: 60",
    ),
    "max_value_mib": (
        int,
        "the size limit of one text or blob, in MiB; default: at least 128, and more in a large database",
    ),
    "local_reads": (str, "true lets this machine's programs query a local replica, false the leader; default: true"),
}


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="dbaccessor",
        description="Run and operate the members of a replicated SQLite cluster. Use it on a member's machine.",
    )
    parser.add_argument("--version", action="version", version=f"dbaccessor {__version__}")
    parser.add_argument("--state-dir", help=argparse.SUPPRESS)
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    def add(name: str, what: str, file: str = "") -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=what.partition(". ")[0].removesuffix(".") + ".", description=what)
        _add_directory(command, *(["--into"] if name in ("restore", "import") else []))
        if file:
            command.add_argument("file", metavar="FILE", help=file)
        return command

    _add_serve_and_ready(commands)
    status = add(
        "status",
        "Show the cluster's health and its members. The exit status is 0 if the cluster is healthy, 3 if it is"
        " degraded, 4 if it has no quorum, and 5 if this member is not running or is still starting.",
    )
    shell = add("sql", "Run SQL. Without a statement, read statements from the terminal or stdin.")
    shell.add_argument("statement", nargs="?", metavar="SQL", help="one or more statements")
    shell.add_argument("--write", action="store_true", help="allow writes; by default, statements can only read")
    shell.add_argument("--yes", action="store_true", help=argparse.SUPPRESS)  # This shell never asks.
    status.add_argument("--verbose", "-v", action="store_true", help="also show the ids of the cluster and the nodes")
    status.add_argument("--watch", "-w", action="store_true", help="refresh the status every second, until Ctrl-C")
    text = "the backup file, or with --keep a folder; - means stdout, or with --check stdin"
    backup = add("backup", "Back up all databases into one verified file, while the cluster keeps running.", text)
    either = backup.add_mutually_exclusive_group()
    either.add_argument(
        "--check", action="store_true", help="verify an existing backup instead; this needs no DIRECTORY"
    )
    text = "add the backup to a folder, and then keep only this cluster's newest N backups there"
    either.add_argument("--keep", type=_positive, metavar="N", help=text)
    recover = _add_recover(add)
    restore = add("restore", "Replace all data with a backup. Stop every member first.", "the backup; - for stdin")
    text = "Write one database as a plain SQLite file. To read a backup, give it in place of DIRECTORY."
    export = add("export", text, "a new file; - for stdout")
    load = add("import", "Replace all data with a SQLite file. Stop every member first.", "the SQLite file")
    _add_member_commands(add)
    load.add_argument("--cluster", help="for a new directory: the cluster's name, if it is not the default")
    restore.add_argument(
        "--new-cluster",
        action="store_true",
        help="restore as a separate cluster, so that the original can keep running",
    )
    for command in (status, shell, recover):
        command.add_argument(
            "--format", choices=("text", "json"), default="text", help="the output format; default: text"
        )
    for command in (shell, export, load):
        command.add_argument(
            "--database",
            "--namespace",
            type=spelling.clean,
            default=DEFAULT_DATABASE,
            help="the database's name; default: %(default)s",
        )
    for command in (restore, load):
        command.add_argument("--member", help="for a new directory: the id or the address of its member")
        command.add_argument(
            "--put-aside", action="store_true", help="if the directory has data, move that to its folder aside/"
        )
        command.add_argument(
            "--force",
            action="store_true",
            help="continue even if other members may still be running; their data is replaced too",
        )
    return parser


def _add_recover(add: Callable[[str, str], argparse.ArgumentParser]) -> argparse.ArgumentParser:
    recover = add(
        "recover",
        "Recover a cluster that has lost its quorum for good. This finds the directory with the newest data, and"
        " makes it a cluster of one member. It can lose writes. Stop every member first.",
    )
    text = "more data to compare: copies of other members' directories, or folders in aside/"
    recover.add_argument("more", nargs="*", metavar="DIRECTORY", help=text)
    text = "carry out the recovery; by default, only show what would be lost"
    recover.add_argument("--apply", "--yes", action="store_true", help=text)
    text = "use this directory's data, even if another has newer data"
    recover.add_argument("--use", type=paths.directory, metavar="DIRECTORY", help=text)
    text = "the state directory that receives the data"
    recover.add_argument("--into", type=paths.directory, metavar="DIRECTORY", help=text)
    recover.add_argument("--salvage", action="store_true", help="also use a damaged log, up to the damage")
    text = "recover even if another member has a leader or newer data"
    recover.add_argument("--force", action="store_true", help=text)
    return recover


def _add_member_commands(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    """Add the commands that change the member list.

    `add` makes a command that has the directory as its first argument.
    """
    new = "the new member's HOST[:PORT]; its id is the address, unless you give one"
    old = "the member's id or address"
    command = add("add-member", "Let a new member join. Start it before or afterwards, with an empty directory.")
    command.add_argument("first", metavar="[ID=]ADDRESS", help=new)
    command = add("remove-member", "Remove a member for good, if the others keep their quorum. Stop it afterwards.")
    command.add_argument("first", metavar="MEMBER", help=old)
    command = add("replace-member", "Remove a dead member, and let a new one join in its place.")
    command.add_argument("first", metavar="MEMBER", help=old)
    command.add_argument(
        "second", nargs="?", metavar="[NEW_ID=]ADDRESS", help=f"{new}; default: the old id and address"
    )
    command = add(
        "rebuild",
        "Continue with only this running member, after the quorum is lost for good. Writes that only the other"
        " members have are lost, so try to start those first.",
    )
    command.add_argument("--force", action="store_true", help="confirm that the unreachable members are switched off")


def _add_serve_and_ready(commands: Any) -> None:
    what = "Run a member in the foreground. On SIGTERM, it transfers leadership, and exits with status 0."
    variables = "Each argument is also an environment variable, such as DBACCESSOR_DIRECTORY or DBACCESSOR_MEMBERS."
    serve = commands.add_parser("serve", help="Run a member in the foreground.", description=f"{what} {variables}")
    what = "Exit with 0 if the member has a quorum and a working disk. Otherwise say why not, and exit with 1."
    ready = commands.add_parser("ready", help="Check whether the member is ready for requests.", description=what)
    for command in (serve, ready):
        text = "the member's state directory; default: $DBACCESSOR_DIRECTORY"
        command.add_argument("directory", nargs="?", default=_variable("directory"), metavar="DIRECTORY", help=text)
    for name, (kind, text) in SERVE_OPTIONS.items():
        option = f"--{name.replace('_', '-')}"
        if name == "members":  # `serve_arguments` must see a repeated option, and an empty variable.
            serve.add_argument(option, action="append", help=text)
        else:
            serve.add_argument(option, type=_number if kind is int else kind, default=_variable(name), help=text)
    text = "the databases to create if they are missing, separated by commas; default: main"
    serve.add_argument("--database", default=_variable("database") or DEFAULT_DATABASE, help=text)
    text = "serve /metrics and /livez over HTTP at this address (port 17667 unless you give one); default: off"
    serve.add_argument("--metrics-listen", metavar="HOST[:PORT]", default=_variable("metrics_listen"), help=text)
    text = "how often you make a backup, for the alert about an overdue one; default: no alert"
    hours = _variable("backup_interval_hours")
    serve.add_argument("--backup-interval-hours", type=_positive, metavar="N", default=hours, help=text)
    text = f"how much to log to stderr: {', '.join(_LEVELS)}; default: warning"
    serve.add_argument("--log-level", type=_level, default=_variable("log_level") or "warning", help=text)


def _variable(name: str) -> str | None:
    value = os.environ.get(PREFIX + name.upper(), "")
    # Kubernetes sets DBACCESSOR_PORT to a URL if a Service has the name dbaccessor.
    return None if not spelling.clean(value) or (name == "port" and value.startswith("tcp://")) else value


def _number(text: str) -> int:
    try:
        return int(spelling.clean(text))
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number") from None


def _positive(text: str) -> int:
    number = spelling.clean(text)
    if not number.isdecimal() or int(number) < 1:
        raise argparse.ArgumentTypeError(f"give a whole number of at least 1, not {text!r}")
    return int(number)


def _level(text: str) -> str:
    text = spelling.clean(text)
    if text.lower() not in _LEVELS:
        raise argparse.ArgumentTypeError(f"give one of {', '.join(_LEVELS)}")
    return text.upper()


def _add_directory(command: argparse.ArgumentParser, *other_options: str) -> None:
    """Add the directory as the first positional argument, and in hactl's spellings."""
    text = f"the state directory of a member on this machine; default: ${DIRECTORY_VARIABLE}"
    command.add_argument("directory", nargs="?", metavar="DIRECTORY", help=text)
    command.add_argument("--state-dir", *other_options, dest="named_directory", help=argparse.SUPPRESS)


def place_positionals(options: argparse.Namespace, rest: list[str]) -> str | None:
    """Put each positional word into its place in `options`. Return what is wrong with them, or None.

    `rest` is what argparse has left over. That includes positional words which follow an option.
    Raises Refused for a path that was probably mistyped.
    """
    if "" in (options.state_dir, getattr(options, "named_directory", None)):
        return "the state directory is empty: give its path"
    if "named_directory" not in options:
        options.directory = options.state_dir or options.directory
        hint = "; separate the members with commas" if getattr(options, "members", None) else ""
        return f"unrecognized arguments: {' '.join(rest)}{hint}" if rest else None
    if unknown := [word for word in rest if word.startswith("-")]:
        return f"unrecognized arguments: {' '.join(unknown)}"
    required = [name for name in _REQUIRED if name in options]
    optional = [name for name in _OPTIONAL if name in options]
    names = [*required, *optional]
    given = (options.directory, *(getattr(options, name) for name in names), *getattr(options, "more", ()), *rest)
    words = [word for word in given if word is not None]
    named = options.named_directory or options.state_dir
    default = named or _variable("directory") or ("." if getattr(options, "check", False) else None)
    # Where the first word may be either, it is the directory if there is one of that name.
    leads = len(words) > len(required) and (len(words) > len(names) or not default or _is_directory(words[0]))
    if leads and "statement" in options and len(words) == 1 and _is_sql(words[0]):
        leads = False
    if leads and named and "more" not in options:
        return f"two directories are given, {named} and {words[0]}"
    if not (directory := words.pop(0) if leads else default):
        if required and _is_directory(words[0]) and not getattr(options, "keep", None):
            return f"{options.command} needs another argument after the directory {words[0]}: see --help"
        return f"give the member's state directory first, or set {DIRECTORY_VARIABLE}"
    if words[len(names) :] and "more" not in options:
        return f"unrecognized arguments: {' '.join(words[len(names) :])}"
    vars(options).update(dict.fromkeys(names), **dict(zip(names, words, strict=False)))
    options.directory = paths.directory(directory, "the state directory")
    options.more = words
    return _place_file(options) if "file" in options else None


def _place_file(options: argparse.Namespace) -> str | None:
    """Make a path of `options.file`. Return what is wrong with it, or None."""
    typed = options.file
    # A Path drops the dot, and - is a stream.
    options.file = Path(typed).absolute() if typed == "./-" else paths.file(typed, "the file")
    if getattr(options, "keep", None):
        return None if options.file.is_dir() else f"--keep needs a folder, and {typed} is none: create or mount it"
    if options.file.is_dir() and options.directory.is_file():
        return f"{options.directory} is a file: give the state directory first, and then the file"
    if options.file.is_dir() or typed.endswith("/"):
        can_keep = options.command == "backup" and not options.check
        return f"{typed} is a directory: name the file too{', or add --keep N' if can_keep else ''}"
    return None


def _is_directory(word: str) -> bool:
    # Unlike Path's methods, these never raise for a long statement or an unknown user.
    return os.path.isdir(word) or os.path.isdir(os.path.expanduser(spelling.trim(word)))  # noqa: PTH111, PTH112


def _is_sql(word: str) -> bool:
    """Return whether the only word after `sql` is a statement or a dot-command, and so the directory is missing."""
    looks_like_sql = len(word.split()) > 1 or word.endswith(";") or (word.startswith(".") and "/" not in word)
    return looks_like_sql and not _is_directory(word)
