"""A charm and units for tests of localjuju's model, without any process."""

from pathlib import Path

from localjuju.charm_files import Charm
from localjuju.state.entities import Unit
from localjuju.state.model import Model

CHARM = Charm(
    name="pulse",
    summary="",
    peers={"peer": "peers"},
    endpoints=("peer", "management"),  # The second is an extra binding, with no relation of that name.
    options={"level": {"type": "int", "default": 1}, "name": {"type": "string"}},
    actions={},
    folder=Path("/nowhere"),
    origin=Path("/nowhere"),
    revision=0,
)


def add(model: Model, *extra: str, app: str = "app") -> Unit:
    """Add a unit that is installed and has a running agent."""
    unit = model.add_unit(model.app(app), list(extra))
    model.enter_scope(unit)
    unit.alive = True
    return unit
