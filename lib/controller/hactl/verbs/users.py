"""`hactl users`, `add-user`, `registration`, `disable-user`, `enable-user` and `remove-user`: manage users."""

from __future__ import annotations

from typing import Annotated

import msgspec
import typer

from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.unit import control_client

_User = Annotated[str, typer.Argument(help="The user's name.")]


class _Registration(msgspec.Struct, frozen=True, rename="kebab"):
    user: str
    registration: str
    valid_seconds: int


def users(context: typer.Context, format: FormatOption = Format.TEXT) -> None:
    """List the users."""
    all_users = control_client.get(context.obj, "/users", dict[str, list[dict[str, str]]])["users"]
    rows = ((user["name"], user["access"], user["state"], user["created"]) for user in all_users)
    output.print_result(format, {"users": all_users}, columns(("USER", "ACCESS", "STATE", "CREATED"), rows))


def add_user(
    context: typer.Context,
    user: _User,
    superuser: Annotated[
        bool, typer.Option("--superuser", help="Make the user a superuser, who can also change settings.")
    ] = False,
    format: FormatOption = Format.TEXT,
) -> None:
    """Add a user and print a registration string.

    The user needs this string to set a password. It can be used only once.

    \b
    Examples:
      hactl add-user ann
      hactl add-user ann --superuser
    """
    access = "superuser" if superuser else "login"
    _print(control_client.post(context.obj, "/users/add", {"user": user, "access": access}, _Registration), format)


def registration(
    context: typer.Context,
    user: Annotated[str, typer.Argument(help="The user to create the string for.")] = "admin",
    format: FormatOption = Format.TEXT,
) -> None:
    """Print a registration string for a user.

    The user can use the string once, to set a password. Run this command as root on a controller machine.

    \b
    Examples:
      hactl registration
      hactl registration admin
    """
    _print(control_client.post(context.obj, "/registration", {"user": user}, _Registration), format)


def _print(issued: _Registration, format: Format) -> None:
    if format is Format.JSON:
        output.print_json(issued)
        return
    hours = issued.valid_seconds // 3600
    output.warn(
        f"this string can be used once, to set the password for {issued.user} within {hours} hours: protect it "
        "like a password"
    )
    output.print_data([issued.registration])


def disable_user(context: typer.Context, user: _User, format: FormatOption = Format.TEXT) -> None:
    """Prevent a user from logging in.

    The user's open connections are closed within seconds. Use `enable-user` to restore access.
    """
    _change(context, "disable", user, format)


def enable_user(context: typer.Context, user: _User, format: FormatOption = Format.TEXT) -> None:
    """Allow a disabled user to log in again.

    The user's password is unchanged.
    """
    _change(context, "enable", user, format)


def remove_user(context: typer.Context, user: _User, format: FormatOption = Format.TEXT) -> None:
    """Permanently remove a user.

    The user's open connections are closed within seconds.
    """
    _change(context, "remove", user, format)


def _change(context: typer.Context, verb: str, user: str, format: Format) -> None:
    changed = control_client.post(context.obj, f"/users/{verb}", {"user": user}, dict[str, str])
    output.print_result(format, changed, [f"user {changed['name']}: {changed['state']}"])
