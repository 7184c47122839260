"""Parses the arguments of `dbaccessor`, and turns errors into exit statuses."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from dbaccessor import __version__, dbapi, errors
from dbaccessor.backup.archive import BadArchive
from dbaccessor.dbapi.connecting import DEFAULT_DATABASE
from dbaccessor.plaintext import plain
from dbaccessor.recover.newcluster import CannotRecover
from dbaccessor.shell import backups, interrupts, members, memberstatus, placing, recovery, serving, sql
from dbaccessor.text.reader import Unreadable

_FAILED, _NO_QUORUM, _NOT_RUNNING = 1, 4, 5


def main(arguments: list[str] | None = None) -> int:
    parser = _parser()
    options, rest = parser.parse_known_args(arguments)
    if problem := placing.place(options, rest):
        parser.error(problem)
    try:
        with interrupts.reported():
            return _carry_out(options)
    except (errors.NotReady, dbapi.Unavailable) as error:
        return _fail(error, _NO_QUORUM)
    except members.NoMember as error:
        return _fail(error, _NOT_RUNNING)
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
            show = memberstatus.watch if options.watch else memberstatus.show
            return show(directory, as_json=options.format == "json", verbose=options.verbose)
        case command if command in members.COMMANDS:
            members.carry_out(options)
        case "recover":
            paths = list(dict.fromkeys([directory, *map(Path, options.more)]))
            request = recovery.Request(paths, options.use, options.into, options.salvage, options.force)
            return 0 if backups.recover(request, apply=options.apply, as_json=options.format == "json") else _FAILED
        case "sql":
            shell = sql.Shell(directory, options.database, may_write=options.write, as_json=options.format == "json")
            shell.run(options.statement)
        case "backup":
            print(backups.check(options.file) if options.check else backups.back_up(directory, options.file))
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
    parser.add_argument("--state-dir", help=argparse.SUPPRESS)
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    def add(name: str, what: str, file: str = "") -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=what, description=what)
        placing.add_directory(command, *(["--into"] if name in ("restore", "import") else []))
        if file:
            command.add_argument("file", metavar="FILE", help=file)
        return command

    serving.add_commands(commands)
    status = add("status", "Show the cluster's health. Exit with 3 if degraded, 4 without a quorum, 5 if not running.")
    shell = add("sql", "Run SQL. Without a statement, read statements from the terminal or stdin.")
    shell.add_argument("statement", nargs="?", metavar="SQL", help="one or more statements")
    shell.add_argument("--write", action="store_true", help="allow statements that change something")
    shell.add_argument("--yes", action="store_true", help=argparse.SUPPRESS)  # This shell never asks.
    status.add_argument("--verbose", "-v", action="store_true", help="also show the ids of the cluster and the nodes")
    status.add_argument("--watch", "-w", action="store_true", help="show it every second, until Ctrl-C")
    backup = add("backup", "Write all databases into one checked file, while the cluster serves.", "the backup")
    backup.add_argument("--check", action="store_true", help="only check the file; needs no directory")
    recover = add("recover", "Go on with the newest data, as a cluster of one. Stop every member first.")
    recover.add_argument("more", nargs="*", metavar="DIRECTORY", help="copies of other members', or folders in aside/")
    recover.add_argument("--apply", "--yes", action="store_true", help="do it; otherwise only say what would be lost")
    recover.add_argument("--use", type=Path, metavar="DIRECTORY", help="take this one, even if another is newer")
    recover.add_argument("--into", type=Path, metavar="DIRECTORY", help="the state directory for the result")
    recover.add_argument("--salvage", action="store_true", help="also use a damaged log, up to the damage")
    recover.add_argument("--force", action="store_true", help="even if another member has a leader or newer data")
    restore = add("restore", "Replace all data with a backup. Stop every member first.", "the backup")
    export = add("export", "Write one database as a plain SQLite file, while the cluster serves.", "a new file")
    load = add("import", "Replace all data with a SQLite file. Stop every member first.", "the SQLite file")
    members.add_commands(add)
    load.add_argument("--cluster", help="for a new directory: the cluster's name, if it is not the default")
    restore.add_argument("--new-cluster", action="store_true", help="make a separate copy; the original may serve on")
    for command in (status, shell, recover):
        command.add_argument("--format", choices=("text", "json"), default="text")
    for command in (shell, export, load):
        command.add_argument("--database", "--namespace", default=DEFAULT_DATABASE, help="default: %(default)s")
    for command in (restore, load):
        command.add_argument("--member", help="for a new directory: the id of its member, which is usually its address")
        command.add_argument("--put-aside", action="store_true", help="move the existing data to aside/")
        command.add_argument("--force", action="store_true", help="replace the data of members that may still serve")
    return parser
