"""Reads users' tar archives with bounded memory. `tarfile` itself loads an extended header of any size."""

from __future__ import annotations

import contextlib
import tarfile
from collections.abc import Iterator
from typing import IO, Any, Final

_MAX_HEADER_BYTES: Final = 64 << 10
_EXTENDED_HEADERS: Final = (
    tarfile.GNUTYPE_LONGNAME,
    tarfile.GNUTYPE_LONGLINK,
    tarfile.XHDTYPE,
    tarfile.XGLTYPE,
    tarfile.SOLARIS_XHDTYPE,
)


class _BoundedInfo(tarfile.TarInfo):
    def _proc_member(self, tar: tarfile.TarFile) -> Any:  # `tarfile` names this method as its hook for subclasses.
        if self.type in _EXTENDED_HEADERS and not 0 <= self.size <= _MAX_HEADER_BYTES:
            raise tarfile.TarError(f"it has a header of more than {_MAX_HEADER_BYTES >> 10} KiB")
        return super()._proc_member(tar)  # type: ignore[misc]


@contextlib.contextmanager
def opened(file: IO[bytes]) -> Iterator[tarfile.TarFile]:
    """Open an archive, which may be compressed. Raises TarError, and the errors of the decompressors."""
    try:
        with tarfile.open(fileobj=file, tarinfo=_BoundedInfo) as tar:
            yield tar
    except RecursionError:
        raise tarfile.TarError("it has too many headers in a row") from None
