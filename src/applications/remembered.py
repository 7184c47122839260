"""Keeps a copy of the database ownership records in the peer relation. The leader unit writes it.

The cluster's own records are rolled back by a restore, and a new cluster has none. This copy survives both, so it shows
that an application once had a database, even after its relation was removed. It can only make an application wait, and
never grants access.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

import msgspec
import ops

import db_cluster
from controller.unit.database_records import Record

logger = logging.getLogger(__name__)

PEER_KEY = "database-owners"


def read(charm: ops.CharmBase) -> list[Record]:
    peers = charm.model.get_relation(db_cluster.ENDPOINT)
    text = "[]" if peers is None else peers.data[charm.app].get(PEER_KEY, "[]")
    try:
        return msgspec.json.decode(text, type=list[Record])
    except msgspec.DecodeError as error:
        logger.warning(
            "lost track of missing databases, because the peer databag key %s cannot be read: %s", PEER_KEY, error
        )
        return []


def write(charm: ops.CharmBase, records: Sequence[Record]) -> None:
    if (peers := charm.model.get_relation(db_cluster.ENDPOINT)) is not None:
        db_cluster.write(peers.data[charm.app], {PEER_KEY: msgspec.json.encode(records).decode() if records else ""})
