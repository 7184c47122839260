"""Stores what a controller knows about itself and the other members (docs/reference/files.md).

If the data directory of an identity is gone, its Dqlite id must never be used again: the other members assume that the
node with this id still has every log entry that it acknowledged.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Mapping
from pathlib import Path

import msgspec

from dbaccessor import conf, errors
from dbaccessor.dqlite import node_dir
from dbaccessor.dqlite.raft import disk_log, membership, salvage
from dbaccessor.state.identity import DbState, Identity, Journal, Known, Members, controller_of, merge_known
from dbaccessor.state.reading import DATA as DATA
from dbaccessor.state.reading import DB_STATE, IDENTITY, JOURNAL, MARKER, MEMBERS, StateReader
from dbaccessor.support import files

STAGING = "dqlite.new"
UNPACKED = "dqlite.unpacked"
ASIDE = "aside"
SUMS = "SHA256SUMS"
LOST_WRITES = "lost-writes"


class Store(StateReader):
    """The files of one state directory. Every method is synchronous, and its changes are durable when it returns."""

    def __init__(self, state_dir: Path) -> None:
        super().__init__(state_dir)
        self.staging_dir = state_dir / STAGING
        self.unpacked_dir = state_dir / UNPACKED
        # If the directory is deleted or moved under a running node, it must not be recreated with only some of its
        # files.
        self._may_create = not os.path.exists(state_dir)  # noqa: PTH110  # Unlike Path.exists, it never raises.

    def members(self) -> Members:
        """Return what this node knows about the members, including those that only its raft log lists."""
        return self.add_logged(self.recorded_members(), self.logged_roles())

    def logged_roles(self) -> dict[str, str]:
        """Return the role of each member in the raft log, by raft name. An unreadable log lists no members."""
        try:
            return membership.roles(self.data_dir)
        except OSError:
            return {}  # No node starts on such a log, and the attempt reports why.

    def add_logged(self, members: Members, logged_roles: Mapping[str, str]) -> Members:
        """Add the members in the raft log to `members`, because members.json follows the log up to two seconds late.

        The log can also be the older of the two, as a spare receives no entries. It therefore never removes a member or
        brings back one that has left, and it is ignored if it ends before this node joined.
        """
        recorded_names = {known.name for known in members.known if known.role or known.dropped}
        new_names = logged_roles.keys() - recorded_names
        if not new_names or (identity := self.identity()) is None or identity.name not in logged_roles:
            return members
        listed = conf.written_conf(self.state_dir)
        gone_ids = () if listed is None else (*listed.departed, *listed.leaving, *listed.removed)
        additions = (
            Known(controller_id, name, members.addresses.get(controller_id, ""), logged_roles[name])
            for name in new_names
            if (controller_id := controller_of(name)) not in gone_ids
        )
        return msgspec.structs.replace(members, known=merge_known(members.known, additions))

    def save_identity(self, identity: Identity) -> None:
        self._save(IDENTITY, identity)

    def save_members(self, members: Members) -> None:
        self._save(MEMBERS, members)

    def save_journal(self, journal: Journal) -> None:
        self._save(JOURNAL, journal)

    def clear_journal(self) -> None:
        self._remove(JOURNAL)

    def save_db_state(self, state: DbState) -> None:
        self._save(DB_STATE, state)

    def clear_db_state(self) -> None:
        self._remove(DB_STATE)

    def forget_identity(self, cluster_uuid: str) -> None:
        """Remove the identity and the report to the charm, so that this node starts from scratch.

        The identity's cluster (or `cluster_uuid`, if there is no identity) is first added to `Members.held`. The
        recorded role is cleared too, because the next identity begins without a vote and without a log.
        """
        identity = self.identity()
        members = self.recorded_members()
        cluster = identity.cluster_uuid if identity is not None else cluster_uuid
        held = tuple(dict.fromkeys((*members.held, cluster)))
        reset_members = msgspec.structs.replace(
            members, role="", closed=0, held=held, foreign=(), unheard=(), restarts=None
        )
        if reset_members != members:
            self.save_members(reset_members)
        self._remove(DB_STATE)
        self._remove(IDENTITY)

    # The data directory

    def make_data_dir(self, dqlite_id: int) -> str:
        """Create an empty data directory, marked with `dqlite_id`. Return the directory's fingerprint."""
        self.data_dir.mkdir(mode=0o700, parents=self._may_create, exist_ok=True)
        self.mark(dqlite_id)
        return self.fingerprint()

    def mark(self, dqlite_id: int, directory: Path | None = None) -> None:
        """Write the marker that records which Dqlite id a data directory belongs to."""
        files.replace((directory or self.data_dir) / MARKER, f"{dqlite_id}\n".encode())

    def has_files(self) -> bool:
        try:
            return any(self.data_dir.iterdir())
        except FileNotFoundError:
            return False

    def is_blank(self) -> bool:
        """Return whether no node has ever had data here, or begun to join."""
        return self.identity() is None and not self.has_files() and not self.recorded_members().held

    def fingerprint(self) -> str:
        """Return a string that tells the data directory apart from any copy of it, or "" if it does not exist."""
        try:
            return node_dir.fingerprint(self.data_dir)
        except FileNotFoundError:
            return ""

    def is_copied(self, identity: Identity) -> bool:
        """Return whether the data directory is a copy or has no marker. Its data may then lack acknowledged writes."""
        return self.marked_id() is None or not node_dir.same_directory(identity.fingerprint, self.fingerprint())

    def missing_entries(self) -> str | None:
        """Describe the log entries that were lost with a missing segment file, or return None.

        libdqlite does not notice the loss.
        """
        return salvage.missing(disk_log.closed_until(self.data_dir), self.recorded_members().closed)

    def require_replaceable_data(self) -> None:
        """Raise Refused if the data directory is a link or a mount point. New data would end up on the wrong disk."""
        is_link = self.data_dir.is_symlink()
        if is_link or node_dir.is_mount_point(self.data_dir):
            raise errors.Refused(
                f"the data in {self.data_dir} must be replaced, but that is a"
                f" {'symbolic link' if is_link else 'mount point'}: stop the member, replace {DATA} with an ordinary"
                f" directory that has the same files, and move all of {self.state_dir} to the other disk instead"
            )

    def put_aside(self, reason: str) -> Path | None:
        """Move the data directory under aside/, with a copy of the identity inside. Return None if it has no files.

        identity.json stays. If the process is then killed, the next start finds no data and discards the identity.
        """
        if not self.has_files():
            return None
        if (identity := self.identity()) is not None:
            Store(self.data_dir).save_identity(identity)
        # Remove the stale SHA256SUMS that earlier versions left here when they undid a change.
        (self.data_dir / SUMS).unlink(missing_ok=True)
        return node_dir.put_aside(self.data_dir, self.state_dir / ASIDE, reason)

    def mark_lost_writes(self) -> None:
        """Record that the data, which is about to be put aside, has acknowledged writes that the cluster lacks."""
        files.replace(self.data_dir / LOST_WRITES, b"")

    def lost_writes(self) -> str:
        """Return the oldest directory under aside/ that `mark_lost_writes` has marked, or "" if there is none."""
        try:
            return min((str(marker.parent) for marker in (self.state_dir / ASIDE).glob(f"*/{LOST_WRITES}")), default="")
        except OSError:
            return ""  # `disk_health` reports a failing disk.

    def delete_unfinished_data(self) -> None:
        """Delete a data directory from which no node has ever served."""
        self._delete(self.data_dir)

    def make_staging(self) -> Path:
        """Create the empty directory in which the next data directory is built."""
        self._delete(self.unpacked_dir)
        return self._recreate(self.staging_dir)

    def make_unpacked(self) -> Path:
        return self._recreate(self.unpacked_dir)

    def delete_staging(self) -> None:
        self._delete(self.unpacked_dir)
        self._delete(self.staging_dir)

    def swap_in_staging(self, reason: str, replaced: Identity | None) -> None:
        """Put the data directory aside, if it has files, and move the staged one into its place.

        The old data is stored with its identity (`replaced`) and its checksums. If interrupted, call this again.
        """
        if not self.staging_dir.exists():
            return
        if self.has_files():
            if replaced is not None:
                Store(self.data_dir).save_identity(replaced)
            files.replace(self.data_dir / SUMS, node_dir.render_sums(node_dir.sums(self.data_dir)))
            node_dir.put_aside(self.data_dir, self.state_dir / ASIDE, reason)
        self.staging_dir.rename(self.data_dir)
        files.sync(self.state_dir)

    def replace_with_staging(self, identity: Identity) -> Identity:
        """Replace the data directory by the staged one, which becomes the data of `identity`. Return the new identity.

        If the process is killed meanwhile, the next start finds an identity without its data, and rejoins.
        """
        self.mark(identity.dqlite_id, self.staging_dir)
        node_dir.sync_tree(self.staging_dir)
        identity = msgspec.structs.replace(identity, fingerprint=node_dir.fingerprint(self.staging_dir))
        self.save_identity(identity)
        self.data_dir.rename(self.unpacked_dir)
        self.staging_dir.rename(self.data_dir)
        files.sync(self.state_dir)
        self.delete_staging()
        return identity

    def _recreate(self, directory: Path) -> Path:
        self._delete(directory)
        directory.mkdir(mode=0o700, parents=self._may_create)
        return directory

    def _delete(self, directory: Path) -> None:
        if directory.exists():
            shutil.rmtree(directory)
            files.sync(self.state_dir)

    def _save(self, name: str, value: msgspec.Struct) -> None:
        if self._may_create:
            self.state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace(self.state_dir / name, msgspec.json.format(msgspec.json.encode(value), indent=1) + b"\n")

    def _remove(self, name: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            (self.state_dir / name).unlink()
            files.sync(self.state_dir)
