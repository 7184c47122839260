"""No installation method selects a libdqlite that corrupts data, unless the user names it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from engine import recipe, sources

from message_facts import has_facts

ROOT = Path(__file__).parents[3]
FIND_FOR_WHEEL = """
import os
from engine import errors, manylinux
print(manylinux._find_libdqlite(os.environ.get("HA_CONTROLLER_LIBDQLITE"), errors.Unavailable("no source")))
"""
# hatchling is installed only during a build.
CHECK_FOR_PIP = """
import sys, types
sys.modules["hatchling.builders.hooks.plugin.interface"] = types.SimpleNamespace(BuildHookInterface=object)
from engine import errors, hatch_build
hatch_build._require_a_fallback(errors.Unavailable("no source"))
"""
CHOOSE_FOR_EDITABLE = """
import pathlib, sys, types
sys.modules["hatchling.builders.hooks.plugin.interface"] = types.SimpleNamespace(BuildHookInterface=object)
from engine import hatch_build, recipe
recipe.build = lambda say, may_fall_back: print(may_fall_back)
hatch_build.sysconfig.get_path = lambda *_: sys.argv[1] + "/empty"
hatch_build._choose_library(hatch_build._find_installed_engines(pathlib.Path(sys.argv[1])))
"""

pytestmark = pytest.mark.needs("cc")


def run_with_libdqlite(version_number, directory, *command, is_named=False):
    """Run a command on a machine whose libdqlite reports this version."""
    source = f"int dqlite_version_number(void) {{ return {version_number}; }}"
    compiler = ["cc", "-shared", "-fPIC", "-x", "c", "-", "-o", directory / "libdqlite.so.0"]
    subprocess.run(compiler, input=source, text=True, check=True)
    environment = {"PATH": os.environ["PATH"], "LD_LIBRARY_PATH": str(directory), "TMPDIR": str(directory)}
    environment |= {"PYTHON": sys.executable} | ({"HA_CONTROLLER_LIBDQLITE": "libdqlite.so.0"} if is_named else {})
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def check_setup(version_number, directory, *, is_named=False):
    """Return what `scripts/setup --check` reports in a checkout that has neither the engine nor a venv."""
    for name in ("scripts", "engine"):
        shutil.copytree(ROOT / name, directory / name)
    for name in ("requirements.txt", "pyproject.toml"):
        shutil.copy(ROOT / name, directory)
    command = [directory / "scripts/setup", "--runtime", "--check"]
    return run_with_libdqlite(version_number, directory, *command, is_named=is_named).stderr


@pytest.mark.parametrize("program", [FIND_FOR_WHEEL, CHECK_FOR_PIP], ids=["wheel", "pip"])
def test_build_falls_back_only_to_1_18_2_or_later(program, tmp_path):
    refused = run_with_libdqlite(11801, tmp_path, sys.executable, "-c", program)
    accepted = run_with_libdqlite(11802, tmp_path, sys.executable, "-c", program)

    assert refused.returncode == 1
    assert has_facts(refused.stderr, "no source", "1.18.2")
    assert (accepted.returncode, accepted.stderr) == (0, "")


def test_wheel_takes_a_named_old_library_with_a_warning(tmp_path):
    done = run_with_libdqlite(11800, tmp_path, sys.executable, "-c", FIND_FOR_WHEEL, is_named=True)

    assert done.stdout == f"{tmp_path}/libdqlite.so.0\n"
    assert "can corrupt stored data" in done.stderr


@pytest.mark.parametrize(("version_number", "missing"), [(11801, "libdqlite >= 1.18.2"), (11802, ".venv")])
def test_setup_falls_back_only_to_1_18_2_or_later(version_number, missing, tmp_path):
    assert has_facts(check_setup(version_number, tmp_path), "missing", missing)


def test_setup_takes_a_named_old_library_with_a_warning(tmp_path):
    warning, next_step = check_setup(11800, tmp_path, is_named=True).splitlines()

    assert "can corrupt stored data" in warning
    assert has_facts(next_step, "missing", ".venv")


@pytest.mark.parametrize(("sqlite", "may_fall_back"), [(None, True), ("SQLITE", False), ("FALLBACK_SQLITE", True)])
def test_editable_install_does_not_replace_the_pinned_sqlite_with_the_fallback(tmp_path, sqlite, may_fall_back):
    if sqlite is not None:
        (tmp_path / recipe.PACKAGE_PATH).parent.mkdir(parents=True)
        (tmp_path / recipe.PACKAGE_PATH).write_text(getattr(sources, sqlite).checksum)

    command = [sys.executable, "-c", CHOOSE_FOR_EDITABLE, tmp_path]
    output = subprocess.check_output(command, cwd=ROOT, env={}, text=True)

    assert output == f"{may_fall_back}\n"
