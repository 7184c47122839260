"""Unpacks a released version from the git history."""

import functools
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from plugins import capabilities

ROOT = Path(__file__).parents[3]
ENGINE = "lib/dbaccessor/dqlite/libdqlite.so.0"
COMMITS = {
    "0.4.0": "bd6b14e0",
    "0.5.0": "a271cc13",
    "0.10.0": "2b08a23f",
    "0.11.0": "932fd7b8",
}
# The release whose programs, clients and members must work with this version. Earlier ones only need their data read.
PREVIOUS = "0.11.0"
# The newest release that is refused while it runs.
TOO_OLD = "0.10.0"
# These releases build their own engine. Earlier ones used the machine's libdqlite.
WITH_A_RECIPE = ("a271cc13", "2b08a23f", "932fd7b8")
# On a machine without a recent libdqlite, they get this release's engine, the last one that accepts their clients.
LAST_TOLERANT_ENGINE = "932fd7b8"
# The marks for a test of a release, which may have to build its engine first.
BUILDING = (pytest.mark.long, pytest.mark.timeout(900))
SUPPORTED = [pytest.param(PREVIOUS, marks=BUILDING)]
_BUILD = """
from engine import errors, recipe
try:
    print(recipe.build())
except errors.Unavailable as reason:
    print(reason)
    raise SystemExit(3)
"""


def unpack(commit, folder, *parts, engine_at=ENGINE):
    """Unpack a release. It runs on its own engine or on the machine's libdqlite, as it originally did."""
    extract(commit, folder, *parts)
    if commit in WITH_A_RECIPE or not machine_has_libdqlite():
        (folder / engine_at).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(engine_of(commit if commit in WITH_A_RECIPE else LAST_TOLERANT_ENGINE), folder / engine_at)


@functools.cache
def engine_of(commit):
    """Return the file that the release's own recipe builds. The first build takes minutes, and is cached."""
    with tempfile.TemporaryDirectory() as folder:
        extract(commit, folder, "engine")
        built = subprocess.run([sys.executable, "-c", _BUILD], cwd=folder, capture_output=True, text=True, check=False)
    if built.returncode == 3:
        pytest.skip(f"the engine of {commit} cannot be built, because {built.stdout.strip()}")
    assert built.returncode == 0, built.stderr
    return Path(built.stdout.strip())


def extract(commit, folder, *parts):
    capabilities.require("git")
    packed = subprocess.run(["git", "archive", commit, *parts], cwd=ROOT, capture_output=True, check=False)
    if packed.returncode:
        pytest.skip(f"this checkout does not have the commit {commit}")
    subprocess.run(["tar", "x", "-C", folder], input=packed.stdout, check=True)


def machine_has_libdqlite(min_version_number=11800):
    """Check in a new process, because in this one the library's name may resolve to the loaded engine."""
    probe = f"import ctypes; assert ctypes.CDLL('libdqlite.so.0').dqlite_version_number() >= {min_version_number}"
    return subprocess.run([sys.executable, "-c", probe], capture_output=True, check=False).returncode == 0
