"""Moves and copies a node's data directory, and detects whether it has data and whether it is a copy."""

from __future__ import annotations

import fcntl
import hashlib
import itertools
import os
import re
import shutil
import sys
import time
from collections.abc import Mapping
from pathlib import Path

from dbaccessor.dqlite.raft import file_format
from dbaccessor.support import files

_WORD32 = 2**32 - 1
_WORD64 = 2**64 - 1

# The ioctl that reads an inode's generation: _IOR('v', 1, long). On some architectures (POWER) its number differs, so
# the call fails there and `_read_generation` returns None.
_FS_IOC_GETVERSION = 0x80087601

# The prefix of a `fingerprint` that contains an inode's generation. All others begin with a hexadecimal digit.
_GENERATION = "g"


def has_data(directory: Path) -> bool:
    """Return whether a node has ever written here. Only raft's files count, not the lock file or `identity`."""
    return any(map(file_format.is_raft_file, file_format.names(directory)))


def fingerprint(directory: Path) -> str:
    """Return a string that identifies this directory. A copy of the directory gets a different one.

    Compare two fingerprints with `same_directory`. Raises OSError if the directory does not exist.

    A fingerprint consists of the file system's id and the inode number. XFS, f2fs and others report the device number
    as their id, and that may change at each boot. On those, the inode's generation (a random number on the disk)
    replaces the id, or 0 if there is no generation.
    """
    inode = directory.stat().st_ino
    file_system = os.statvfs(directory).f_fsid & _WORD64
    if _is_file_system_id(file_system):
        return f"{file_system:x}-{inode:x}"
    generation = _read_generation(directory)
    return f"0-{inode:x}" if generation is None else f"{_GENERATION}{generation:x}-{inode:x}"


def same_directory(before: str, current: str) -> bool:
    """Return whether a stored and a current fingerprint belong to the same directory, as far as can be told.

    The inode numbers must be equal, and so must the file system's id if one was stored. Inode generations are compared
    only if both fingerprints have one. A device number, which earlier versions stored, is ignored: it can change.
    """
    if before == current:
        return True
    stored_id, _, stored_inode = before.rpartition("-")
    current_id, _, current_inode = current.rpartition("-")
    if stored_inode != current_inode:
        return False
    if stored_id.startswith(_GENERATION):
        return not current_id.startswith(_GENERATION)
    try:
        return not _is_file_system_id(int(stored_id, 16))
    except ValueError:
        return False


def _is_file_system_id(number: int) -> bool:
    """Return whether this `f_fsid` is a real file system id, and not 0 or a device number.

    A device number fills only the lower 32 bits, or the upper 32 on big-endian machines. A real id is a hash, and may
    by chance look like a device number. That is harmless: `fingerprint` then uses the inode's generation instead.
    """
    return bool(number >> 32 and number & _WORD32)


def _read_generation(directory: Path) -> int | None:
    buffer = bytearray(8)  # The ioctl declares a long, but the kernel writes an int.
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.ioctl(descriptor, _FS_IOC_GETVERSION, buffer)
    except OSError:
        return None  # `fingerprint` then uses 0 as the generation, and `same_directory` compares only the inodes.
    finally:
        os.close(descriptor)
    return int.from_bytes(buffer[:4], sys.byteorder)


def is_mount_point(directory: Path) -> bool:
    """Unlike `Path.is_mount`, this recognizes a bind mount, and doesn't mistake a Btrfs subvolume for a mount."""
    return directory.is_dir() and _read_mount_id(directory) != _read_mount_id(directory.parent)


def _read_mount_id(directory: Path) -> list[str]:
    descriptor = os.open(directory, os.O_PATH | os.O_CLOEXEC)
    try:
        return re.findall(r"mnt_id:\s*(\d+)", Path(f"/proc/self/fdinfo/{descriptor}").read_text())
    finally:
        os.close(descriptor)


def put_aside(directory: Path, into: Path, reason: str) -> Path:
    """Durably move `directory` into the directory `into`, on the same file system. Return its new path."""
    into.mkdir(mode=0o700, parents=True, exist_ok=True)
    slug = re.sub(r"[^a-z0-9]+", "-", reason.lower()).strip("-")[:60].rstrip("-") or "unnamed"
    name = f"{directory.name}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}-{slug}"
    names = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(1)))
    target = next(into / name for name in names if not os.path.lexists(into / name))
    directory.rename(target)
    for parent in {into, directory.parent}:
        files.sync(parent)
    return target


def sums(directory: Path) -> dict[str, str]:
    """Return the SHA-256 digest of each raft file in `directory`, by file name."""
    digests = {}
    for name in filter(file_format.is_raft_file, file_format.names(directory)):
        with (directory / name).open("rb") as file:
            digests[name] = hashlib.file_digest(file, "sha256").hexdigest()
    return digests


def render_sums(found: Mapping[str, str]) -> bytes:
    """Return the checksums in the format of `sha256sum --check`."""
    return "".join(f"{digest}  {name}\n" for name, digest in sorted(found.items())).encode()


def parse_sums(text: bytes) -> dict[str, str]:
    lines = (line.partition("  ") for line in text.decode("ascii", "replace").splitlines())
    return {name: digest for digest, _, name in lines if name}


def copy_data(source: Path, target: Path) -> None:
    """Copy the raft files of a stopped node to `target`, durably. Raises OSError."""
    for name in filter(file_format.is_raft_file, file_format.names(source)):
        shutil.copyfile(source / name, target / name)
    sync_tree(target)


def sync_tree(directory: Path) -> None:
    """Make the files directly in `directory` durable."""
    for path in (*filter(Path.is_file, directory.iterdir()), directory):
        files.sync(path)
