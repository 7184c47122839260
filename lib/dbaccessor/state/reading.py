"""Read-only access to a state directory, which is all that clients need. `store` adds writing."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Any

import msgspec

from dbaccessor.state.identity import PARTS_SCHEMA, SCHEMA, DbState, Identity, Journal, Members
from dbaccessor.support import decoding

log = logging.getLogger(__name__)


IDENTITY = "identity.json"
MEMBERS = "members.json"
JOURNAL = "journal.json"
DB_STATE = "db-state.json"
DATA = "dqlite"
MARKER = "identity"


class NewerFile(RuntimeError):
    """A newer version has written this file. The file stays unchanged; refresh this unit."""


class StateReader:
    """Reads the files of one state directory. A damaged file counts as missing."""

    def __init__(self, state_dir: Path) -> None:
        self.state_dir = state_dir
        self.data_dir = state_dir / DATA
        self._reported: set[str] = set()

    def identity(self) -> Identity | None:
        """Return this node's identity, or None if it is not in a cluster.

        If identity.json is missing, build the identity from db-state.json and the data directory's marker. This
        identity has no fingerprint, so the data counts as a copy.
        """
        identity = self._load(IDENTITY, Identity)
        if identity is not None or (state := self.db_state()) is None or (dqlite_id := self.marked_id()) is None:
            return identity
        return Identity(
            cluster_uuid=state.cluster_uuid,
            controller_id=state.controller_id,
            dqlite_id=dqlite_id,
            epoch=state.epoch,
            state="member",
        )

    def recorded_members(self) -> Members:
        """Return members.json, which may lack the newest members. To find out who they are, use `Store.members`."""
        return self._load(MEMBERS, Members) or Members()

    def journal(self) -> Journal | None:
        return self._load(JOURNAL, Journal)

    def db_state(self) -> DbState | None:
        """Return the last report to the charm. Return None if the file is missing: the worker writes it again."""
        return self._load(DB_STATE, DbState)

    def marked_id(self) -> int | None:
        """Return the Dqlite id that the data directory was created for, None without a valid marker."""
        try:
            content = (self.data_dir / MARKER).read_bytes()
            # Require the final newline: without it, the file may have been truncated in the middle of the number.
            return int(content) if content.endswith(b"\n") else None
        except (FileNotFoundError, NotADirectoryError, ValueError):
            return None

    def _load[T: (Identity, Members, Journal, DbState)](self, name: str, kind: type[T]) -> T | None:
        path = self.state_dir / name
        try:
            raw = path.read_bytes()
        except FileNotFoundError:
            return None
        try:
            document = decoding.from_json(raw, dict[str, Any])
            newest = PARTS_SCHEMA if name == MEMBERS else SCHEMA
            if document.get("schema", SCHEMA) > newest:
                raise NewerFile(
                    f"{path} has schema {document['schema']}, but this version supports schema {newest}: refresh this"
                    " unit or program"
                )
            return decoding.convert(document, kind)
        except (msgspec.DecodeError, TypeError) as error:
            if name not in self._reported:
                log.error("%s is damaged (%s) and is treated as missing", path, error)
                self._reported.add(name)
            return None
