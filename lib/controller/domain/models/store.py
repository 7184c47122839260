"""The rows of models in the controller database. Each function is part of its caller's transaction.

Model names are unique. If two callers add the same name with different uuids, the second gets Refused. Every change to
a model increments the counter that the model-worker-managers watch (`controller.changes`).
"""

from __future__ import annotations

import datetime
from typing import Final

from controller import changes
from controller.domain.models.model import ALIVE, CONTROLLER, DEAD, DYING, Model, new_uuid, no_such
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.dqlite.protocol.results import Rows

SUBJECT: Final = "model"

_COLUMNS = "uuid, name, owner, life, created"
ONE: Final = f"SELECT {_COLUMNS} FROM model WHERE name = ? OR uuid = ?"
ALL: Final = f"SELECT {_COLUMNS} FROM model ORDER BY name"
# All models with their counters, as one row of JSON: a thousand separate rows take several times as long to read.
WATCHED: Final = f"SELECT json_group_array(json_array({_COLUMNS}, machine_changes)) FROM model"


def models(found: Rows) -> tuple[Model, ...]:
    """Convert the result of the query ONE or ALL to models."""
    return tuple(Model(*map(str, row)) for row in found.rows)


async def find(tx: Transaction, name_or_uuid: str) -> Model | None:
    return next(iter(models(await tx.query(ONE, (name_or_uuid, name_or_uuid)))), None)


async def add(tx: Transaction, uuid: str, name: str, owner: str) -> Model:
    """Add a model. Idempotent for the same name and uuid. Raises Refused if another model has the name or the uuid."""
    for existing in (await find(tx, name), await find(tx, uuid)):
        if existing is None:
            continue
        if (existing.uuid, existing.name) != (uuid, name):
            raise errors.Refused(f"model {existing.name} already exists ({existing.uuid}, {existing.life})")
        return existing
    created = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
    model = Model(uuid, name, owner, ALIVE, created)
    await tx.execute(f"INSERT INTO model ({_COLUMNS}) VALUES (?, ?, ?, ?, ?)", (uuid, name, owner, ALIVE, created))
    await changes.bump(tx, SUBJECT)
    return model


async def announce_machine_changes(tx: Transaction, uuid: str = "") -> None:
    """Notify workers of a change to this model's machines or their logins.

    Without a uuid, this applies to every model that has ever had machines.
    """
    await tx.execute(
        "UPDATE model SET machine_changes = machine_changes + 1 WHERE uuid = ? OR (? = '' AND machine_changes > 0)",
        (uuid, uuid),
    )
    await changes.bump(tx, SUBJECT)


async def make_controller_model(tx: Transaction) -> None:
    """Add the model of the controllers themselves, if it does not exist yet."""
    if await find(tx, CONTROLLER) is None:
        await add(tx, new_uuid(), CONTROLLER, "")


async def begin_to_destroy(tx: Transaction, name_or_uuid: str) -> Model:
    """Set the model's life to dying. Idempotent.

    Raises Refused for an unknown model, and for the model `controller`.
    """
    model = await find(tx, name_or_uuid)
    if model is None:
        raise errors.Refused(no_such(name_or_uuid))
    if model.name == CONTROLLER:
        raise errors.Refused("the controller model belongs to the controllers themselves and cannot be destroyed")
    if model.life == ALIVE:
        await tx.execute("UPDATE model SET life = ? WHERE uuid = ? AND life = ?", (DYING, model.uuid, ALIVE))
        await changes.bump(tx, SUBJECT)
    return (await find(tx, model.uuid)) or model


async def mark_dead(tx: Transaction, uuid: str) -> None:
    """Set the life of a dying, empty model to dead. From now on, its database is never created again."""
    await tx.execute("UPDATE model SET life = ? WHERE uuid = ? AND life = ?", (DEAD, uuid, DYING))
    await changes.bump(tx, SUBJECT)


async def delete(tx: Transaction, uuid: str) -> None:
    await tx.execute("DELETE FROM model WHERE uuid = ? AND life = ?", (uuid, DEAD))
    await changes.bump(tx, SUBJECT)


async def require_database(tx: Transaction, uuid: str) -> None:
    """Raise Refused if the model is missing or dead, because then its database must not be created."""
    model = await find(tx, uuid)
    if model is None or model.life == DEAD:
        raise errors.Refused(f"model {uuid} no longer exists")


# The model's life is also in the table `model_life` of the model's own database, because no transaction can use two
# databases. Each transaction that adds something to a model checks this table. The undertaker changes the table before
# it counts the model's machines, so no machine can be added after the count.


async def require_alive(tx: Transaction) -> None:
    """Raise Refused if this database's model is being destroyed. Call this before you add anything to the model."""
    rows = (await tx.query("SELECT life FROM model_life")).rows
    if not rows or rows[0][0] != ALIVE:
        raise errors.Refused("the model is being destroyed")


async def close(tx: Transaction) -> None:
    """Mark the model as dying in its own database, so that `require_alive` refuses additions. Idempotent."""
    await tx.execute("UPDATE model_life SET life = ? WHERE life = ?", (DYING, ALIVE))
