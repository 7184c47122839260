"""Every Python name that the previous release documented still works. `programs.released_api` generates the list."""

import itertools
import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from programs.released_api import parameters, resolve
from samples import releases

ROOT = Path(__file__).parents[2]
LISTING = ROOT / "tests/golden/released-api" / f"{releases.PREVIOUS}.txt"


def positional(words):
    return [word.rstrip("=") for word in itertools.takewhile(lambda word: not word.startswith("*"), words)]


def required(words):
    return {word for word in words if word.isidentifier()}


def accepts_every_call(today, released):
    keeps_order = positional(today)[: len(positional(released))] == positional(released)
    keeps_names = {word.rstrip("=") for word in released} - {"*"} <= {word.rstrip("=") for word in today}
    return keeps_order and keeps_names and required(today) <= required(released)


def run_python(*arguments):
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "lib")}
    return subprocess.run([sys.executable, *arguments], env=environment, capture_output=True, text=True, timeout=60)


def test_a_released_name_exists_and_takes_its_arguments():
    for name, *released in map(str.split, LISTING.read_text().splitlines()):
        assert accepts_every_call(parameters(resolve(name)), released), name


@pytest.mark.parametrize("today", ["b= a * c=", "a b * c=", "a b=", "a * b= c=", "a b= * c= d"])
def test_a_signature_that_breaks_a_call_is_noticed(today):
    assert not accepts_every_call(today.split(), ["a", "b=", "*", "c="])


def test_a_row_is_pickled_under_its_public_name():
    assert b"cdbaccessor\nRow\n" in pickle.dumps(dbaccessor.Row, 2)


def test_the_previous_controllerd_can_run_the_import_check_of_the_new_files(tmp_path):
    (info := tmp_path / "census-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: census\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[ha_controller.manifolds]\ncensus = census:manifolds\n")
    (tmp_path / "census.py").write_text("raise OSError('no such table')")

    done = run_python("-m", "controller.plugins.import_check", tmp_path)

    assert "no such table" in done.stdout + done.stderr


def test_dir_lists_the_names_that_load_at_their_first_use():
    assert set(dbaccessor.__all__) <= set(dir(dbaccessor))
