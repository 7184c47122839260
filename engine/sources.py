"""Pins the engine's sources, and verifies an archive against its pin.

A checksum covers the files, not the archive, because Debian and the makers pack the same release differently. Files
that it does not cover are never unpacked.
"""

from __future__ import annotations

import contextlib
import hashlib
import io
import lzma
import tarfile
import zipfile
import zlib
from dataclasses import dataclass

from engine.errors import BuildError

Files = dict[str, bytes]


@dataclass(frozen=True)
class Source:
    """A release of a library. `checksum` covers the files in `folders`, or for SQLite those of its manifest."""

    name: str
    version: str
    debian_path: str
    upstream_url: str
    checksum: str
    folders: tuple[str, ...] = ()

    @property
    def variable(self) -> str:
        """The environment variable that names a local archive of this source."""
        return f"HA_CONTROLLER_{self.name.upper()}_SOURCE"

    @property
    def archive_name(self) -> str:
        """The archive's name in the cache and in an sdist. It is a tar or a zip file."""
        return f"{self.name.lower()}-{self.version}.source"

    def __str__(self) -> str:
        return f"{self.name} {self.version}"


LIBDQLITE = Source(
    name="libdqlite",
    version="1.18.7",
    debian_path="pool/main/d/dqlite/dqlite_1.18.7.orig.tar.gz",
    upstream_url="https://github.com/canonical/dqlite/archive/refs/tags/v1.18.7.tar.gz",
    checksum="54f2618c3c330c8fff920d71ea89314dc9c623f6f8959eeb82b54190f4a1a4e4",
    folders=("include/", "src/"),
)
# The complete source, because the parser of the published amalgamation lacks `DELETE … LIMIT`. The checksum is the end
# of the SQLITE_SOURCE_ID in the release's announcement.
SQLITE = Source(
    name="SQLite",
    version="3.53.4",
    debian_path="pool/main/s/sqlite3/sqlite3_3.53.4.orig.tar.xz",
    upstream_url="https://sqlite.org/2026/sqlite-src-3530400.zip",
    checksum="bf7c7f30031888f4e796e429ab3978879485813aaca6f641c7b33e4e09459bcc",
)
# That of Debian 13, for a machine that reaches only Debian's mirrors after they have dropped the version above. It
# lacks later security fixes, so no published wheel and no packed charm may contain it.
FALLBACK_SQLITE = Source(
    name="SQLite",
    version="3.46.1",
    debian_path="pool/main/s/sqlite3/sqlite3_3.46.1.orig.tar.xz",
    upstream_url="https://sqlite.org/2024/sqlite-src-3460100.zip",
    checksum="c9c2ab54ba1f5f46360f1b4f35d849cd3f080e6fc2b6c60e91b16c63f69a1e33",
)
# libuv and LZ4 are those of Debian 13, which its mirrors keep for years.
LIBUV = Source(
    name="libuv",
    version="1.50.0",
    debian_path="pool/main/libu/libuv1/libuv1_1.50.0.orig.tar.gz",
    upstream_url="https://github.com/libuv/libuv/archive/refs/tags/v1.50.0.tar.gz",
    checksum="48e418990fe1c6b1b616edf9b21950c818db9e5d415b460a63eedc22ce1ae1a7",
    folders=("include/", "src/"),
)
LZ4 = Source(
    name="LZ4",
    version="1.10.0",
    debian_path="pool/main/l/lz4/lz4_1.10.0.orig.tar.gz",
    upstream_url="https://github.com/lz4/lz4/archive/refs/tags/v1.10.0.tar.gz",
    checksum="6d3ced559731cd96775b9e34ecaf2896b3a12c87cafb1513e34031084bb03d4f",
    folders=("lib/",),
)
ALL = (LIBDQLITE, SQLITE, LIBUV, LZ4)

_NOT_HASHED = b"# Remove this line to create a well-formed Fossil manifest.\n"


def verified_files(source: Source, archive: bytes) -> Files:
    """Return the pinned files of `archive`. Raises BuildError if one is missing or changed."""
    files = _files_of(archive)
    if not files:
        raise BuildError("it is not a complete tar or zip archive")
    if not source.folders:
        return _files_of_manifest(source, files)
    pinned = {name: files[name] for name in files if name.startswith(source.folders) and name.endswith((".c", ".h"))}
    if (found := checksum_of(pinned)) != source.checksum:
        raise BuildError(f"its files have the unexpected checksum {found}")
    return pinned


def checksum_of(files: Files) -> str:
    """Return the SHA-256 of what `sha256sum --zero` prints for these files, in the order of their names."""
    listing = "".join(f"{hashlib.sha256(files[name]).hexdigest()}  {name}\0" for name in sorted(files))
    return hashlib.sha256(listing.encode(errors="replace")).hexdigest()


def _files_of(archive: bytes) -> Files:
    """Return the files of a tar or zip archive, by their paths below its top folder."""
    with (
        contextlib.suppress(tarfile.TarError, EOFError, OSError, lzma.LZMAError, zlib.error),
        tarfile.open(fileobj=io.BytesIO(archive)) as tar,
    ):
        return {m.name.partition("/")[2]: file.read() for m in tar if m.isfile() and (file := tar.extractfile(m))}
    with contextlib.suppress(zipfile.BadZipFile, zlib.error), zipfile.ZipFile(io.BytesIO(archive)) as zipped:
        return {name.partition("/")[2]: zipped.read(name) for name in zipped.namelist()}
    return {}


def _files_of_manifest(source: Source, files: Files) -> Files:
    """SQLite names each release by the SHA3-256 of its manifest, and the manifest has a hash of every file."""
    manifest = files.get("manifest", b"").removesuffix(_NOT_HASHED)
    if hashlib.sha3_256(manifest).hexdigest() != source.checksum:
        raise BuildError("its manifest has the wrong checksum")
    branch = source.version.rpartition(".")[0]
    pinned = {
        "manifest": manifest + _NOT_HASHED,
        "manifest.uuid": f"{source.checksum}\n".encode(),
        # Without this file, the build calls itself experimental.
        "manifest.tags": f"branch branch-{branch}\ntag release\ntag version-{source.version}\n".encode(),
    }
    for line in manifest.decode().splitlines():
        if line.startswith("F "):
            _, name, wanted, *_ = line.split()
            pinned[name] = files.get(name, b"")
            # Files that have not changed since 2017 still have a SHA-1.
            if hashlib.new("sha1" if len(wanted) == 40 else "sha3_256", pinned[name]).hexdigest() != wanted:
                raise BuildError(f"its file {name} has the wrong checksum")
    return pinned
