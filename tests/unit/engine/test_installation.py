"""An installation gets the engine or fails, unless the user asks for a client."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from engine import recipe, sources

from message_facts import has_facts

ROOT = Path(__file__).parents[3]
# hatchling is installed only during a build.
CHOOSE_FOR_PIP = """
import sys, types
sys.modules["hatchling.builders.hooks.plugin.interface"] = types.SimpleNamespace(BuildHookInterface=object)
from engine import hatch_build
print(hatch_build._choose_library([]))
"""
CHOOSE_FOR_EDITABLE = """
import pathlib, sys, types
sys.modules["hatchling.builders.hooks.plugin.interface"] = types.SimpleNamespace(BuildHookInterface=object)
from engine import hatch_build, recipe
recipe.build = lambda say, may_fall_back: print(may_fall_back)
hatch_build.sysconfig.get_path = lambda *_: sys.argv[1] + "/empty"
hatch_build._choose_library(hatch_build._find_installed_engines(pathlib.Path(sys.argv[1])))
"""


def run_with_library(library, *command):
    environment = {"PATH": os.environ["PATH"], "PYTHON": sys.executable, "HA_CONTROLLER_LIBDQLITE": str(library)}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("library", ["libdqlite.so.0", sys.executable], ids=["name", "path"])
@pytest.mark.parametrize(
    "command",
    [(sys.executable, "-c", CHOOSE_FOR_PIP), ("scripts/setup", "--runtime", "--check")],
    ids=["pip", "setup"],
)
def test_another_library_is_refused_with_the_remedy(command, library):
    refused = run_with_library(library, *command)

    assert refused.returncode == 1
    assert has_facts(refused.stderr.lower(), "ha_controller_libdqlite", "no other libdqlite is supported", "unset")


@pytest.mark.parametrize("library", ["none", ROOT / "lib" / recipe.PACKAGE_PATH], ids=["client", "engine"])
def test_pip_builds_nothing_for_a_client_or_for_a_named_engine(library):
    assert run_with_library(library, sys.executable, "-c", CHOOSE_FOR_PIP).stdout == "None\n"


@pytest.mark.parametrize(("sqlite", "may_fall_back"), [(None, True), ("SQLITE", False), ("FALLBACK_SQLITE", True)])
def test_editable_install_does_not_replace_the_pinned_sqlite_with_the_fallback(tmp_path, sqlite, may_fall_back):
    if sqlite is not None:
        (tmp_path / recipe.PACKAGE_PATH).parent.mkdir(parents=True)
        (tmp_path / recipe.PACKAGE_PATH).write_text(getattr(sources, sqlite).checksum)

    command = [sys.executable, "-c", CHOOSE_FOR_EDITABLE, tmp_path]
    output = subprocess.check_output(command, cwd=ROOT, env={}, text=True)

    assert output == f"{may_fall_back}\n"
