"""Determines which databases a restore removes from the cluster, and builds the warning about them."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from dbaccessor import errors
from dbaccessor.backup import archive, live_data, log_content
from dbaccessor.backup.archive import Manifest
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.support.sanitize import plain


@dataclass(frozen=True)
class Removal:
    """The databases that a restore removes (None if the cluster's databases are unknown), and the warning, if any."""

    names: tuple[str, ...] | None
    warning: str | None

    def with_effects(self, effects: Collection[str]) -> Removal:
        """Return a copy with `effects` appended to the warning."""
        return Removal(self.names, _join(self.warning, *effects) or None)


def compare(manifest: Manifest, present: Collection[str] | None, *, may_be_stale: bool = False) -> Removal:
    """Return what restoring this backup removes from a cluster that has the databases `present` (None if unknown).

    `may_be_stale` says that other members may have created databases which `present` lacks.
    """
    saved = [entry.name for entry in manifest.databases]
    summary = f"all databases are removed except {_listing(saved)}"
    if present is None:
        return Removal(None, _join(f"the cluster's databases cannot be listed here: {summary}", left_out(manifest)))
    names = tuple(sorted(set(present) - set(saved)))
    if names:
        warning: str | None = f"these databases are removed because the file does not contain them: {_listing(names)}"
    else:
        warning = left_out(manifest)
    if may_be_stale:
        warning = _join(warning, f"other members may have databases that are unknown to this one: {summary}")
    return Removal(names, warning)


def require_confirmation(manifest: Manifest, removal: Removal, *, has_other_losses: bool = False) -> None:
    """Raise Refused if the restore would lose a database: one of the cluster's, or one that the backup has left out.

    Call this unless the user has passed --partial. A program would otherwise recreate the database as an empty one.
    """
    if removal.names or manifest.left_out or has_other_losses:
        raise errors.Refused(
            f"nothing was changed, because the file lacks some databases ({removal.warning}). Check that it is the"
            " right file, then add --partial to accept this"
        )


def left_out(manifest: Manifest) -> str | None:
    """Return a sentence that lists the databases excluded from a partial backup, or None for a full backup."""
    if not manifest.left_out:
        return None
    return f"these databases are excluded from the backup and are not kept by a restore: {_listing(manifest.left_out)}"


def listed_in(data_dir: Path) -> tuple[str, ...] | None:
    """Return the databases listed in a node's files, or None if the list cannot be read. The files are not modified."""
    names = _read_column(data_dir, "SELECT namespace FROM namespace_list")
    return None if names is None else (CONTROLLER, *names)


def has_api_users(data_dir: Path) -> bool:
    """Return whether a node's files have controllerd's table of users."""
    return bool(_read_column(data_dir, "SELECT name FROM sqlite_schema WHERE name = 'api_user'"))


def _read_column(data_dir: Path, sql: str) -> list[str] | None:
    """Query the controller database in a node's files. Return None if it cannot be read."""
    with (
        contextlib.suppress(OSError, ValueError, sqlite3.Error, errors.DbAccessorError),
        archive.scratch_folder() as folder,
    ):
        if (file := log_content.write_newest(data_dir, Path(folder), CONTROLLER).get(CONTROLLER)) is not None:
            with contextlib.closing(archive.open_database(file)) as controller:
                return [str(value) for (value,) in controller.execute(sql)]
    return None


def _join(*sentences: str | None) -> str:
    return "; ".join(sentence for sentence in sentences if sentence)


def unlisted_in(data_dir: Path, listed: Collection[str]) -> tuple[str, ...]:
    """Return the databases in a node's files that have tables but are not listed, as with `hactl sql --unlisted`.

    A deleted database remains in the files, but has no tables. If the files cannot be read, the result is empty.
    """
    with (
        contextlib.suppress(OSError, ValueError, sqlite3.Error, errors.DbAccessorError),
        archive.scratch_folder() as folder,
    ):
        files = log_content.write_newest(data_dir, Path(folder), without=listed)
        return tuple(name for name, file in files.items() if live_data.is_created_by_a_client(file))
    return ()


def _listing(names: Collection[str]) -> str:
    return plain(", ".join(names), None)
