"""Tells whether the cluster is a paused copy, which must not act on the outside world until its operator resumes it.

Restoring or recovering another cluster's data sets the mark. While it is set, no job, installed manifold or provisioner
runs.
"""

from __future__ import annotations

from typing import Final

from dbaccessor.backup.archive import PAUSED_COPY
from dbaccessor.client.aio.database import Transaction

KEY: Final = PAUSED_COPY
REASON: Final = f"this copy is paused: run the resume-copy action, or `hactl controller-config {KEY}=`"


async def is_paused(tx: Transaction) -> bool:
    return bool((await tx.query('SELECT 1 FROM controller_config WHERE "key" = ?', (KEY,))).rows)


def refuse_value(_: str) -> None:
    raise ValueError("only a restore or a recovery sets it, and you can only unset it")
