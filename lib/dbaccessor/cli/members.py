"""`dbaccessor add-member`, `remove-member`, `replace-member` and `rebuild`. The running member does the work."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Final

from dbaccessor import errors
from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.cli import interrupts, member_status
from dbaccessor.member.policy import remedies
from dbaccessor.standalone import command_socket, member_names
from dbaccessor.standalone.command_socket import Request
from dbaccessor.support.text import standard_output

COMMANDS: Final = tuple(remedies.JUJU_COMMANDS)


class NoMember(Exception):
    """No member is responding in the state directory."""


def execute(options: argparse.Namespace) -> None:
    """Send the command to the member, and print its reply. Raises NoMember, Refused, NotReady and Indefinite."""
    directory: Path = options.directory
    request = _request(options)
    interrupts.describe(lambda: "the member may still complete the command: see dbaccessor status")
    try:
        _check_standalone(directory, request.command)
        text = command_socket.ask(directory, request)
    except OSError as error:
        raise NoMember(member_status.why_no_answer(directory, error)) from error
    standard_output.print_lines(text.splitlines())


def _request(options: argparse.Namespace) -> Request:
    if options.command == "rebuild":
        return Request("rebuild", force=options.force)
    if options.command == "add-member":
        old = ""
        new = options.first
    else:
        old = options.first
        new = vars(options).get("second")
    if new is None:
        return Request(options.command, old)
    if not new.rpartition("=")[2].strip():
        raise errors.Refused("specify the new member as ADDRESS or ID=ADDRESS")
    return Request(options.command, old, *member_names.entry(options.command, new))


def _check_standalone(directory: Path, command: str) -> None:
    """Raise Refused if the member runs under the charm or inside a program, which then manages the membership."""
    next(directory.iterdir(), None)  # Raises OSError for a wrong path or user.
    configuration = force_new_cluster.configuration_of(directory)
    if configuration is not None and (remedy := remedies.alternative_to_command(command, configuration)):
        raise errors.Refused(f"{directory} is not managed by connect or serve: {remedy}")
