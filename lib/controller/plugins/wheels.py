"""Reads a wheel, or an archive of wheels, and unpacks wheels. Units have neither pip nor a package index."""

from __future__ import annotations

import collections
import email.parser
import hashlib
import io
import lzma
import re
import tarfile
import zipfile
import zlib
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final

from packaging.utils import canonicalize_name

from controller.plugins.rollout import Wheel
from dbaccessor import errors
from dbaccessor.support import tar_reader

# Limits for all installed wheels together. They are written in one transaction, and are included in every snapshot and
# backup.
MAX_BYTES = 32 << 20
MAX_UNPACKED_BYTES = 256 << 20

_METADATA: Final = re.compile(r"[^/]+\.dist-info/METADATA")
_DATA: Final = re.compile(r"[^/]+\.data/(?:(purelib|platlib)/)?")
# zipfile raises RuntimeError for encrypted files and unknown compression methods.
_ARCHIVE_ERRORS: Final = (
    zipfile.BadZipFile,
    tarfile.TarError,
    zlib.error,
    lzma.LZMAError,
    EOFError,
    OSError,
    RuntimeError,
)
_REMEDY: Final = "build wheels with `pip wheel`, and pass either one wheel or a tar or zip archive of several"


def read(path: Path) -> dict[Wheel, bytes]:
    """Return the wheels in a file, with their content. The file's name does not matter. Raises Refused."""
    try:
        if path.is_dir():
            raise errors.Refused(f"{path} is a directory: {_REMEDY}")
        if not path.is_file():
            raise errors.Refused(f"there is no file {path} on this controller: copy it here first")
        with path.open("rb") as file:
            content = file.read(MAX_BYTES + 1)
        check_size(len(content), str(path))
        contents = {_describe(wheel, name): wheel for name, wheel in _extract_wheels(content, str(path))}
    except (*_ARCHIVE_ERRORS, ValueError) as error:
        raise errors.Refused(f"{path} is not a wheel or an archive, or it is damaged: {_REMEDY}") from error
    names = collections.Counter(wheel.name for wheel in contents)
    if not names:
        raise errors.Refused(f"{path} contains no wheels: {_REMEDY}")
    if duplicate := next((name for name in names if names[name] > 1), None):
        raise errors.Refused(f"{path} contains several wheels for {duplicate}: keep only one")
    return contents


def check_size(size: int, what: str) -> None:
    if size > MAX_BYTES:
        raise errors.Refused(
            f"{what}: more than {MAX_BYTES >> 20} MiB; omit packages that controllerd already provides"
        )


def metadata_file(content: bytes, name: str) -> str:
    """Return a file from a wheel's .dist-info directory, or "" if it does not exist. Raises Refused."""
    try:
        with zipfile.ZipFile(io.BytesIO(content)) as wheel:
            (metadata_path,) = filter(_METADATA.fullmatch, wheel.namelist())
            with wheel.open(metadata_path.removesuffix("METADATA") + name) as file:
                return file.read(1 << 20).decode("utf-8-sig", "replace")
    except KeyError:
        return ""
    except (*_ARCHIVE_ERRORS, ValueError) as error:
        raise errors.Refused(f"a wheel is damaged: {error}") from error


def unpack(contents: list[bytes], folder: Path) -> None:
    """Unpack wheels, so that `folder` can be put on sys.path. Scripts and data files are left out. Raises Refused."""
    bytes_left = MAX_UNPACKED_BYTES
    for content in contents:
        try:
            with zipfile.ZipFile(io.BytesIO(content)) as wheel:
                if (bytes_left := bytes_left - sum(entry.file_size for entry in wheel.infolist())) < 0:
                    raise errors.Refused(f"the wheels unpack to more than {MAX_UNPACKED_BYTES >> 20} MiB")
                for entry in wheel.infolist():
                    data = _DATA.match(entry.filename)
                    entry.filename = entry.filename[data.end() :] if data else entry.filename
                    if entry.filename and (data is None or data[1]):
                        path = Path(wheel.extract(entry, folder))  # Drops ".." and a leading "/". Makes no links.
                        if entry.external_attr >> 16 & 0o111:
                            mode = path.stat().st_mode & 0o777
                            path.chmod(mode | (mode & 0o444) >> 2)
        except (zipfile.BadZipFile, zlib.error, lzma.LZMAError, EOFError, RuntimeError) as error:
            raise errors.Refused(f"a wheel is damaged: {error}") from error


def _extract_wheels(content: bytes, source: str) -> Iterator[tuple[str, bytes]]:
    size = 0
    if content.startswith(b"PK"):
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            if any(map(_METADATA.fullmatch, archive.namelist())):
                yield source, content
                return
            for entry in filter(lambda entry: _is_wheel(entry.filename), archive.infolist()):
                check_size(size := size + entry.file_size, source)
                yield entry.filename, archive.read(entry)
        return
    with tar_reader.opened(io.BytesIO(content)) as tar:
        for member in tar:
            check_size(size := size + max(member.size, tarfile.BLOCKSIZE), source)
            if member.isreg() and _is_wheel(member.name) and (file := tar.extractfile(member)) is not None:
                yield member.name, file.read()


def _is_wheel(name: str) -> bool:
    return name.lower().endswith(".whl") and not PurePosixPath(name).name.startswith(".")  # macOS adds ._NAME.


def _describe(content: bytes, source: str) -> Wheel:
    with zipfile.ZipFile(io.BytesIO(content)) as wheel:
        (name,) = filter(_METADATA.fullmatch, wheel.namelist())
        with wheel.open(name) as file:
            fields = email.parser.HeaderParser().parsestr(file.read(1 << 20).decode("utf-8-sig", "replace"))
    distribution = canonicalize_name(fields.get("Name", "").strip())
    version = fields.get("Version", "").strip()
    if not re.fullmatch(r"[a-z0-9-]{1,100} [\w.!+-]{1,100}", f"{distribution} {version}"):
        raise errors.Refused(f"{source} has no valid name and version in its METADATA")
    return Wheel(distribution, version, hashlib.sha256(content).hexdigest(), len(content))
