"""Defines the subcommands and options of `dbaccessor`."""

from __future__ import annotations

import argparse
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from dbaccessor import __version__
from dbaccessor.standalone import DEFAULT_DATABASE, paths
from dbaccessor.support.text import spelling, standard_output

DIRECTORY_VARIABLE: Final = "DBACCESSOR_DIRECTORY"
# The positional arguments that may follow the directory, in their order.
_REQUIRED: Final = ("file", "first")
_OPTIONAL: Final = ("statement", "second")

PREFIX: Final = "DBACCESSOR_"
_LEVELS: Final = ("debug", "info", "warning", "error")
# The options that are shared with `connect`, each with its type and help text.
SERVE_OPTIONS: Final[dict[str, tuple[type, str]]] = {
    "address": (str, "the HOST[:PORT] at which the other members reach this one (required)"),
    "members": (
        str,
        "all members as a comma-separated list of [ID=]HOST[:PORT]; a new member with a secret requires it",
    ),
    "listen": (str, "the HOST[:PORT] to listen on, such as 0.0.0.0 in a container; default: the member's address"),
    "secret": (str, "the path of the shared authority.json; required for TLS when the members are on several machines"),
    "port": (int, "the TCP port for addresses without one; default: 17666"),
    "cluster": (str, "the cluster's name, which must be the same on all members; default: embedded"),
    "departed": (str, "the ids or addresses of permanently removed members, separated by commas"),
    "failure_domain": (str, "this member's zone or rack; voters are spread across failure domains"),
    "network_latency_ms": (
        int,
        "scales the timeouts: raise it on a slow network, at the cost of slower failover; default: 60",
    ),
    "max_value_mib": (
        int,
        "the maximum size of a text or blob value, in MiB; default: at least 128, more in a large database",
    ),
    "history_hours": (int, "how many hours of data history to keep for `export --at`; 0 deletes it; default: 24"),
    "local_reads": (str, "true to read from a replica on this machine, false to read from the leader; default: true"),
}


def make_parser() -> argparse.ArgumentParser:
    parser = standard_output.ArgumentParser(
        prog="dbaccessor",
        description="Run and manage the members of a replicated SQLite cluster. Use it on a member's machine. With a"
        " client's certificate, sql and export also work on other machines.",
    )
    parser.add_argument("--version", action="version", version=f"dbaccessor {__version__}")
    parser.add_argument("--state-dir", help=argparse.SUPPRESS)
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    def add(name: str, summary: str, file: str = "") -> argparse.ArgumentParser:
        command = commands.add_parser(
            name, help=summary.partition(". ")[0].removesuffix(".") + ".", description=summary
        )
        _add_directory(command, *(["--into"] if name in ("restore", "import") else []))
        if file:
            command.add_argument("file", metavar="FILE", help=file)
        return command

    _add_serve_and_ready(commands)
    status = add(
        "status",
        "Show the cluster's health and its members. The exit status is 0 if the cluster is healthy, 3 if it is"
        " degraded, 4 if it has no quorum, and 5 if this member is stopped, starting or not responding.",
    )
    shell = add(
        "sql",
        "Run SQL statements. If none are given, read them from the terminal or stdin. A script fails at its first error"
        " or ROLLBACK. As in SQLite, foreign keys are only enforced after PRAGMA foreign_keys = ON.",
    )
    shell.add_argument("statement", nargs="?", metavar="SQL", help="one or more statements")
    shell.add_argument("--write", action="store_true", help="allow writes; statements are read-only by default")
    shell.add_argument("--yes", action="store_true", help=argparse.SUPPRESS)  # This shell never prompts.
    status.add_argument("--verbose", "-v", action="store_true", help="also show the cluster and node ids")
    status.add_argument(
        "--watch", "-w", action="store_true", help="refresh the status every second until you press Ctrl-C"
    )
    text = "the backup file, or a directory with --keep; - means stdout, or stdin with --check"
    backup = add("backup", "Back up all databases to a single verified file while the cluster keeps running.", text)
    exclusive = backup.add_mutually_exclusive_group()
    exclusive.add_argument(
        "--check", action="store_true", help="verify an existing backup instead; DIRECTORY is not required"
    )
    text = "add the backup to a directory, and keep only this cluster's newest N backups there"
    exclusive.add_argument("--keep", type=_positive, metavar="N", help=text)
    recover = _add_recover(add)
    restore = add("restore", "Replace all data with a backup. Stop every member first.", "the backup file; - for stdin")
    text = "Export one database as a plain SQLite file. To export from a backup, pass it in place of DIRECTORY."
    export = add("export", text, "the file to create; - for stdout")
    text = "export the database as it was at this time, such as '2027-01-08 14:30:05'; without a zone, it is local time"
    export.add_argument("--at", metavar="TIME", help=text)
    text = (
        "Show how a query's result has changed. This prints its first row at up to 21 times in the member's data"
        " history. Repeat it for a shorter period until you have the time to pass to `export --at`."
    )
    timeline = add("timeline", text)
    timeline.add_argument("statement", metavar="SQL", help="a query, such as 'SELECT count(*) FROM orders'")
    timeline.add_argument("--from", dest="start", metavar="TIME", help="the start of the period; default: the oldest")
    timeline.add_argument("--to", dest="end", metavar="TIME", help="the end of the period; default: now")
    text = (
        "Import a SQLite file. If the member is running, load the file into a new or empty database, without changing"
        " any other. To start a new cluster from the file, pass --member. To replace all data, stop every member and"
        " pass --put-aside."
    )
    import_command = add("import", text, "the SQLite file")
    text = "Give up an unfinished import into a running cluster. This deletes what it has loaded, and frees the name."
    cancel_import = add("cancel-import", text)
    databases = _add_database_commands(add)
    _add_member_commands(add)
    text = "replace the database's content while the cluster runs; the old content is saved in replaced/"
    import_command.add_argument("--replace", action="store_true", help=text)
    import_command.add_argument("--cluster", help="for a new directory: the cluster's name, if it is not the default")
    restore.add_argument(
        "--new-cluster",
        action="store_true",
        help="restore as a separate cluster, so that the original can keep running",
    )
    _add_client_options(shell, export)
    text = "the output format; default: text"
    shell.add_argument("--format", choices=("text", "json", "csv"), default="text", help=text)
    for command in (status, recover, databases):
        command.add_argument(
            "--format", choices=("text", "json"), default="text", help="the output format; default: text"
        )
    for command in (timeline, import_command, cancel_import):
        command.add_argument(
            "--database",
            "--namespace",
            type=spelling.clean,
            default=DEFAULT_DATABASE,
            help="the database's name; default: %(default)s",
        )
    for command in (restore, import_command):
        command.add_argument("--member", help="for a new directory: the id or address of its member")
        command.add_argument(
            "--put-aside", action="store_true", help="move any existing data to the aside/ subdirectory"
        )
        command.add_argument(
            "--partial", action="store_true", help="remove the cluster's databases that the file does not contain"
        )
        command.add_argument(
            "--force",
            action="store_true",
            help="continue even if other members may still be running; their data is replaced too",
        )
    return parser


def _add_client_options(*commands: argparse.ArgumentParser) -> None:
    """Add the options of the commands that also accept a client's certificate directory."""
    for command in commands:
        text = f"the database's name; default: the certificate's only database, or else {DEFAULT_DATABASE}"
        command.add_argument("--database", "--namespace", type=spelling.clean, help=text)
        text = (
            "on another machine, pass a client's certificate directory as DIRECTORY, and the members' addresses here,"
            " separated by commas; default: the members file in that directory"
        )
        command.add_argument("--members", metavar="ADDRESSES", help=text)


def _add_recover(add: Callable[[str, str], argparse.ArgumentParser]) -> argparse.ArgumentParser:
    recover = add(
        "recover",
        "Recover a cluster that has permanently lost its quorum. The directory with the newest data becomes a"
        " single-member cluster. Writes may be lost. Stop every member first.",
    )
    text = "more data to compare: copies of other members' directories, or subdirectories of aside/"
    recover.add_argument("more", nargs="*", metavar="DIRECTORY", help=text)
    text = "carry out the recovery; by default, only show what would be lost"
    recover.add_argument("--apply", "--yes", action="store_true", help=text)
    text = "use this directory's data, even if another has newer data"
    recover.add_argument("--use", type=paths.directory, metavar="DIRECTORY", help=text)
    text = "the state directory that receives the data"
    recover.add_argument("--into", type=paths.directory, metavar="DIRECTORY", help=text)
    recover.add_argument("--salvage", action="store_true", help="use a damaged log up to the point of damage")
    text = "recover even if another member has a leader or newer data"
    recover.add_argument("--force", action="store_true", help=text)
    return recover


def _add_database_commands(add: Callable[[str, str], argparse.ArgumentParser]) -> argparse.ArgumentParser:
    """Add the commands that list, create and drop databases, and return the first."""
    databases = add(
        "databases", "List the databases and their sizes. The list includes unfinished imports, which also use memory."
    )
    create = add("create-database", "Create an empty database. If it already exists, nothing changes.")
    drop = add(
        "drop-database",
        "Delete a database, and free its memory on every member. Programs that use it get errors, and cannot create it"
        " again until you run create-database or import.",
    )
    drop.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    for command in (create, drop):
        command.add_argument("first", type=spelling.clean, metavar="NAME", help="the database's name")
    return databases


def _add_member_commands(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    """Add the commands that change the member list.

    `add` creates a subcommand whose first argument is the directory.
    """
    new_member_help = "the new member's HOST[:PORT]; its id defaults to the address"
    old_member_help = "the member's id or address"
    command = add(
        "add-member",
        "Add a member to the cluster. Start it with an empty directory, either before or after this command.",
    )
    command.add_argument("first", metavar="[ID=]ADDRESS", help=new_member_help)
    command = add(
        "remove-member", "Remove a member permanently, provided that the others keep their quorum. Stop it afterwards."
    )
    command.add_argument("first", metavar="MEMBER", help=old_member_help)
    command = add("replace-member", "Replace a failed member with a new one.")
    command.add_argument("first", metavar="MEMBER", help=old_member_help)
    command.add_argument(
        "second", nargs="?", metavar="[NEW_ID=]ADDRESS", help=f"{new_member_help}; default: the old id and address"
    )
    command = add(
        "rebuild",
        "Make this running member the only member after a permanent loss of quorum. Writes that only the other"
        " members have will be lost, so try to start those members first.",
    )
    command.add_argument("--force", action="store_true", help="confirm that the unreachable members are shut down")


def _add_serve_and_ready(commands: Any) -> None:
    summary = "Run a member in the foreground. On SIGTERM, it transfers leadership and exits with status 0."
    variables = (
        "Each argument can also be set with an environment variable, such as DBACCESSOR_DIRECTORY or"
        " DBACCESSOR_MEMBERS."
    )
    serve = commands.add_parser("serve", help="Run a member in the foreground.", description=f"{summary} {variables}")
    summary = (
        "Exit with status 0 if the member has a quorum and a working disk. Otherwise, print the reason and exit with"
        " status 1."
    )
    ready = commands.add_parser("ready", help="Check whether the member is ready for requests.", description=summary)
    for command in (serve, ready):
        text = "the member's state directory; default: $DBACCESSOR_DIRECTORY"
        command.add_argument("directory", nargs="?", default=_getenv("directory"), metavar="DIRECTORY", help=text)
    for name, (kind, text) in SERVE_OPTIONS.items():
        option = f"--{name.replace('_', '-')}"
        if name == "members":  # `serve_arguments` must see a repeated option, and an empty variable.
            serve.add_argument(option, action="append", help=text)
        else:
            serve.add_argument(option, type=_number if kind is int else kind, default=_getenv(name), help=text)
    text = "the databases to create if they are missing, separated by commas; default: main"
    serve.add_argument("--database", default=_getenv("database") or DEFAULT_DATABASE, help=text)
    text = "serve /metrics and /livez over HTTP at this address (default port 17667); default: off"
    serve.add_argument("--metrics-listen", metavar="HOST[:PORT]", default=_getenv("metrics_listen"), help=text)
    text = "the expected time between backups, used by the overdue backup alert; default: no alert"
    hours = _getenv("backup_interval_hours")
    serve.add_argument("--backup-interval-hours", type=_positive, metavar="N", default=hours, help=text)
    text = f"the level of logging to stderr: {', '.join(_LEVELS)}; default: warning"
    serve.add_argument("--log-level", type=_level, default=_getenv("log_level") or "warning", help=text)


def _getenv(name: str) -> str | None:
    value = os.environ.get(PREFIX + name.upper(), "")
    # Kubernetes sets DBACCESSOR_PORT to a URL if a Service is named dbaccessor.
    return None if not spelling.clean(value) or (name == "port" and value.startswith("tcp://")) else value


def _number(text: str) -> int:
    try:
        return int(spelling.clean(text))
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number") from None


def _positive(text: str) -> int:
    number = spelling.clean(text)
    if not number.isdecimal() or int(number) < 1:
        raise argparse.ArgumentTypeError(f"expected a whole number of at least 1, not {text!r}")
    return int(number)


def _level(text: str) -> str:
    text = spelling.clean(text)
    if text.lower() not in _LEVELS:
        raise argparse.ArgumentTypeError(f"expected one of {', '.join(_LEVELS)}")
    return text.upper()


def _add_directory(command: argparse.ArgumentParser, *other_options: str) -> None:
    """Add the directory as the first positional argument, and as the hidden options that hactl uses."""
    text = f"the state directory of a member on this machine; default: ${DIRECTORY_VARIABLE}"
    command.add_argument("directory", nargs="?", metavar="DIRECTORY", help=text)
    command.add_argument("--state-dir", *other_options, dest="named_directory", help=argparse.SUPPRESS)


def place_positionals(options: argparse.Namespace, rest: list[str]) -> str | None:
    """Assign the positional arguments to their attributes in `options`. Return an error message, or None.

    `rest` contains the arguments that argparse did not consume, including positional ones that follow an option. Raises
    Refused for a path that was probably mistyped.
    """
    if "" in (options.state_dir, getattr(options, "named_directory", None)):
        return "the state directory argument is empty: specify a path"
    if "named_directory" not in options:
        options.directory = options.state_dir or options.directory
        hint = "; separate the members with commas" if getattr(options, "members", None) else ""
        return f"unrecognized arguments: {' '.join(rest)}{hint}" if rest else None
    if unknown := [word for word in rest if word.startswith("-")]:
        return f"unrecognized arguments: {' '.join(unknown)}"
    required = [name for name in _REQUIRED if name in options]
    optional = [name for name in _OPTIONAL if name in options]
    names = [*required, *optional]
    values = (options.directory, *(getattr(options, name) for name in names), *getattr(options, "more", ()), *rest)
    words = [word for word in values if word is not None]
    option_directory = options.named_directory or options.state_dir
    default = option_directory or _getenv("directory") or ("." if getattr(options, "check", False) else None)
    # If the first argument is ambiguous, treat it as the directory if such a directory exists.
    has_directory = len(words) > len(required) and (len(words) > len(names) or not default or _is_directory(words[0]))
    if has_directory and "statement" in options and len(words) == 1 and _is_sql(words[0]):
        has_directory = False
    if has_directory and option_directory and "more" not in options:
        return f"two directories were given: {option_directory} and {words[0]}"
    if not (directory := words.pop(0) if has_directory else default):
        if required and _is_directory(words[0]) and not getattr(options, "keep", None):
            return f"{options.command} needs another argument after the directory {words[0]}: see --help"
        return f"specify the member's state directory first, or set {DIRECTORY_VARIABLE}"
    if words[len(names) :] and "more" not in options:
        return f"unrecognized arguments: {' '.join(words[len(names) :])}"
    vars(options).update(dict.fromkeys(names), **dict(zip(names, words, strict=False)))
    options.directory = paths.directory(directory, "the state directory")
    options.more = words
    return _resolve_file(options) if "file" in options else None


def _resolve_file(options: argparse.Namespace) -> str | None:
    """Convert `options.file` to a Path. Return an error message, or None."""
    argument = options.file
    # Path would shorten "./-" to "-", which means a stream.
    options.file = Path(argument).absolute() if argument == "./-" else paths.file(argument, "the file")
    if getattr(options, "keep", None):
        return (
            None
            if options.file.is_dir()
            else f"--keep requires a directory, but {argument} is not one: create or mount it"
        )
    if options.file.is_dir() and options.directory.is_file():
        return f"{options.directory} is a file: specify the state directory first, then the file"
    if options.file.is_dir() or argument.endswith("/"):
        can_keep = options.command == "backup" and not options.check
        return f"{argument} is a directory: include a file name{', or add --keep N' if can_keep else ''}"
    return None


def _is_directory(word: str) -> bool:
    # Unlike Path's methods, these never raise for a long statement or an unknown user.
    return os.path.isdir(word) or os.path.isdir(os.path.expanduser(spelling.trim(word)))  # noqa: PTH111, PTH112


def _is_sql(word: str) -> bool:
    """Return whether the only word after `sql` is a statement or a dot-command, and so the directory is missing."""
    looks_like_sql = len(word.split()) > 1 or word.endswith(";") or (word.startswith(".") and "/" not in word)
    return looks_like_sql and not _is_directory(word)
