"""Records how much of its log a node knows to be committed, because raft forgets this at every restart.

A leader normally has every committed entry, so raft lets it overwrite the rest of a follower's log. If a majority of
the disks were rolled back, the leader lacks committed entries. The record tells those apart from the uncommitted
entries that any crash can leave behind. An outdated or missing record is safe: it only protects fewer entries.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

from dbaccessor.dqlite.raft import disk_log
from dbaccessor.dqlite.raft.entries import Committed
from dbaccessor.state.identity import Identity
from dbaccessor.state.reading import DATA

FILE_NAME: Final = "commit-index"


def read(state_dir: Path, identity: Identity) -> Committed:
    """Return the committed part of this stopped node's log. It is empty if there is no valid record."""
    recorded = load(state_dir, identity)
    # A leader can commit an entry that has not reached its own disk yet.
    last = disk_log.last_entry_on_disk(state_dir / DATA) if recorded.index else None
    return Committed() if last is None else Committed(min(recorded.index, last.index), recorded.term)


def save(state_dir: Path, identity: Identity, index: int) -> bool:
    """Record the running node's commit index, unless a higher one is recorded. Blocking.

    Returns False after a failure, which is not logged because `disk_health` reports a failing disk.
    """
    if index <= load(state_dir, identity).index:
        return True
    if (term := disk_log.stored_term(state_dir / DATA)) is None:
        return False
    numbers = (identity.dqlite_id, identity.epoch.number, index, term)
    # The record has a fixed length and fits in one sector, so it can be overwritten in place with a single flush.
    try:
        descriptor = os.open(state_dir / FILE_NAME, os.O_WRONLY | os.O_CREAT | os.O_DSYNC | os.O_CLOEXEC, 0o600)
        with os.fdopen(descriptor, "wb") as file:
            file.write(b"%020d %020d %020d %020d\n" % numbers)
    except OSError:
        return False
    return True


def load(state_dir: Path, identity: Identity) -> Committed:
    """Return the record as it was saved. It is empty if it is invalid or belongs to another node."""
    with contextlib.suppress(OSError, ValueError), (state_dir / FILE_NAME).open("rb") as file:
        dqlite_id, epoch_number, index, term = map(int, file.readline().split())
        if (dqlite_id, epoch_number) == (identity.dqlite_id, identity.epoch.number):
            return Committed(index, term)
    return Committed()
