"""Stores the contents of wheels in the controller database. Plugins and jobs each have their own table."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from controller.plugins.rollout import Wheel
from controller.transactor import Transactor
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction

# The deadline for a transaction that reads or writes wheels.
WHEEL_SECONDS: Final = 60.0

_PART_BYTES: Final = 1 << 20


@dataclass(frozen=True)
class WheelTable:
    """A table with the columns sha256, part and content. `remedy` tells the operator how to replace a damaged wheel."""

    name: str
    remedy: str

    async def update(self, tx: Transaction, new: Mapping[Wheel, bytes], *, keep: Iterable[Wheel]) -> None:
        """Store the `new` wheels, and then delete every wheel that is not in `keep`. Idempotent."""
        for wheel, content in new.items():
            for part, start in enumerate(range(0, len(content), _PART_BYTES)):
                row = (wheel.sha256, part, content[start : start + _PART_BYTES])
                await tx.execute(f"INSERT OR IGNORE INTO {self.name} VALUES (?, ?, ?)", row)
        digests = json.dumps([wheel.sha256 for wheel in keep])
        await tx.execute(f"DELETE FROM {self.name} WHERE sha256 NOT IN (SELECT value FROM json_each(?))", (digests,))

    async def content(self, database: Transactor, wheel: Wheel) -> bytes:
        """Return a wheel's contents. Raises Refused if the stored copy is incomplete."""
        sql = f"SELECT content FROM {self.name} WHERE sha256 = ? ORDER BY part"
        result = await database.run(
            lambda tx: tx.query(sql, (wheel.sha256,)), read_only=True, deadline_seconds=WHEEL_SECONDS
        )
        content = b"".join(part for (part,) in result.rows)
        if hashlib.sha256(content).hexdigest() != wheel.sha256:
            raise errors.Refused(f"the stored wheel for {wheel} is incomplete: {self.remedy}")
        return content
