"""Builds the wheel's SQLite from source, once for each machine, and prints the folder of libsqlite3.so.0.

SQLite names each release by the SHA3-256 of its manifest, and the manifest has a hash of every file. So one checksum
verifies the source from any server, in any kind of archive. The amalgamation would not do: its parser lacks
`DELETE … LIMIT`, which the SQLite of Debian and Ubuntu has.
"""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import io
import lzma
import os
import platform
import shutil
import subprocess
import sys
import tarfile
import tempfile
import urllib.request
import zipfile
from collections.abc import Iterator
from pathlib import Path

VERSION = "3.53.4"
# The SQLITE_SOURCE_ID in the release's announcement, which `SELECT sqlite_source_id()` returns too.
SOURCE_ID = "2026-07-24 19:02:57 bf7c7f30031888f4e796e429ab3978879485813aaca6f641c7b33e4e09459bcc"
SOURCE_VARIABLE = "HA_CONTROLLER_SQLITE_SOURCE"
LIBRARY = "libsqlite3.so.0"

# What a statement or a stored schema can use in Debian's SQLite, which the wheels up to 0.3.0 had.
FEATURES = ("--fts3", "--fts4", "--fts5", "--rtree", "--dbstat", "--update-limit", "--column-metadata")
DEFINES = (
    "ENABLE_FTS3_PARENTHESIS",
    "ENABLE_STMTVTAB",
    "LIKE_DOESNT_MATCH_BLOBS",
    "MAX_SCHEMA_RETRY=25",
    "MAX_VARIABLE_NUMBER=250000",
    "SECURE_DELETE",
    "SOUNDEX",
    "USE_URI",
)
CONFIGURE = ("./configure", "--disable-tcl", "--disable-readline", "--disable-rpath", f"--soname={LIBRARY}", *FEATURES)
CFLAGS = " ".join(("-O2", "-fstack-protector-strong", "-D_FORTIFY_SOURCE=2", *(f"-DSQLITE_{d}" for d in DEFINES)))

_NOT_HASHED = b"# Remove this line to create a well-formed Fossil manifest.\n"


class CannotBuild(Exception):
    """The message says what is wrong, and what to do."""


def main() -> Path:
    recipe = repr((SOURCE_ID, CONFIGURE, CFLAGS, platform.machine(), platform.libc_ver()))
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ha-controller"
    folder = cache / f"sqlite-{VERSION}-{hashlib.sha256(recipe.encode()).hexdigest()[:12]}"
    if not (folder / LIBRARY).exists():
        archive = obtain()
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder) as source:
            write_verified(files_of(archive), Path(source))
            build(Path(source))
            # With these two, libdqlite can be compiled where the machine's own SQLite is too old.
            Path(source, "sqlite3.h").rename(folder / "sqlite3.h")
            with contextlib.suppress(FileExistsError):
                (folder / "libsqlite3.so").symlink_to(LIBRARY)
            Path(source, "libsqlite3.so").rename(folder / LIBRARY)
    return folder


def obtain() -> bytes:
    if given := os.environ.get(SOURCE_VARIABLE):
        return Path(given).read_bytes()
    problems = []
    for url in urls():
        try:
            with urllib.request.urlopen(url, timeout=60) as response:
                return response.read()
        except (OSError, http.client.HTTPException) as error:
            problems.append(f"{url}: {error}")
    raise CannotBuild(f"no source of SQLite ({'; '.join(problems)}): download it, and set {SOURCE_VARIABLE}=FILE")


def urls() -> Iterator[str]:
    """First this machine's mirror of Debian, which a closed network permits too. It has only the latest versions."""
    if shutil.which("apt-get"):
        ask = ["apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]
        for mirror in sorted(set(subprocess.run(ask, capture_output=True, text=True, check=False).stdout.split())):
            yield f"{mirror}pool/main/s/sqlite3/sqlite3_{VERSION}.orig.tar.xz"
    major, minor, patch = map(int, VERSION.split("."))
    yield f"https://sqlite.org/{SOURCE_ID[:4]}/sqlite-src-{major}{minor:02}{patch:02}00.zip"


def files_of(archive: bytes) -> dict[str, bytes]:
    """Return the files of a tar or zip archive, by their paths below its top folder."""
    with (
        contextlib.suppress(tarfile.TarError, EOFError, lzma.LZMAError),
        tarfile.open(fileobj=io.BytesIO(archive)) as tar,
    ):
        return {m.name.partition("/")[2]: file.read() for m in tar if m.isfile() and (file := tar.extractfile(m))}
    with contextlib.suppress(zipfile.BadZipFile), zipfile.ZipFile(io.BytesIO(archive)) as zipped:
        return {name.partition("/")[2]: zipped.read(name) for name in zipped.namelist()}
    return {}


def write_verified(files: dict[str, bytes], folder: Path) -> None:
    """Write the files of the release, and no others. Raises CannotBuild if one is missing or changed."""
    remedy = f"this is not the source of SQLite {VERSION}; set {SOURCE_VARIABLE} to a file of sqlite.org"
    checksum, manifest = SOURCE_ID.split()[-1], files.get("manifest", b"").removesuffix(_NOT_HASHED)
    if hashlib.sha3_256(manifest).hexdigest() != checksum:
        raise CannotBuild(f"the manifest has the wrong checksum: {remedy}")
    for line in manifest.decode().splitlines():
        if line.startswith("F "):
            _, name, wanted, *flags = line.split()
            content = files.get(name, b"")
            # Files that have not changed since 2017 still have a SHA-1.
            if hashlib.new("sha1" if len(wanted) == 40 else "sha3_256", content).hexdigest() != wanted:
                raise CannotBuild(f"{name} has the wrong checksum: {remedy}")
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content)
            (folder / name).chmod(0o755 if "x" in flags else 0o644)
    (folder / "manifest").write_bytes(manifest + _NOT_HASHED)
    (folder / "manifest.uuid").write_text(f"{checksum}\n")
    tags = f"branch branch-{VERSION.rpartition('.')[0]}\ntag release\ntag version-{VERSION}\n"
    (folder / "manifest.tags").write_text(tags)  # Without this file, the build calls itself experimental.


def build(source: Path) -> None:
    print(f"wheel: compiling SQLite {VERSION}, which takes a few minutes the first time", file=sys.stderr)
    for command in ([*CONFIGURE, f"CFLAGS={CFLAGS}"], ["make", "libsqlite3.so"]):
        done = subprocess.run(command, cwd=source, capture_output=True, text=True, check=False)
        if done.returncode:
            raise CannotBuild(f"SQLite does not compile:\n{(done.stdout + done.stderr)[-3000:]}")


if __name__ == "__main__":
    try:
        print(main())
    except (CannotBuild, OSError) as problem:
        sys.exit(f"wheel: {problem}")
