"""Changes a stopped node's identity and data in journalled steps: bootstrap, reconfigure, recover and restore.

A change is final when identity.json has the new epoch. If the process is killed before that, the next start undoes the
change. If it is killed later, the next start completes the change. `finish` does both. A reconfiguration changes the
data in place. All other changes build the new data in `dqlite.new`, and then put the whole old directory aside.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import msgspec

from dbaccessor import conf
from dbaccessor.dqlite import node, node_dir
from dbaccessor.dqlite.raft import new_log
from dbaccessor.state.identity import Identity, Journal, Known, controller_of, merge_known, new_epoch
from dbaccessor.state.reading import IDENTITY, NewerFile
from dbaccessor.state.store import ASIDE, Store

# The operations that replace the data directory, each with the reason to record when the old data is put aside.
_REPLACING = {
    "bootstrap": "replaced by a new cluster",
    "recover": "replaced by a recovery",
    "restore": "replaced by a restore",
}


def bootstrap(store: Store, *, cluster_uuid: str, controller_id: str) -> Identity:
    """Create a cluster with one member. Raises OSError; the change is then undone, unless it was already final."""
    identity = Identity(
        cluster_uuid=cluster_uuid,
        controller_id=controller_id,
        dqlite_id=node.new_id(),
        epoch=new_epoch(1),
        state="member",
    )

    def build(staging: Path) -> tuple[Known, ...]:
        new_log.write(staging, identity.dqlite_id, identity.name)
        return ()

    return replace_data(store, "bootstrap", identity, build)


def highest_epoch(state_dir: Path) -> int:
    """Return the highest epoch number that this state directory mentions, 0 if there is none.

    A new epoch needs a higher number. If two clusters had epochs with the same number, neither would yield to the
    other. So the numbers in controller.conf and in data that was put aside count too.
    """
    configuration = conf.written_conf(state_dir)
    numbers = [0] if configuration is None else [configuration.db_epoch]
    for file in (state_dir / IDENTITY, *(state_dir / ASIDE).glob(f"*/{IDENTITY}")):
        with contextlib.suppress(NewerFile, OSError):
            identity = Store(file.parent).identity()
            numbers += (
                [] if identity is None else [e.number for e in (identity.epoch, identity.superseded) if e is not None]
            )
    return max(numbers)


def become_single_member(store: Store, identity: Identity, dropping: tuple[str, ...], new_id: bool = False) -> None:
    """Make this (stopped) node the only member, in a new epoch. Blocking. Afterwards the store has the new identity.

    Raises DbAccessorError or OSError. If the store still has the old epoch after that, nothing has changed. If it has
    the new epoch, a new process must call `finish`: libdqlite keeps the directory locked after a failed recovery.
    """
    last = node.last_entry(store.data_dir, identity.dqlite_id, identity.name)
    number = max(identity.epoch.number, highest_epoch(store.state_dir)) + 1
    epoch = new_epoch(number, "" if new_id else identity.epoch.cluster_id)
    journal = Journal(operation="reconfigure", dqlite_id=identity.dqlite_id, epoch=epoch, dropping=dropping)
    try:
        store.save_journal(journal)
        # Record the directory's current fingerprint, so that a copied directory counts as the original from now on.
        new_identity = msgspec.structs.replace(identity, epoch=epoch, state="member", fingerprint=store.fingerprint())
        store.save_identity(msgspec.structs.replace(new_identity, log_ended_at=last.index, backup="", claimed_by=""))
    except OSError:
        if store.identity() == identity:
            finish(store)
        raise
    finish(store)


def replace_data(
    store: Store, operation: str, identity: Identity, build: Callable[[Path], tuple[Known, ...]]
) -> Identity:
    """Give this controller a new identity and new data, which `build` writes into the directory passed to it. Blocking.

    `identity` has a new id and a new epoch. `build` returns the members that are left behind (`_leave_behind`). The old
    data is put aside. Raises DbAccessorError, OSError, or any error of `build`.
    """
    store.require_replaceable_data()
    before = store.identity()
    epoch = identity.epoch
    journal = Journal(operation=operation, dqlite_id=identity.dqlite_id, epoch=epoch, replaced=before)
    try:
        store.save_journal(journal)
        staging = store.make_staging()
        store.save_journal(msgspec.structs.replace(journal, left=build(staging)))
        store.mark(identity.dqlite_id, staging)
        node_dir.sync_tree(staging)
        identity = msgspec.structs.replace(identity, fingerprint=node_dir.fingerprint(staging))
        store.save_identity(identity)
    finally:
        finish(store)
    return identity


def finish(store: Store) -> str | None:
    """Complete or undo an interrupted change. Return a description of what was done, or None if there was none."""
    journal = store.journal()
    if journal is None:
        return None
    operation = journal.operation
    identity = store.identity()
    if operation not in ("reconfigure", *_REPLACING):
        raise RuntimeError(f"journal.json contains the unknown operation {operation!r}: refresh this unit or program")
    is_final = identity is not None and identity.epoch == journal.epoch
    if identity is None or not is_final:
        if operation == "bootstrap" and identity is None:
            store.delete_unfinished_data()  # The first release did not use staging, and may have left partial data.
    elif operation in _REPLACING:
        store.swap_in_staging(_REPLACING[operation], journal.replaced)
        _leave_behind(store, identity, journal.left, [k for k in store.recorded_members().known if k.dropped])
        store.clear_db_state()
    elif store.has_files():
        store.mark(identity.dqlite_id)
        node.recover(store.data_dir, identity.dqlite_id, identity.name)
        dropped = [Known(controller_of(name), name) for name in journal.dropping]
        _leave_behind(store, identity, dropped, store.recorded_members().known)
    store.delete_staging()
    store.clear_journal()
    return f"an interrupted {operation} to epoch {journal.epoch} was {'completed' if is_final else 'undone'}"


def _leave_behind(store: Store, identity: Identity, left_behind: Sequence[Known], existing: Iterable[Known]) -> None:
    """Record this node as the only member, and the members in `left_behind` as dropped.

    This node keeps contacting dropped members until they know the new epoch. The records in `existing` are kept.
    """
    members = store.recorded_members()
    addresses = {**members.addresses, **{k.controller_id: k.address for k in left_behind if k.address}}
    dropped = [
        Known(k.controller_id, k.name, addresses.get(k.controller_id, ""), k.role, dropped=True) for k in left_behind
    ]
    local = Known(identity.controller_id, identity.name, addresses.get(identity.controller_id, ""), "voter")
    records = merge_known(existing, [*dropped, local])
    store.save_members(msgspec.structs.replace(members, role="voter", closed=0, known=records, addresses=addresses))
