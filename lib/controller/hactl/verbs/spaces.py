"""`hactl spaces`, `add-space` and `remove-space`: the subnets of spaces, and the addresses that agents get."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated

import typer

from controller.domain.addresses.space_messages import Answer
from controller.hactl import output
from controller.hactl.output import Format, FormatOption, columns
from controller.unit import control_client


def spaces(context: typer.Context, format: FormatOption = Format.TEXT) -> None:
    """List spaces and their subnets.

    Also shows the addresses that are given to agents and clients. An asterisk marks the space set in `juju-mgmt-space`.
    """
    response = control_client.get(context.obj, "/spaces", Answer)
    output.print_result(format, response, _lines(response))


def add_space(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The space's name.", metavar="NAME")],
    subnets: Annotated[list[str], typer.Argument(help="All of the space's subnets.", metavar="CIDR")],
    format: FormatOption = Format.TEXT,
) -> None:
    """Create a space with the given subnets.

    If the space already exists, its subnets are replaced.

    \b
    Examples:
      hactl add-space management 10.1.0.0/16 fd00:1::/64
      hactl controller-config juju-mgmt-space=management
    """
    response = control_client.post(context.obj, "/spaces", {"name": name, "subnets": subnets}, Answer)
    output.print_result(format, response, _lines(response))


def remove_space(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The space's name.", metavar="NAME")],
    format: FormatOption = Format.TEXT,
) -> None:
    """Remove a space.

    Its subnets return to the alpha space. The command is safe to repeat.
    """
    response = control_client.post(context.obj, "/spaces/remove", {"name": name}, Answer)
    output.print_result(format, response, _lines(response))


def _lines(response: Answer) -> Iterator[str]:
    rows = [
        (f"{space.name}{'*' if space.name == response.management_space else ''}", " ".join(space.subnets) or "-")
        for space in response.spaces
    ]
    yield from columns(("SPACE", "SUBNETS"), rows)
    yield ""
    lists = [(i, " ".join(response.agents.get(i, ())), " ".join(response.clients[i])) for i in response.clients]
    yield from columns(("CONTROLLER", "AGENTS", "CLIENTS"), lists)
    if response.charm_space:
        yield f"space {response.charm_space} is set by the charm's juju-mgmt-space option"
    yield from (f"note: {note}" for note in response.notes)
