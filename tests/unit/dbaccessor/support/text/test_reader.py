"""Every UTF-8 file gives the same result, and any other an error that names the file and quotes nothing."""

import io
import os

import pytest

from dbaccessor import schema
from dbaccessor.support.text import reader

TEXT = "-- größer\n\nSELECT 1;\n"
ENCODINGS = ["utf-8", "utf-8-sig"]


@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_encodings_and_line_endings_give_the_same_text(encoding, ending):
    text = TEXT * 10_000  # Characters and line endings then span two chunks.

    assert reader.decode(text.replace("\n", ending).encode(encoding), "a") == text


def test_files_that_were_joined_lose_each_byte_order_mark():
    assert reader.decode(TEXT.encode("utf-8-sig") * 2, "a") == TEXT * 2


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("a\nsecrét\n".encode("latin-1"), "line 2 of pw is not valid UTF-8"),
        (b"secr\0t", "line 1 of pw is not valid UTF-8"),
        (b"secret" * 200_000, "pw is larger than"),
    ],
    ids=["latin-1", "nul", "too large"],
)
def test_unreadable_names_the_file_and_the_cause_and_quotes_nothing(content, cause):
    with pytest.raises(reader.Unreadable, match=cause) as raised:
        reader.decode(content, "pw")

    assert "secr" not in str(raised.value)


@pytest.mark.parametrize("text", ["secret", "secret\r\n", "\nsecret", "größer"])
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le"])
def test_utf16_and_utf32_are_refused_with_the_remedy(encoding, text):
    with pytest.raises(reader.Unreadable, match="of pw .* save the file as UTF-8"):
        reader.decode(text.encode(encoding), "pw")


def test_exact_lines_lose_only_the_first_byte_order_mark_and_leave_the_stream_open():
    stream = io.BytesIO("'a\r\n\ufeffb\rc'".encode("utf-8-sig"))

    assert list(reader.lines(stream, "stdin", exact=True)) == ["'a\r\n", "\ufeffb\r", "c'"]
    assert not stream.closed


def test_lines_yields_a_line_before_the_stream_ends():
    source, sink = os.pipe()
    with open(source, "rb") as stream, open(sink, "wb", buffering=0) as writer:
        writer.write(b"one\ntw")

        assert next(reader.lines(stream, "stdin")) == "one\n"


def test_lines_refuses_an_endless_line():
    with pytest.raises(reader.Unreadable, match="line 1 of stdin has more than 10"):
        list(reader.lines(io.BytesIO(b"x" * 11), "stdin", 10))


@pytest.mark.parametrize("name", ["0001-a.sql", "0001-a.SQL"])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_patch_keeps_its_digest_and_the_version_that_it_needs(tmp_path, name, encoding):
    text = "-- needs version 2\nCREATE TABLE a (t DEFAULT 'é\n');\n"
    (tmp_path / name).write_bytes(f"\n{text}".replace("\n", "\r\n").encode(encoding))
    (tmp_path / f"._{name}").write_bytes(b"\0\5")

    (patch,) = schema.load(tmp_path)

    assert (patch.needs, patch.digest) == (2, schema.parse(name, text).digest)


def test_a_patch_that_was_saved_as_txt_is_refused(tmp_path):
    (tmp_path / "0001-a.sql.txt").write_text("SELECT 1;")

    with pytest.raises(ValueError, match="0001-a.sql.txt"):
        schema.load(tmp_path)
