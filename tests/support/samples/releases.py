"""Unpacks a released version from the git history."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from plugins import capabilities

ROOT = Path(__file__).parents[3]
ENGINE = "lib/dbaccessor/dqlite/libdqlite.so.0"


def unpack(commit, folder, *parts, engine_at=ENGINE):
    """The release runs on the machine's libdqlite, as it did then. Without one, it gets the engine of this checkout."""
    capabilities.require("git")
    packed = subprocess.run(["git", "archive", commit, *parts], cwd=ROOT, capture_output=True, check=False)
    if packed.returncode:
        pytest.skip(f"this checkout does not have the commit {commit}")
    subprocess.run(["tar", "x", "-C", folder], input=packed.stdout, check=True)
    if not machine_has_libdqlite():
        (folder / engine_at).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / ENGINE, folder / engine_at)


def machine_has_libdqlite():
    """Asks in a new process, because in this one the name may stand for the loaded engine."""
    probe = "import ctypes; assert ctypes.CDLL('libdqlite.so.0').dqlite_version_number() >= 11800"
    return subprocess.run([sys.executable, "-c", probe], capture_output=True, check=False).returncode == 0
