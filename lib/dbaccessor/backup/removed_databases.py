"""Finds out which databases a restore removes from the cluster, and says so in words."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from dbaccessor import errors
from dbaccessor.backup import archive, log_content
from dbaccessor.backup.archive import Manifest
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.sql import internal_tables
from dbaccessor.support.sanitize import plain


@dataclass(frozen=True)
class Removal:
    """The cluster's databases that a backup lacks, None if the cluster's are not known. `warning` may be None too."""

    names: tuple[str, ...] | None
    warning: str | None

    def with_effects(self, effects: Collection[str]) -> Removal:
        """Return this removal with further sentences in its warning."""
        return Removal(self.names, _joined(self.warning, *effects) or None)


def compare(manifest: Manifest, present: Collection[str] | None, *, may_be_stale: bool = False) -> Removal:
    """Return what restoring this backup removes from a cluster with the databases `present`, None if unknown.

    `may_be_stale` says that other members may have created databases which `present` lacks.
    """
    saved = [entry.name for entry in manifest.databases]
    kept = f"all databases are removed except {_listing(saved)}"
    if present is None:
        return Removal(None, _joined(f"the cluster's databases cannot be listed here: {kept}", left_out(manifest)))
    names = tuple(sorted(set(present) - set(saved)))
    if names:
        warning: str | None = f"these databases are removed because the file does not contain them: {_listing(names)}"
    else:
        warning = left_out(manifest)
    if may_be_stale:
        warning = _joined(warning, f"other members may have databases that are unknown to this one: {kept}")
    return Removal(names, warning)


def left_out(manifest: Manifest) -> str | None:
    """Return a sentence with the databases that a backup of chosen databases lacks, or None."""
    if not manifest.left_out:
        return None
    return f"these databases are excluded from the backup and are not kept by a restore: {_listing(manifest.left_out)}"


def listed_in(data_dir: Path) -> tuple[str, ...] | None:
    """Return the databases that a node's files list, or None if they cannot tell. The files are only read."""
    with (
        contextlib.suppress(OSError, ValueError, sqlite3.Error, errors.DbAccessorError),
        archive.scratch_folder() as folder,
    ):
        if (file := log_content.write_newest(data_dir, Path(folder), CONTROLLER).get(CONTROLLER)) is not None:
            with contextlib.closing(archive.open_database(file)) as controller:
                rows = controller.execute("SELECT namespace FROM namespace_list").fetchall()
            return (CONTROLLER, *(str(name) for (name,) in rows))
    return None


def _joined(*sentences: str | None) -> str:
    return "; ".join(sentence for sentence in sentences if sentence)


def unlisted_in(data_dir: Path, listed: Collection[str]) -> tuple[str, ...]:
    """Return the other databases with tables in a node's files, such as those of `hactl sql --unlisted`.

    A deleted database stays in the files, but without tables. Files that cannot be read give no names.
    """
    with (
        contextlib.suppress(OSError, ValueError, sqlite3.Error, errors.DbAccessorError),
        archive.scratch_folder() as folder,
    ):
        files = log_content.write_newest(data_dir, Path(folder), without=listed)
        return tuple(name for name, file in files.items() if _has_tables(file))
    return ()


def _has_tables(file: Path) -> bool:
    with contextlib.closing(archive.open_database(file)) as database:
        tables = database.execute("SELECT sql FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*'")
        return not all(internal_tables.is_own(sql) for (sql,) in tables)


def _listing(names: Collection[str]) -> str:
    return plain(", ".join(names), None)
