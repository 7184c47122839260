"""A per-controller cache of the model table, for workers that poll for changes every second."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Mapping
from typing import NamedTuple

from controller import changes
from controller.domain.models import store
from controller.domain.models.model import Model
from dbaccessor.client.aio.database import Database
from dbaccessor.client.aio.shared_query import SharedQuery
from dbaccessor.support import decoding

# The change counter may be stale, because it is read from a node that may no longer be the leader. Reread the rows at
# this interval even if the counter has not changed.
_LIST_SECONDS = 300.0

_Row = tuple[str, str, str, str, str, int]


class Entry(NamedTuple):
    """A model, with a counter that increases before its machines change and after an agent's login is revoked."""

    model: Model
    machine_changes: int


# The entries by the model's uuid. As long as a model's row does not change, its entry is the same object.
type Watched = Mapping[str, Entry]


class ModelList:
    """Reads the table again when its counter has changed. `database` returns the controller database."""

    def __init__(self, database: Callable[[], Database]) -> None:
        self._database = database
        self._query = SharedQuery(self._poll)
        self._entries: dict[_Row, Entry] = {}
        self._watched: Watched = {}
        self._count = -1
        self._due = 0.0

    async def current(self) -> Watched:
        """Return the cached models, refreshing them if the counter has changed. Raises DbAccessorError."""
        return await self._query.answer()

    async def _poll(self) -> Watched:
        database = self._database()
        now = asyncio.get_running_loop().time()
        # Read the counter before the rows, so that the next call notices a change between the two reads.
        count = await changes.count(functools.partial(database.read, consistency="leader"), store.SUBJECT)
        if count != self._count or now >= self._due:
            ((text,),) = (await database.read(store.WATCHED)).rows
            rows = decoding.from_json(str(text), list[_Row])
            self._entries = {row: self._entries.get(row) or Entry(Model(*row[:5]), row[5]) for row in rows}
            self._watched = {row[0]: entry for row, entry in self._entries.items()}
            self._count, self._due = count, now + _LIST_SECONDS
        return self._watched
