"""The hactl subcommands that work on any machine without root, using the client store and the controllers' API."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from typing import Annotated, Any

import typer

from controller.api import passwords
from controller.api import registration as registrations
from controller.api.client.client import Client, ClientError, NotNow, Unavailable
from controller.api.client.entries import Account
from controller.api.client.store import REGISTER, Known, Store, StoreError
from controller.api.dial import Pace
from controller.api.messages import RequestFailed
from controller.api.registration import BadRegistration
from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.unit.failure import NO_QUORUM, REFUSED, UNREACHABLE, USAGE, Failure
from dbaccessor.cli import interrupts
from dbaccessor.support.text import reader

# These timeouts are short because a person is waiting. A healthy controller responds well within them.
PACE = Pace(interval=0.25, attempt=3.5, total=3.5, retry=1.0)

EXIT_CODES: dict[type[Exception], int] = {
    **dict.fromkeys((ClientError, StoreError, BadRegistration), REFUSED),
    NotNow: NO_QUORUM,
    Unavailable: UNREACHABLE,
}

_Name = Annotated[str, typer.Argument(help="The controller's local name. Default: the current controller.")]


def register(
    text: Annotated[
        str, typer.Argument(help="The registration string. It is safer to omit it and enter it at the prompt.")
    ] = "",
    name: Annotated[str, typer.Option(help="The local name to give the controller.")] = "",
    replace: Annotated[
        bool, typer.Option("--replace", help="Replace another cluster that is stored under this name.")
    ] = False,
) -> None:
    """Log in for the first time and set your password.

    Prompts for the string printed by `hactl registration` and for a new password, then stores the controllers' details
    on this machine. Without a terminal, reads the string and then the password from stdin.

    \b
    Examples:
      hactl register --name prod
      cat registration password | hactl register --name prod
    """
    if text:
        output.warn(
            "other users on this machine can see command-line arguments: next time, omit the string and enter "
            "it at the prompt"
        )
    lines = _read_lines("registration string")
    if not (text := text or registrations.find(lines)):
        raise Failure("no registration string on stdin", USAGE)
    user = registrations.parse(text).user  # Report an invalid string before the user has to think of a password.
    password = _read_password(f"new password for {user}", lines, twice=True)
    if len(password) < passwords.SHORT:
        output.warn(f"this password is easy to guess: use at least {passwords.SHORT} characters")

    async def log_in() -> str:
        registering = Client.register(Store(), text, password, name=name, forget_other=replace, pace=PACE)
        async with await registering as client:
            return client.name

    interrupts.defer()
    output.print_lines(f"{user} is logged in to {asyncio.run(log_in())}, which is now the current controller")


def login(
    name: _Name = "", user: Annotated[str, typer.Option(help="The user to log in as. Default: the last one used.")] = ""
) -> None:
    """Log in to a registered controller.

    The password is stored for later commands. Without a terminal, it is read from stdin.
    """
    controller = Store().find(name)
    user = user or (controller.account.user if controller.account is not None else "admin")
    password = _read_password(f"password for {user} at {controller.name}", _read_lines("password"))

    async def log_in() -> str:
        async with await Client.connect(Store(), controller.name, user=user, password=password, pace=PACE) as client:
            info = client.login.user_info
            return info.controller_access if info is not None else ""

    access = asyncio.run(log_in())
    interrupts.defer()
    Store().set_account(controller.name, Account(user, password, access))
    output.print_lines(f"{user} is logged in to {controller.name}")


def logout(name: _Name = "") -> None:
    """Log out of a controller.

    Removes your stored user name and password, but keeps the controller's addresses.
    """
    controller = Store().find(name)
    interrupts.defer()
    was_logged_in = Store().set_account(controller.name, None)
    output.print_lines(
        f"you are logged out of {controller.name}" if was_logged_in else f"you were not logged in to {controller.name}"
    )


def controllers(format: FormatOption = Format.TEXT) -> None:
    """List the controllers registered on this machine.

    An asterisk marks the current controller.
    """
    registry = Store().controllers()
    accounts = Store().accounts().entries
    registered = [Known(name, entry, accounts.get(name)) for name, entry in sorted(registry.entries.items())]
    rows = [
        (
            f"{controller.name}{'*' if controller.name == registry.current else ''}",
            controller.account.user if controller.account is not None else "-",
            controller.entry.api_endpoints[0] if controller.entry.api_endpoints else "-",
            str(len(controller.entry.api_endpoints)),
        )
        for controller in registered
    ]
    document = {"current": registry.current, "controllers": [_document(controller) for controller in registered]}
    output.print_result(format, document, columns(("CONTROLLER", "USER", "LAST GOOD ADDRESS", "ADDRESSES"), rows))
    if not rows and format is Format.TEXT:
        output.warn(f"no controllers are registered: {REGISTER}")


def switch(name: Annotated[str, typer.Argument(help="The controller to switch to.")]) -> None:
    """Change the current controller."""
    interrupts.defer()
    previous = Store().switch(name)
    output.print_lines(f"{previous} -> {name}" if previous and previous != name else name)


def show_controller(
    name: _Name = "",
    ask: Annotated[bool, typer.Option(help="Log in and include the details that the controller reports.")] = True,
    format: FormatOption = Format.TEXT,
) -> None:
    """Show a controller's details and test your login.

    The password is not shown.
    """
    controller = Store().find(name)

    async def fetch_details() -> dict[str, Any]:
        async with await Client.connect(Store(), controller.name, pace=PACE) as client:
            login = client.login
            return {
                "connected-to": str(client.connection.address),
                "controller-id": client.connection.controller_id,
                "servers": [[str(address) for address in group] for group in login.servers],
                "server-version": login.server_version,
                "access": login.user_info.controller_access if login.user_info is not None else "",
            }

    document = {**_document(controller), **(asyncio.run(fetch_details()) if ask else {})}
    if format is Format.JSON:
        output.print_json(document)
        return
    for key, value in document.items():
        lines = [_format_value(line) for line in value] if isinstance(value, list) else str(value).splitlines()
        if len(lines) > 1:
            output.print_lines(f"{key}:", *(f"  {line}" for line in lines))
        else:
            output.print_lines(f"{key}: {''.join(lines) or '-'}")


def is_current() -> bool:
    """Return whether the user's client store names a current controller. Raises StoreError."""
    return bool(Store().controllers().current)


def ask_status(name: str) -> dict[str, Any]:
    """Return the status document of the controller with this name, or of the current one if `name` is ""."""

    async def fetch_status() -> dict[str, Any]:
        async with await Client.connect(Store(), name, pace=PACE) as client:
            try:
                return await client.call("HighAvailability", 2, "Status", None, dict[str, Any])
            except RequestFailed as error:
                raise ClientError(f"{client.name} did not return its status: {error}") from error

    return asyncio.run(fetch_status())


def _document(controller: Known) -> dict[str, Any]:
    entry = controller.entry
    return {
        "name": controller.name,
        "user": controller.account.user if controller.account is not None else "",
        "uuid": entry.uuid,
        "epoch": entry.epoch.number,
        "api-endpoints": list(entry.api_endpoints),
        "ca-cert": entry.ca_cert,
    }


def _format_value(value: object) -> str:
    return " ".join(map(str, value)) if isinstance(value, list) else str(value)


def _read_lines(prompt: str) -> Iterator[str]:
    """Yield the lines of stdin. On a terminal, show the prompt first, and stop at a blank line."""
    if not sys.stdin.isatty():
        yield from reader.lines(sys.stdin.buffer, "stdin")
        return
    yield typer.prompt(prompt)
    while line := typer.prompt("next line", default="", show_default=False):
        yield line


def _read_password(prompt: str, lines: Iterator[str], *, twice: bool = False) -> str:
    """Prompt for a password on the terminal. Without a terminal, return the next non-blank line."""
    if sys.stdin.isatty():
        password = str(typer.prompt(prompt, hide_input=True, confirmation_prompt=twice))
        if not reader.is_text(password):
            raise Failure("the password is not valid UTF-8: set the terminal's encoding to UTF-8", USAGE)
        return password
    candidates = (line.removesuffix("\n") for line in lines if line.strip())
    if (password := next(candidates, "")).startswith("#") and next(candidates, None) is not None:
        raise Failure(
            "cannot tell whether a line that begins with # is a comment or the password: remove the comments", USAGE
        )
    if not password:
        raise Failure(f"no {prompt} on stdin", USAGE)
    return password
