"""Runs a `dbaccessor` subcommand and converts errors to exit statuses."""

from __future__ import annotations

import argparse
import os
import select
import signal
from pathlib import Path

from dbaccessor import dbapi, errors
from dbaccessor.backup.archive import BadArchive
from dbaccessor.backup.recover.force_new_cluster import CannotRecover
from dbaccessor.cli import (
    backups,
    databases,
    history,
    imports,
    interrupts,
    member_status,
    members,
    recovery,
    remote,
    restores,
    serving,
    sql,
)
from dbaccessor.standalone import paths
from dbaccessor.status import without_node_ids
from dbaccessor.support import temporary_files
from dbaccessor.support.sanitize import plain
from dbaccessor.support.text import standard_output
from dbaccessor.support.text.reader import Unreadable

_FAILED = 1
_NO_QUORUM = 4
_NOT_RUNNING = 5
_NEED_MEMBER = (
    "status",
    "databases",
    "create-database",
    "drop-database",
    "cancel-import",
    "timeline",
    *members.COMMANDS,
)


def run(options: argparse.Namespace) -> int:
    try:
        with interrupts.reported():
            status = _execute(options)
            standard_output.flush()
            return status
    except BrokenPipeError as error:
        if options.command not in ("status", "sql", "recover", "timeline", "databases") or not _has_lost_reader():
            return _fail(error, _FAILED)
        # As in `status | head`. Without this, Python would complain when it flushes stdout at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        return 128 + signal.SIGPIPE
    except CannotRecover as error:
        return _fail(without_node_ids(str(error), "member"), _FAILED)
    except (errors.NotReady, dbapi.Unavailable) as error:
        return _fail(error, _NO_QUORUM)
    except members.NoMember as error:
        return _fail(error, _NOT_RUNNING)
    except (errors.DbAccessorError, dbapi.Error, BadArchive, OSError) as error:
        return _fail(error, _FAILED)
    except (interrupts.Interrupted, Unreadable, standard_output.Unprintable) as error:
        return _fail(error, _FAILED)


def _has_lost_reader() -> bool:
    """Return whether stdout is a pipe whose other end is closed."""
    poll = select.poll()
    poll.register(1, select.POLLERR)
    return bool(poll.poll(0))


def _fail(error: object, status: int) -> int:
    standard_output.warn(f"dbaccessor: {plain(str(error))}")
    return status


def _execute(options: argparse.Namespace) -> int:
    if options.command == "serve":
        serving.serve(options)
    directory: Path = options.directory
    needs_member = options.command in _NEED_MEMBER or (options.command == "backup" and not options.check)
    if needs_member and remote.is_certificate_directory(directory):
        raise errors.Refused(
            f"{directory} has a client's certificate, which only works with `dbaccessor sql` and `export`: run"
            f" `dbaccessor {options.command}` on a member's machine, with its state directory"
        )
    temporary_files.fall_back_to(directory)
    match options.command:
        case "status":
            show = member_status.watch if options.watch else member_status.show
            return show(directory, as_json=options.format == "json", verbose=options.verbose)
        case command if command in members.COMMANDS:
            members.execute(options)
        case "recover":
            directories = list(dict.fromkeys([directory, *map(paths.directory, options.more)]))
            request = recovery.Request(directories, options.use, options.into, options.salvage, options.force)
            return 0 if restores.recover(request, apply=options.apply, as_json=options.format == "json") else _FAILED
        case "sql" | "export":
            _use_database(directory, options)
        case "backup" if options.check:
            backups.check(options.file)
        case "backup" if options.keep:
            backups.back_up_into(directory, options.file, options.keep)
        case "backup":
            backups.back_up(directory, options.file)
        case "timeline":
            history.print_timeline(directory, options.database, options.statement, options.start, options.end)
        case "cancel-import":
            standard_output.print_line(imports.cancel(directory, options.database))
        case "databases":
            databases.show(directory, as_json=options.format == "json")
        case "create-database":
            standard_output.print_line(databases.create(directory, options.first))
        case "drop-database":
            standard_output.print_line(databases.drop(directory, options.first, is_confirmed=options.yes))
        case "restore":
            standard_output.print_lines(restores.restore(directory, options.file, _target(options)))
        case _:
            summary = imports.import_file(
                directory, options.file, options.database, options.cluster, _target(options), replace=options.replace
            )
            standard_output.print_lines(summary)
    return 0


def _use_database(directory: Path, options: argparse.Namespace) -> None:
    """Run a command that also works on another machine, with a client's certificate."""
    client = remote.find_client(directory, options.members)
    database = remote.default_database(client) if options.database is None else options.database
    if options.command == "sql":
        shell = sql.Shell(client or directory, database, may_write=options.write, output_format=options.format)
        shell.run(options.statement)
    elif client is None:
        backups.export(directory, options.file, database, options.at)
    elif options.at is None:
        backups.export_remotely(client, options.file, database)
    else:
        raise errors.Refused("--at reads a member's data history: run it on a member's machine, with its directory")


def _target(options: argparse.Namespace) -> restores.Target:
    new_cluster = options.command == "restore" and options.new_cluster
    return restores.Target(
        options.member, options.put_aside, options.force, new_cluster=new_cluster, partial=options.partial
    )
