"""`plain` turns untrusted text into one line without control characters, within a maximum length."""

from __future__ import annotations

import pytest

from dbaccessor.support.sanitize import MAX_CHARACTERS, plain, plain_document

HOSTILE = "all\nis well\r\x1b[2K\x9b2J\u2028\u202e\ud800\x00"


@pytest.mark.parametrize("text", ["", "machine 3 did not start: no room", "Zürich – 東京"])
def test_an_ordinary_text_stays_as_it_is(text: str):
    assert plain(text) == text


def test_line_breaks_and_control_characters_are_escaped():
    assert plain(HOSTILE) == r"all\nis well\r\x1b[2K\x9b2J\u2028\u202e\ud800\x00"


def test_a_long_text_is_shortened_to_the_stated_length():
    assert len(plain("x" * 10 * MAX_CHARACTERS)) == MAX_CHARACTERS
    assert plain("\n" * 10, 8) == r"\n\n\n\…"
    assert len(plain("x" * 10 * MAX_CHARACTERS, None)) == 10 * MAX_CHARACTERS


def test_plain_document_escapes_texts_and_keeps_other_values():
    document = {"a": [HOSTILE, 1, None, {"b": (HOSTILE, True)}], "c": 1.5}

    assert plain_document(document) == {"a": [plain(HOSTILE), 1, None, {"b": [plain(HOSTILE), True]}], "c": 1.5}
