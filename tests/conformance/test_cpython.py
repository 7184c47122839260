"""CPython's own sqlite3 tests, run from a follower's machine against three members with TLS."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from samples import debian_archive

HERE = Path(__file__).parent
DOWNLOADS = HERE.parents[1] / "build" / "conformance"
# Debian 13's package, because conda's Python has no test suite.
PACKAGE = "libpython3.13-testsuite"
FOLDER = "usr/lib/python3.13/test"

pytestmark = pytest.mark.skipif(sys.version_info[:2] != (3, 13), reason="these are the tests of Python 3.13")


@pytest.fixture
def cpython_tests(tmp_path):
    """Return the directory that contains test_sqlite3.

    Unless the package is installed, it is unpacked from this machine's archive.
    """
    for root in (Path("/"), DOWNLOADS / PACKAGE):
        if (root / FOLDER / "test_sqlite3").is_dir():
            return root / FOLDER
    debian_archive.download(PACKAGE, tmp_path)
    DOWNLOADS.mkdir(parents=True, exist_ok=True)
    subprocess.run(["dpkg-deb", "--extract", *tmp_path.glob("*.deb"), root], check=True)
    return root / FOLDER


@pytest.mark.parametrize("runner", ["cpython_suite.py", "cpython_stand_in.py"], ids=["dbapi", "stand_in"])
def test_cpython(cpython_tests, follower, tmp_path, runner):
    line = [sys.executable, HERE / runner, cpython_tests, json.dumps(follower)]
    environment = {**os.environ, "PYTHONPATH": str(HERE.parents[1] / "lib")}

    assert subprocess.run(line, cwd=tmp_path, env=environment).returncode == 0
