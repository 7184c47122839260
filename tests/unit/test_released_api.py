"""Every Python name that the previous release documented still works. `programs.released_api` generates the list."""

import inspect
import itertools
import os
import pickle
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import dbaccessor
from dbaccessor import compatibility
from programs.released_api import parameters, resolve
from samples import releases

ROOT = Path(__file__).parents[2]
LISTING = ROOT / "tests/golden/released-api" / f"{releases.PREVIOUS}.txt"
PICKLED_ROW = (
    b"\x80\x02cdbaccessor.dqlite.rows\nRow\nX\x03\x00\x00\x00nut\x85\x85\x81}X\x08\x00"
    b"\x00\x00_columnsX\x04\x00\x00\x00name\x85sb."
)


def positional(words):
    return [word.rstrip("=") for word in itertools.takewhile(lambda word: not word.startswith("*"), words)]


def required(words):
    return {word for word in words if word.isidentifier()}


def accepts_every_call(today, released):
    keeps_order = positional(today)[: len(positional(released))] == positional(released)
    keeps_names = {word.rstrip("=") for word in released} - {"*"} <= {word.rstrip("=") for word in today}
    return keeps_order and keeps_names and required(today) <= required(released)


def run_python(*arguments, lib=ROOT / "lib"):
    environment = {**os.environ, "PYTHONPATH": str(lib)}
    return subprocess.run([sys.executable, *arguments], env=environment, capture_output=True, text=True, timeout=60)


def test_a_released_name_exists_and_takes_its_arguments():
    for name, *released in map(str.split, LISTING.read_text().splitlines()):
        assert accepts_every_call(parameters(resolve(name)), released), name


@pytest.mark.parametrize("today", ["b= a * c=", "a b * c=", "a b=", "a * b= c=", "a b= * c= d"])
def test_a_signature_that_breaks_a_call_is_noticed(today):
    assert not accepts_every_call(today.split(), ["a", "b=", "*", "c="])


@pytest.mark.parametrize("old", compatibility.MOVED)
def test_a_moved_module_has_the_same_classes_and_hides_no_file(old):
    path = ROOT.joinpath("lib", *old.split("."))

    assert not path.with_suffix(".py").exists()
    assert not (path / "__init__.py").exists()
    for home in compatibility.MOVED[old]:
        for name, found in inspect.getmembers(resolve(home), inspect.isclass):
            assert getattr(resolve(old), name) is found


def test_a_row_that_0_4_0_has_pickled_is_a_row():
    row = pickle.loads(PICKLED_ROW)

    assert type(row) is dbaccessor.Row
    assert row["name"] == "nut"
    assert b"cdbaccessor\nRow\n" in pickle.dumps(row, 2), "0.4.0 must find the class too"


def test_moved_module_is_found_despite_a_directory_left_by_an_upgrade(tmp_path):
    shutil.copytree(ROOT / "lib/dbaccessor", tmp_path / "dbaccessor", copy_function=os.symlink)
    (tmp_path / "dbaccessor/tls/__pycache__").mkdir(parents=True, exist_ok=True)
    program = "import dbaccessor; print(dbaccessor.tls.handshake.Keyring is dbaccessor.tls.Keyring)"

    done = run_python("-c", program, lib=tmp_path)

    assert done.stdout == "True\n", done.stderr


def test_an_old_controllerd_can_run_the_import_check_of_the_new_files(tmp_path):
    (info := tmp_path / "census-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: census\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[ha_controller.manifolds]\ncensus = census:manifolds\n")
    (tmp_path / "census.py").write_text("raise OSError('no such table')")

    done = run_python("-m", "controller.packages.importcheck", tmp_path)

    assert "no such table" in done.stdout + done.stderr


def test_a_moved_module_is_an_attribute_of_a_package_that_has_stayed():
    done = run_python("-c", "import dbaccessor; dbaccessor.connect; dbaccessor.embedded.settings.Options")

    assert done.returncode == 0, done.stderr


def test_dir_lists_the_names_that_load_at_their_first_use():
    assert set(dbaccessor.__all__) <= set(dir(dbaccessor))
