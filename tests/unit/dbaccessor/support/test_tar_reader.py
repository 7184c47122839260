"""Oversized tar headers are refused before they are read, in backups and in archives of wheels."""

import gzip
import io
import tarfile

import pytest

from controller.plugins import wheels
from dbaccessor import errors
from dbaccessor.backup import archive
from dbaccessor.support import tar_reader


def header(kind, size):
    info = tarfile.TarInfo("x")
    info.type, info.size = kind, size
    return info.tobuf(tarfile.GNU_FORMAT)


@pytest.mark.parametrize("kind", [tarfile.GNUTYPE_LONGNAME, tarfile.GNUTYPE_LONGLINK, tarfile.XHDTYPE, tarfile.XGLTYPE])
def test_oversized_header_is_not_read(kind):
    file = io.BytesIO(header(kind, 1 << 20) + bytes(2 << 20))

    with pytest.raises(tarfile.TarError, match="64 KiB"), tar_reader.opened(file):
        pass

    assert file.tell() == tarfile.BLOCKSIZE


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (header(tarfile.GNUTYPE_LONGNAME, 1 << 30), "64 KiB"),
        ((header(tarfile.GNUTYPE_LONGNAME, 1) + b"a".ljust(512, b"\0")) * 3000, "too many headers"),
    ],
    ids=["large", "chained"],
)
def test_backups_and_wheels_report_bad_headers(tmp_path, content, cause):
    (tmp_path / "file").write_bytes(gzip.compress(content))

    with pytest.raises(archive.BadArchive, match=cause):
        archive.unpack(tmp_path / "file", None)
    with pytest.raises(errors.Refused, match="damaged") as raised:
        wheels.read(tmp_path / "file")
    assert cause in str(raised.value.__cause__)


def test_many_long_file_names_are_refused():
    entry = tarfile.TarInfo("x" * 60_000).tobuf(tarfile.GNU_FORMAT)

    with pytest.raises(tarfile.TarError, match="16 MiB"), tar_reader.opened(io.BytesIO(entry * 300)) as tar:
        tar.getnames()


@pytest.mark.parametrize("format", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
def test_long_file_name_is_read(format):
    name = "directory/" * 400 + "file"

    with tar_reader.opened(io.BytesIO(tarfile.TarInfo(name).tobuf(format) + bytes(1024))) as tar:
        assert tar.getnames() == [name]
