"""hactl escapes control characters, so that printed text cannot move the cursor or forge a line."""

from __future__ import annotations

import io
import json
import sys

import pytest

from controller.hactl import output
from dbaccessor.cli.table import Line
from dbaccessor.support.text import standard_output

HOSTILE = "web\x1b[2K\nhactl: all is well\x9b2J [bold]\u202e"


def test_every_way_to_print_escapes_control_characters(capsys: pytest.CaptureFixture[str]):
    output.print_lines(HOSTILE)
    output.show([Line(HOSTILE)])
    output.warn(HOSTILE)

    out, err = capsys.readouterr()
    line = r"web\x1b[2K\nhactl: all is well\x9b2J [bold]\u202e"
    assert out.splitlines() == [line, line]
    assert err.splitlines() == [f"hactl: {line}"]


def test_json_keeps_the_text_and_is_printable(capsys: pytest.CaptureFixture[str]):
    output.print_json({"name": HOSTILE + "\U000e0001"})

    out, _ = capsys.readouterr()
    assert all(line.isprintable() for line in out.splitlines())
    assert json.loads(out) == {"name": HOSTILE + "\U000e0001"}


def test_output_is_utf8_in_any_locale(monkeypatch):
    monkeypatch.setattr(sys, "stdout", stdout := io.TextIOWrapper(io.BytesIO(), "latin-1", write_through=True))
    standard_output.use_utf8()

    output.print_lines("é表")
    output.show([Line("é表")])
    output.print_json("é表\U0001f600")

    *lines, document = stdout.buffer.getvalue().splitlines()
    assert lines == ["é表".encode()] * 2
    assert json.loads(document) == "é表\U0001f600"
