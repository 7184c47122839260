"""The pruner, a single-instance worker that deletes the rows left behind by deleted models.

| row | database | condition |
|---|---|---|
| the leases on a model and its jobs | `leases` | the model has no row, and no controller holds the lease |
| the heartbeat of a process that held leases | `leases` | no lease names the process |
| the fence of a model's undertaker | `controller` | the model has no row |

Other lease rows are kept, because they store the last token, which the next holder must exceed. A deleted model's lease
has no next holder, because model uuids are random and never reused. If a controller died while holding such a lease,
the pruner first takes it over under the usual rules and then releases it.
"""

from __future__ import annotations

import logging
from collections.abc import Collection
from typing import Any, Final

from controller.domain.models.service import Models
from controller.leases import Denied, Key, Manager, Responsibility
from controller.leases import store as lease_store
from controller.leases.lease import JOB, SINGULAR_CONTROLLER
from controller.poller import Poller
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

log = logging.getLogger(__name__)

_EVERY_SECONDS = 60.0
# Each pass deletes at most this many leases and as many fences, so that it never delays lease renewals for long.
_BATCH: Final = 100
# Each pass takes over at most this many leases of dead holders, because each costs two writes: claim and release.
_MAX_TAKEOVERS: Final = 8
_DELETE_HEARTBEATS: Final = "DELETE FROM heartbeat WHERE incarnation NOT IN (SELECT incarnation FROM lease)"


class Pruner(Poller):
    without = "cannot prune the rows of deleted models"

    def __init__(self, responsibility: Responsibility, models: Models, leases: Manager) -> None:
        self.poll_seconds = _EVERY_SECONDS
        self._responsibility = responsibility
        self._models = models
        self._leases = leases
        self._table = responsibility.fenced(models.databases.database(lease_store.DATABASE))
        self._controller = responsibility.fenced(models.databases.database(CONTROLLER))
        self._pruned = {"leases": 0, "fences": 0}

    async def poll(self) -> bool:
        # Read the leases before the models. A model's row is written before its lease, so in this order a new model's
        # lease is never mistaken for that of a deleted model.
        rows = await self._table.read(
            "SELECT model, holder FROM lease WHERE namespace = ? AND model = name", (SINGULAR_CONTROLLER,)
        )
        own_key = self._responsibility.key
        in_use = {own_key.name, *(model.uuid for model in await self._models.all())}
        orphaned = {str(model): str(holder) for model, holder in rows.rows if str(model) not in in_use}
        for model in [model for model, holder in orphaned.items() if holder][:_MAX_TAKEOVERS]:
            await self._release_stale_lease(Key(SINGULAR_CONTROLLER, model, model))
        leases = (
            await self._table.run(lambda tx: _delete_leases(tx, list(orphaned)[:_BATCH], own_key)) if orphaned else 0
        )
        await self._table.run(lambda tx: tx.execute(_DELETE_HEARTBEATS))
        fences = await self._controller.run(lambda tx: _delete_fences(tx, own_key.name))
        self._pruned = {"leases": self._pruned["leases"] + leases, "fences": self._pruned["fences"] + fences}
        if leases or fences:
            log.info("pruned %d leases and %d fences of deleted models", leases, fences)
        return leases + fences > 0

    async def _release_stale_lease(self, key: Key) -> None:
        self._responsibility.check()
        try:
            await self._leases.claim(key, self._leases.timing.duration_seconds)
            await self._leases.revoke(key)
        except Denied as error:  # The holder is alive, and may not know yet that the model is gone. Retry next pass.
            log.debug("%s", error)

    def report(self) -> dict[str, Any]:
        return {"pruned": self._pruned, "problem": self.problem}


async def _delete_leases(tx: Transaction, models: Collection[str], own: Key) -> int:
    """Delete the free leases on these models. `own` is the key of the cluster's own lease, which stays."""
    # Controllers poll for leases whose `changed` exceeds the highest value they have seen, so the table's maximum must
    # never decrease. A deleted row may hold that maximum, so first give the cluster's own lease a higher value.
    await tx.execute(
        "UPDATE lease SET changed = (SELECT max(changed) + 1 FROM lease)"
        " WHERE namespace = ? AND model = ? AND name = ?",
        (own.namespace, own.model, own.name),
    )
    deleted = 0
    for model in models:
        result = await tx.execute(
            "DELETE FROM lease WHERE namespace IN (?, ?) AND model = ? AND holder = ''",
            (SINGULAR_CONTROLLER, JOB, model),
        )
        deleted += result.rows_affected
    return deleted


async def _delete_fences(tx: Transaction, own: str) -> int:
    """Delete the rows of deleted models from the table `fence`. Keep the row of `own`, the cluster's own lease."""
    existing = {own, *(str(row[0]) for row in (await tx.query("SELECT uuid FROM model")).rows)}
    fences = [str(row[0]) for row in (await tx.query("SELECT name FROM fence")).rows]
    orphaned = [fence for fence in fences if (model := _model_of(fence)) and model not in existing][:_BATCH]
    for fence in orphaned:
        await tx.execute("DELETE FROM fence WHERE name = ?", (fence,))
    return len(orphaned)


def _model_of(fence: str) -> str:
    """Return the model whose lease this fence is for, or "" for a fence of another namespace."""
    namespace, _, rest = fence.partition("/")
    model, _, name = rest.partition("/")
    return model if namespace == SINGULAR_CONTROLLER and model == name else ""
