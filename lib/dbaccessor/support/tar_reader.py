"""Reads users' tar archives with bounded memory. `tarfile` itself loads an extended header of any size."""

from __future__ import annotations

import contextlib
import tarfile
from collections.abc import Iterator
from typing import IO, Any, Final

_MAX_HEADER_BYTES: Final = 64 << 10
_MAX_TOTAL_HEADER_BYTES: Final = 16 << 20  # `tarfile` keeps the headers of all entries that it has read.
_EXTENDED_HEADERS: Final = (
    tarfile.GNUTYPE_LONGNAME,
    tarfile.GNUTYPE_LONGLINK,
    tarfile.XHDTYPE,
    tarfile.XGLTYPE,
    tarfile.SOLARIS_XHDTYPE,
)


class _BoundedInfo(tarfile.TarInfo):
    def _proc_member(self, tar: _BoundedFile) -> Any:  # `tarfile` names this method as its hook for subclasses.
        if self.type in _EXTENDED_HEADERS:
            tar.header_bytes += self.size
            if not 0 <= self.size <= _MAX_HEADER_BYTES:
                raise tarfile.TarError(f"it has a header of more than {_MAX_HEADER_BYTES >> 10} KiB")
            if tar.header_bytes > _MAX_TOTAL_HEADER_BYTES:
                raise tarfile.TarError(f"its headers total more than {_MAX_TOTAL_HEADER_BYTES >> 20} MiB")
        return super()._proc_member(tar)  # type: ignore[misc]


class _BoundedFile(tarfile.TarFile):
    header_bytes = 0


@contextlib.contextmanager
def opened(file: IO[bytes]) -> Iterator[tarfile.TarFile]:
    """Open an archive, which may be compressed. Raises TarError, and the errors of the decompressors."""
    try:
        with _BoundedFile.open(fileobj=file, tarinfo=_BoundedInfo) as tar:
            yield tar
    except RecursionError:
        raise tarfile.TarError("it has too many headers in a row") from None
