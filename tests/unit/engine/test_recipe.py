"""The recipe's cache and fallback, and the two projects that use it. `tox -e wheel` installs them."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from engine import cache, recipe

from message_facts import has_facts

ROOT = Path(__file__).parents[3]


def test_without_a_compiler_the_reason_is_one_line_and_nothing_is_installed(tmp_path):
    environment = os.environ | {"XDG_CACHE_HOME": str(tmp_path), "CC": "no-such-compiler"}
    command = [sys.executable, "-m", "engine", tmp_path / "lib"]

    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)

    assert done.returncode == 3
    (line,) = (done.stdout + done.stderr).splitlines()
    assert has_facts(line, "no C compiler", "CC=no-such-compiler")
    assert not (tmp_path / "lib").exists()


def test_an_interrupted_build_leaves_no_entry_and_a_finished_one_is_not_repeated(tmp_path, monkeypatch):
    monkeypatch.setattr(cache, "folder", lambda: tmp_path)
    entry = cache.entry("part", "input")

    def interrupted(folder):
        (folder / "half.o").touch()
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt), cache.lock():
        cache.fill(entry, interrupted)
    assert list(tmp_path.iterdir()) == []

    with cache.lock():
        cache.fill(entry, lambda folder: (folder / "whole.o").touch())
        cache.fill(entry, lambda folder: (folder / "again.o").touch())
    assert os.listdir(entry) == ["whole.o"]
    assert cache.entry("part", "other input") != entry


def test_installing_never_writes_into_the_file_that_a_member_has_mapped(tmp_path):
    built = tmp_path / "built"
    built.write_bytes(b"old")
    recipe.install(built, tmp_path)

    with (tmp_path / recipe.PACKAGE_PATH).open("rb") as running:
        built.write_bytes(b"new")
        recipe.install(built, tmp_path)
        assert running.read() == b"old"
    assert (tmp_path / recipe.PACKAGE_PATH).read_bytes() == b"new"


def test_a_patch_of_sqlite_makes_the_installed_engine_outdated(tmp_path, monkeypatch):
    monkeypatch.setattr(recipe, "_HERE", tmp_path)
    (tmp_path / "built").write_text(recipe._recipe_symbol())
    recipe.install(tmp_path / "built", tmp_path)
    assert recipe.is_installed(tmp_path)

    (tmp_path / "patches/sqlite").mkdir(parents=True)
    (tmp_path / "patches/sqlite/0001.patch").touch()

    assert not recipe.is_installed(tmp_path)


def test_the_sanitizer_s_engine_does_not_count_as_installed(tmp_path):
    (tmp_path / "built").write_text(recipe._recipe_symbol(recipe.SANITIZER_FLAGS))
    recipe.install(tmp_path / "built", tmp_path)

    assert not recipe.is_installed(tmp_path)


def test_the_library_s_project_agrees_with_the_whole_project():
    whole, library = (
        tomllib.loads((ROOT / folder / "pyproject.toml").read_text())["project"] for folder in (".", "lib")
    )

    assert set(library["dependencies"]) < set(whole["dependencies"])
    assert library["scripts"].items() < whole["scripts"].items()
    for key in ("classifiers", "entry-points", "license", "requires-python"):
        assert library[key] == whole[key]
