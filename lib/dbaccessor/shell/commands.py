"""Parses the arguments of `dbaccessor`, and turns errors into exit statuses. They mean the same as hactl's."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from dbaccessor import __version__, dbapi, errors
from dbaccessor.backup.archive import BadArchive
from dbaccessor.dbapi.connecting import DEFAULT_DATABASE
from dbaccessor.plaintext import plain
from dbaccessor.recover.newcluster import CannotRecover
from dbaccessor.shell import backups, interrupts, serving, sql, statusview
from dbaccessor.text.reader import Unreadable

_FAILED, _NO_QUORUM = 1, 4


def main(arguments: list[str] | None = None) -> int:
    parser = _parser()
    options, rest = parser.parse_known_args(arguments)
    # Before Python 3.12, argparse overlooks an optional argument that follows an option.
    if options.command == "sql" and options.statement is None and len(rest) == 1 and not rest[0].startswith("-"):
        options.statement = rest.pop()
    if rest:
        parser.error(f"unrecognized arguments: {' '.join(rest)}")
    try:
        with interrupts.reported():
            return _carry_out(options)
    except (errors.NotReady, dbapi.Unavailable) as error:
        return _fail(error, _NO_QUORUM)
    except (errors.DbAccessorError, dbapi.Error, BadArchive, CannotRecover, OSError) as error:
        return _fail(error, _FAILED)
    except (interrupts.Interrupted, Unreadable) as error:
        return _fail(error, _FAILED)


def _fail(error: object, status: int) -> int:
    print(f"dbaccessor: {plain(str(error))}", file=sys.stderr)
    return status


def _carry_out(options: argparse.Namespace) -> int:
    if options.command in serving.COMMANDS:
        return serving.carry_out(options)
    directory: Path = options.directory
    match options.command:
        case "status":
            return statusview.show(directory, as_json=options.format == "json")
        case "sql":
            shell = sql.Shell(directory, options.database, may_write=options.write, as_json=options.format == "json")
            shell.run(options.statement)
        case "backup":
            print(backups.back_up(directory, options.file))
        case "export":
            print(backups.export(directory, options.file, options.database))
        case "restore":
            print(backups.restore(directory, options.file, _target(options)))
        case _:
            print(backups.import_file(directory, options.file, options.database, options.cluster, _target(options)))
    return 0


def _target(options: argparse.Namespace) -> backups.Target:
    new_cluster = options.command == "restore" and options.new_cluster
    return backups.Target(options.member, put_aside=options.put_aside, force=options.force, new_cluster=new_cluster)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="dbaccessor", description="Operate a service that embeds a replicated SQLite."
    )
    parser.add_argument("--version", action="version", version=f"dbaccessor {__version__}")
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    def add(name: str, what: str, file: str = "") -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=what, description=what)
        command.add_argument("directory", type=Path, metavar="DIRECTORY", help="the state directory of a member here")
        if file:
            command.add_argument("file", type=Path, metavar="FILE", help=file)
        return command

    serving.add_commands(commands)
    status = add("status", "Show the cluster's health. Exit with 3 if degraded, 4 without a quorum, 5 if not running.")
    shell = add("sql", "Run SQL. Without a statement, read statements from the terminal or stdin.")
    shell.add_argument("statement", nargs="?", metavar="SQL", help="one or more statements")
    shell.add_argument("--write", action="store_true", help="allow statements that change something")
    add("backup", "Write all databases into one checked file, while the cluster serves.", "the backup")
    restore = add("restore", "Replace all data with a backup. Stop every member first.", "the backup")
    export = add("export", "Write one database as a plain SQLite file, while the cluster serves.", "a new file")
    load = add("import", "Replace all data with a SQLite file. Stop every member first.", "the SQLite file")
    load.add_argument("--cluster", help="for a new directory: the cluster's name, if it is not the default")
    restore.add_argument("--new-cluster", action="store_true", help="make a separate copy; the original may serve on")
    for command in (status, shell):
        command.add_argument("--format", choices=("text", "json"), default="text")
    for command in (shell, export, load):
        command.add_argument("--database", default=DEFAULT_DATABASE, help="default: %(default)s")
    for command in (restore, load):
        command.add_argument("--member", help="for a new directory: the id of its member, which is usually its address")
        command.add_argument("--put-aside", action="store_true", help="move the existing data to aside/")
        command.add_argument("--force", action="store_true", help="replace the data of members that may still serve")
    return parser
