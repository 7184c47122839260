"""The backup file format: a tar archive with one SQLite file per database, then the manifest, then its checksum.

The manifest contains a checksum for each database. It comes last because the databases are streamed, so their checksums
are only known at the end. A truncated archive therefore has no manifest.
"""

from __future__ import annotations

import errno
import gzip
import hashlib
import lzma
import os
import shutil
import sqlite3
import tarfile
import tempfile
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import IO, Any

import msgspec

from dbaccessor.backup import file_kinds
from dbaccessor.epoch import Epoch
from dbaccessor.sql import page_check, statements
from dbaccessor.support import decoding, tar_reader

SCHEMA = 1
PAGE_BYTES = 4096  # The only page size that libdqlite supports.
PAUSED_COPY = "paused-copy"  # The key in the controller_config table that marks data restored as a new cluster.
_HAS_ENGINE = (Path(__file__).parents[1] / "dqlite" / "libdqlite.so.0").exists()
_MANIFEST = "manifest.json"
_CHECKSUM = "manifest.json.sha256"
_FOLDER = "databases/"
_SUFFIX = ".sqlite"
_SCRATCH = Path("/var/tmp")
_MAX_MANIFEST_BYTES = 16 << 20
_CHUNK_BYTES = 1 << 20


class BadArchive(ValueError):
    """The file is not a backup, or is damaged. The message is one sentence that describes the problem."""


class Entry(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """One database in the archive. `patches` is the number of its last schema patch, None if it has none."""

    name: str
    size: int
    sha256: str
    patches: int | None = None


class Manifest(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """Describes the archive. `index` is the raft index of the last log entry that the backup contains, 0 if unknown."""

    schema: int = SCHEMA
    made: str
    version: str
    dqlite_version: str
    controller_id: str
    cluster_uuid: str
    epoch: Epoch
    index: int = 0
    port: int = 0  # The port that the members listen on, or 0 if unknown.
    databases: tuple[Entry, ...] = ()
    # The databases that were excluded. A full backup omits this key, so that all releases compute the same digest.
    left_out: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


def header(name: str, size: int) -> bytes:
    return _header(f"{_FOLDER}{name}{_SUFFIX}", size)


def padding(size: int) -> bytes:
    return bytes(-size % tarfile.BLOCKSIZE)


def ending(manifest: Manifest) -> bytes:
    """Return the end of the archive: the manifest, its checksum and tar's end-of-archive blocks."""
    text = msgspec.json.format(msgspec.json.encode(manifest), indent=1) + b"\n"
    digest = f"{hashlib.sha256(text).hexdigest()}  {_MANIFEST}\n".encode()
    files = b"".join(
        _header(name, len(data)) + data + padding(len(data)) for name, data in ((_MANIFEST, text), (_CHECKSUM, digest))
    )
    return files + bytes(2 * tarfile.BLOCKSIZE)


def _header(name: str, size: int) -> bytes:
    info = tarfile.TarInfo(name)
    info.size = size
    info.mode = 0o600
    return info.tobuf(tarfile.GNU_FORMAT)


def unpack(
    path: Path, folder: Path | None, only: str | None = None, *, skims: bool = False
) -> tuple[Manifest, dict[str, Path]]:
    """Verify the archive and extract its databases into `folder`. Return the manifest and the databases' paths.

    If `folder` is None, nothing is extracted. With `only`, just that database is extracted. With `skims`, only the
    manifest and the extracted databases are verified, because computing checksums takes most of the time. The archive
    may be compressed. Raises BadArchive or OSError.
    """
    checksums: dict[str, str] = {}
    files: dict[str, Path] = {}
    metadata: dict[str, bytes] = {}
    try:
        with path.open("rb") as file, tar_reader.opened(file) as tar:
            for member in tar:
                content = tar.extractfile(member) if member.isreg() else None
                name = member.name.removeprefix(_FOLDER).removesuffix(_SUFFIX)
                if content is None or member.name in metadata or name in files:
                    raise BadArchive(f"{path} contains {member.name!r}, which does not belong in a backup")
                if member.name in (_MANIFEST, _CHECKSUM):
                    metadata[member.name] = content.read(_MAX_MANIFEST_BYTES)
                elif member.name == f"{_FOLDER}{name}{_SUFFIX}" and statements.is_database_name(name):
                    files[name] = (folder or Path()) / f"{name}{_SUFFIX}"
                    should_extract = folder is not None and only in (None, name)
                    if should_extract and member.size > shutil.disk_usage(files[name].parent).free:
                        raise OSError(
                            errno.ENOSPC,
                            f"{files[name].parent} does not have enough free space for {member.size} bytes",
                        )
                    if should_extract or not skims:
                        checksums[name] = _copy(content, files[name] if should_extract else Path(os.devnull))
                else:
                    raise BadArchive(f"{path} contains {member.name!r}, which does not belong in a backup")
    except (tarfile.TarError, EOFError, UnicodeError, zlib.error, gzip.BadGzipFile, lzma.LZMAError) as error:
        fallback_reason = f"is not a backup, or is truncated: {str(error).splitlines()[0]}"
        raise BadArchive(f"{path} {file_kinds.why_no_backup(path) or fallback_reason}") from error
    manifest = _parse_manifest(path, metadata)
    for entry in manifest.databases:
        if entry.name not in files:
            raise BadArchive(f"{path}: the database {entry.name} is missing")
        if entry.name in checksums and checksums[entry.name] != entry.sha256:
            raise BadArchive(f"{path} is damaged: the database {entry.name} has changed since the backup")
    if len(files) != len(manifest.databases):
        raise BadArchive(f"{path} contains databases that are not listed in its manifest")
    return manifest, files


def _copy(content: IO[bytes], target: Path) -> str:
    """Copy `content` to `target` and return its SHA-256, in one pass: seeking back in a compressed file is slow."""
    digest = hashlib.sha256()
    with target.open("wb") as file, ThreadPoolExecutor(1) as thread:
        chunk = content.read(_CHUNK_BYTES)
        while chunk:
            hashing = thread.submit(digest.update, chunk)
            file.write(chunk)
            chunk = content.read(_CHUNK_BYTES)
            hashing.result()
    return digest.hexdigest()


def scratch_folder(within: Path | None = None) -> tempfile.TemporaryDirectory[str]:
    """Create a temporary directory for database copies, by default in $TMPDIR or /var/tmp (/tmp may be in memory)."""
    default = _SCRATCH if "TMPDIR" not in os.environ and os.access(_SCRATCH, os.W_OK) else None
    return tempfile.TemporaryDirectory(prefix=".check-", dir=within or default)


def _parse_manifest(path: Path, metadata: dict[str, bytes]) -> Manifest:
    if _MANIFEST not in metadata or _CHECKSUM not in metadata:
        raise BadArchive(f"{path} is incomplete: the manifest at the end of the file is missing")
    text = metadata[_MANIFEST]
    if metadata[_CHECKSUM].decode("ascii", "replace").split()[:1] != [hashlib.sha256(text).hexdigest()]:
        raise BadArchive(f"{path} is damaged: its manifest has changed since the backup")
    try:
        document = decoding.from_json(text, dict[str, Any])
        if document.get("schema", 0) > SCHEMA:
            raise BadArchive(
                f"{path} has schema {document['schema']}, but this version supports schema {SCHEMA}: use a newer"
                " version"
            )
        return decoding.convert(document, Manifest)
    except (msgspec.DecodeError, TypeError) as error:
        raise BadArchive(f"{path}: its manifest cannot be read: {error}") from error


def check_database(name: str, path: Path) -> None:
    """Raise BadArchive if a node could not load this unpacked database. Needs write access, but changes nothing."""
    if path.stat().st_size == 0:
        return
    try:
        with closing(connect(path)) as database:
            damage = page_check.damage(lambda sql: (database.execute(sql).fetchone() or (None,))[0])
            (page_bytes,) = database.execute("PRAGMA page_size").fetchone()
    except (sqlite3.Error, UnicodeError) as error:
        raise BadArchive(f"the database {name} cannot be opened: {explained(error)}") from error
    if damage is not None:
        raise BadArchive(f"the database {name} is damaged: {damage}")
    if page_bytes != PAGE_BYTES:
        raise BadArchive(f"the database {name} has a page size of {page_bytes} bytes, but a node requires {PAGE_BYTES}")


def explained(error: Exception) -> str:
    """Return the error message, with a hint if the "malformed" schema may just need a newer SQLite."""
    if isinstance(error, sqlite3.Error) and str(error).startswith("malformed database schema"):
        return (
            f"{error}; if the schema uses newer SQL syntax, use a Python whose SQLite is newer than"
            f" {sqlite3.sqlite_version}"
        )
    return str(error)


def open_database(path: Path) -> sqlite3.Connection:
    """Open one database of an archive, read-only.

    The file is in WAL mode, but an archive has no write-ahead log. With `immutable`, SQLite does not look for one.
    """
    return connect(path, "mode=ro&immutable=1")


def connect(path: Path, options: str = "") -> sqlite3.Connection:
    """Open a node's database with Python's SQLite, skipping unparsable tables and views if the engine is installed.

    The engine bundles its own SQLite, which accepts newer syntax, such as `group_concat(a ORDER BY b)`.
    """
    # as_uri() quotes '#' and '?'. Otherwise SQLite would truncate the file name there and open the wrong file.
    database = sqlite3.connect(f"{path.resolve().as_uri()}?{options}", uri=True, isolation_level=None)
    if _HAS_ENGINE:
        try:
            database.execute("SELECT 1 FROM sqlite_schema WHERE 0")
        # Any other error recurs in the caller's first statement.
        except (sqlite3.DatabaseError, UnicodeError) as error:
            if str(error).startswith("malformed database schema"):
                database.execute("PRAGMA writable_schema = ON")
    return database
