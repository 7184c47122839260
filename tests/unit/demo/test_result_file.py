"""demo.result_file: a file that cannot be written is refused before the run, and a written one appears as a whole."""

from __future__ import annotations

import io
import os
from pathlib import Path

import pytest
from rich.console import Console
from typer.testing import CliRunner

from demo import __main__ as main
from demo import result_file


@pytest.mark.parametrize("option", ["--json", "--history", "--html"])
def test_the_demo_refuses_a_file_without_a_folder_before_it_starts(option: str, tmp_path: Path):
    folder = tmp_path / "my results"

    done = CliRunner().invoke(main.app, [option, str(folder / "run")])

    assert done.exit_code == 2
    assert f"Invalid value for '{option}'" in done.output
    assert done.output.endswith(f"Make it: mkdir -p '{folder}'\n")


def test_problem_names_an_unwritable_folder():
    assert result_file.problem(Path("/proc/run.svg")).startswith("nothing can be written in /proc: ")


def test_problem_creates_and_changes_no_file(tmp_path: Path):
    (tmp_path / "old").write_text("kept")

    assert [result_file.problem(tmp_path / name) for name in ("new", "old")] == ["", ""]

    assert os.listdir(tmp_path) == ["old"]
    assert (tmp_path / "old").read_text() == "kept"


def test_write_follows_symlinks_and_keeps_devices(tmp_path: Path):
    (tmp_path / "target").write_text("old")
    (tmp_path / "link").symlink_to("target")
    (tmp_path / "device").symlink_to("/dev/null")

    for name in ("link", "device"):
        assert result_file.problem(tmp_path / name) == ""
        result_file.write(tmp_path / name, b"new")

    assert (tmp_path / "link").is_symlink()
    assert (tmp_path / "target").read_text() == "new"
    assert Path("/dev/null").is_char_device()


def test_save_reports_an_unwritable_file_and_writes_the_others(tmp_path: Path):
    said = Console(file=io.StringIO())

    assert not result_file.save(said, tmp_path / "gone" / "run.svg", b"")
    assert result_file.save(said, tmp_path / "run.json", b"{}")

    assert said.file.getvalue() == f"{tmp_path}/gone/run.svg is not written: No such file or directory\n"
