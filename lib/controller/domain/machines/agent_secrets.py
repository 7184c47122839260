"""Stores the hashes of agents' secrets in the agent_secret table of each model's database.

The machines are in the same database, so one transaction can record a machine's start and add its first secret, or
store a new secret and mark a manual machine as started. An agent without a model belongs to the `controller` model.
"""

from __future__ import annotations

from typing import Final
from weakref import WeakValueDictionary

import msgspec

from controller import changes
from controller.api import scopes
from controller.domain.machines import tables
from controller.domain.models.model import ALIVE
from controller.domain.models.service import Models
from controller.transactor import run_idempotent
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.client.aio.shared_query import SharedQuery

# The name of this table's change counter, which triggers increment on every change.
SUBJECT: Final = "agent-secret"
_ALL: Final = "SELECT tag, secret_hash FROM agent_secret"


async def set_secret(tx: Transaction, tag: str, secret_hash: str) -> None:
    """Replace this agent's secret, within a transaction on the model's database."""
    await tx.execute(
        "INSERT INTO agent_secret (tag, secret_hash) VALUES (?, ?)"
        " ON CONFLICT (tag) DO UPDATE SET secret_hash = excluded.secret_hash",
        (tag, secret_hash),
    )


class AgentSecrets:
    def __init__(self, models: Models) -> None:
        self._models = models
        # A cache for each model: the table's change counter at the last read, and the secret hashes by agent tag.
        self._cache: dict[str, tuple[int, dict[str, str]]] = {}
        # For each model: the tags of the agents that are logging in, and the one query that reads all their hashes. A
        # query is dropped when no login waits for it.
        self._pending_tags: dict[str, set[str]] = {}
        self._queries: WeakValueDictionary[str, SharedQuery[dict[str, str]]] = WeakValueDictionary()

    async def secret_hash(self, model_uuid: str, tag: str) -> str | None:
        """Return the hash of this agent's secret, or None. Concurrent logins share one query."""
        query = self._queries.get(model_uuid)
        if query is None:
            query = self._queries[model_uuid] = SharedQuery(lambda: self._read_pending_hashes(model_uuid))
        self._pending_tags.setdefault(model_uuid, set()).add(tag)
        return (await query.answer()).get(tag)

    async def _read_pending_hashes(self, model_uuid: str) -> dict[str, str]:
        tags = msgspec.json.encode(tuple(self._pending_tags.pop(model_uuid, ()))).decode()
        database = await self._database(model_uuid)
        if database is None:
            return {}
        result = await database.read(f"{_ALL} WHERE tag IN (SELECT value FROM json_each(?))", (tags,))
        return {str(tag): str(secret_hash) for tag, secret_hash in result.rows}

    async def secret_hashes(self, model_uuid: str) -> dict[str, str]:
        """Return the hashes of all agents' secrets in this model, by tag. Read them again only after a change."""
        database = await self._database(model_uuid)
        if database is None:
            self._cache.pop(model_uuid, None)
            return {}
        cached = self._cache.get(model_uuid)

        async def read(tx: Transaction) -> tuple[int, dict[str, str]]:
            count = await changes.count(tx.query, SUBJECT)
            if cached is not None and cached[0] == count:
                return cached
            return count, {str(tag): str(secret_hash) for tag, secret_hash in (await tx.query(_ALL)).rows}

        self._cache[model_uuid] = await database.run(read, read_only=True)
        return self._cache[model_uuid][1]

    async def set_secret_hash(self, model_uuid: str, tag: str, hash: str, address: str, *, instead_of: str) -> bool:
        """Replace the stored hash `instead_of` with `hash`, and return whether `hash` is now stored. Idempotent.

        If a different hash is stored, it is kept, because the agent has received a newer secret since the caller read
        `instead_of`. `address` is the address of the agent's machine.
        """
        model = await self._models.of(model_uuid)
        if model is None or model.life != ALIVE:
            return False

        async def change(tx: Transaction) -> bool:
            stored = await tx.query("SELECT secret_hash FROM agent_secret WHERE tag = ?", (tag,))
            if not stored.rows or stored.rows[0][0] not in (instead_of, hash):
                return False
            await set_secret(tx, tag, hash)
            await tables.agent_logged_in(tx, tag, str(scopes.parse(address) or ""))
            return True

        if changed := await run_idempotent(self._models.database(model), change):
            await self._models.announce_revoked_login(model)
        return changed

    async def _database(self, model_uuid: str) -> Database | None:
        model = await self._models.of(model_uuid)
        return self._models.database(model) if model is not None and model.life == ALIVE else None
