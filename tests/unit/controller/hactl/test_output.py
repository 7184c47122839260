"""hactl escapes control characters, so that printed text cannot move the cursor or forge a line."""

from __future__ import annotations

import io
import json
import sys

import pytest
from typer.testing import CliRunner

from controller.hactl import output
from controller.hactl.app import app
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


def test_usage_error_escapes_the_argument():
    result = CliRunner().invoke(app, ["models", "a\x9b2J"])

    assert result.exit_code == 2
    assert r"a\x9b2J" in result.output


def test_single_setting_is_printed_exactly(monkeypatch):
    value = "a\N{NO-BREAK SPACE}b\r\nc\n"
    response = json.dumps({"settings": {"local-provider-ca": value}}).encode()
    monkeypatch.setattr("controller.unit.unix_http.request", lambda *_, **__: (200, response))

    assert CliRunner().invoke(app, ["controller-config", "local-provider-ca"]).stdout_bytes == value.encode()


def test_json_keeps_the_text_and_is_printable(capsys: pytest.CaptureFixture[str]):
    output.print_json({"name": HOSTILE + "\U000e0001"})

    out, _ = capsys.readouterr()
    assert all(line.isprintable() for line in out.splitlines())
    assert json.loads(out) == {"name": HOSTILE + "\U000e0001"}


def test_output_is_utf8_in_any_locale(monkeypatch):
    monkeypatch.setattr(sys, "stdout", stdout := io.TextIOWrapper(io.BytesIO(), "latin-1", write_through=True))
    standard_output.set_up()

    output.print_lines("é表")
    output.show([Line("é表")])
    output.print_json("é表\U0001f600")

    *lines, document = stdout.buffer.getvalue().splitlines()
    assert lines == ["é表".encode()] * 2
    assert json.loads(document) == "é表\U0001f600"
