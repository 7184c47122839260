"""Stores the rollout and the contents of its wheels in the controller database."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from controller.domain import paused_copy
from controller.plugins.rollout import Progress, Rollout, Wheel
from controller.plugins.wheel_table import WHEEL_SECONDS, WheelTable
from controller.transactor import Transactor, run_idempotent
from dbaccessor.backup import archive
from dbaccessor.client.aio.database import Transaction
from dbaccessor.support import decoding

_WHEELS: Final = WheelTable("controller_wheel", remedy="remove and reinstall it")
_STATE: Final = "SELECT coalesce((SELECT state FROM controller_rollout), '{}')"
_READ: Final = f"{_STATE}, json_group_array(controller_id) FROM controller_node"


class RolloutStore:
    """Reads and changes the rollout in the controller database.

    The rollouts that it returns have an entry in `controllers` for exactly the cluster's controllers.
    """

    def __init__(self, database: Transactor) -> None:
        self._database = database

    async def read(self) -> Rollout:
        return await self._database.run(_read, read_only=True)

    async def is_paused_copy(self) -> bool:
        return await self._database.run(paused_copy.is_paused, read_only=True)

    async def change(self, change: Callable[[Rollout], Rollout], new: Mapping[Wheel, bytes] = {}) -> Rollout:
        """Apply an idempotent change. Store the `new` wheels, and delete those that the result no longer references."""

        async def apply(tx: Transaction) -> Rollout:
            before = await _read(tx)
            if (after := change(before)) == before:
                return after
            state = msgspec.json.encode(after).decode()
            await tx.execute("INSERT OR REPLACE INTO controller_rollout (id, state) VALUES (1, ?)", (state,))
            await _WHEELS.update(tx, new, keep=(*after.installed.wheels, *after.target.wheels))
            return after

        return await run_idempotent(self._database, apply, WHEEL_SECONDS if new else 10)

    async def content(self, wheel: Wheel) -> bytes:
        """Return a wheel's contents. Raises Refused if the stored copy is incomplete."""
        return await _WHEELS.content(self._database, wheel)


async def _read(tx: Transaction) -> Rollout:
    state, ids = (await tx.query(_READ)).one()
    rollout = decoding.from_json(state, Rollout)
    return replace(rollout, controllers={i: rollout.controllers.get(i, Progress()) for i in sorted(json.loads(ids))})


def wheels_in(database: Path) -> list[str]:
    """Return the wheels that a cluster would run on this copy of a controller database. Raises BadArchive."""
    try:
        with closing(archive.open_database(database)) as copy:
            if not copy.execute("PRAGMA table_info(controller_rollout)").fetchall():
                return []
            rollout = decoding.from_json(copy.execute(_STATE).fetchone()[0], Rollout)
    except (sqlite3.Error, msgspec.DecodeError, TypeError) as error:
        raise archive.BadArchive(f"the backup's list of workers cannot be read: {error}") from error
    return list(dict.fromkeys(map(str, (*rollout.installed.wheels, *rollout.target.wheels))))
