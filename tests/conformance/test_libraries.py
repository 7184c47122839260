"""The test suites of peewee, diskcache and sqlite-utils on `dbaccessor.sqlite3`.

HA_CONTROLLER_SUITE_OPTIONS has further options for their pytest, such as `--last-failed`.
"""

import asyncio
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
import tomllib
from pathlib import Path

import pytest

import dbaccessor.sqlite3
from samples import debian_archive

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
DOWNLOADS = ROOT / "build" / "conformance"

pytestmark = pytest.mark.skipif(sys.version_info[:2] != (3, 13), reason="the exclusions are those for Python 3.13")


def source(name, version, folder):
    """Return the unpacked source package. peewee's comes from Debian, because the one on PyPI has no tests."""
    unpacked = DOWNLOADS / f"{name}-{version}"
    if not unpacked.exists():
        if name == "peewee":
            debian_archive.download(name, folder, source=True)
        else:
            options = ["--no-deps", "--no-binary", ":all:", "--no-build-isolation", "--dest", folder]
            subprocess.run([sys.executable, "-m", "pip", "download", *options, f"{name}=={version}"], check=True)
        (file,) = folder.glob(f"{name}?{version}*.tar.gz")
        with tarfile.open(file) as archive:
            archive.extractall(folder / "source", filter="data")
        DOWNLOADS.mkdir(parents=True, exist_ok=True)
        shutil.move(*(folder / "source").iterdir(), unpacked)
    return unpacked


def run_suite(name, version, words, member, folder):
    unpacked = source(name, version, folder)
    path = os.pathsep.join(map(str, [unpacked, HERE, ROOT / "lib"]))
    environment = {**os.environ, "PYTHONPATH": path, "TMPDIR": str(folder), "MEMBER": json.dumps(member), "SUITE": name}
    options = [
        "-q",
        "--tb=short",
        "--disable-warnings",
        "--timeout=600",
        "-c",
        os.devnull,
        "--rootdir=.",
        "--confcutdir=.",
    ]
    options += shlex.split(os.environ.get("HA_CONTROLLER_SUITE_OPTIONS", ""))
    line = [sys.executable, "-m", "pytest", "-p", "on_cluster", *options, *words]
    return subprocess.run(line, cwd=unpacked, env=environment).returncode


def test_each_exclusion_names_a_documented_difference():
    page = (ROOT / "docs/reference/sqlite-differences.md").read_text()
    suites = tomllib.loads((HERE / "exclusions.toml").read_text())

    assert {row for suite in suites.values() for row in suite} <= set(
        re.findall(r"^\| `([\w-]+)` \|", page, re.MULTILINE)
    )


def test_aiosqlite(tmp_path):
    import aiosqlite

    async def story():
        async with aiosqlite.connect(tmp_path / "app.db") as db:
            db.row_factory = aiosqlite.Row
            db.isolation_level = "IMMEDIATE"
            await db.create_function("twice", 1, lambda n: 2 * n)
            await db.execute("CREATE TABLE t (n)")
            cursor = await db.execute("INSERT INTO t VALUES (21)")
            assert (cursor.lastrowid, cursor.rowcount, db.total_changes, db.in_transaction) == (1, 1, 1, True)
            await db.commit()
            await db.set_progress_handler(lambda: 0, 1000)
            async with db.execute("SELECT twice(n) AS answer FROM t") as cursor:
                assert [row["answer"] async for row in cursor] == [42]
            assert 'INSERT INTO "t" VALUES(21);' in [line async for line in db.iterdump()]

    try:
        with dbaccessor.sqlite3.redirect(tmp_path / "app.db", tmp_path / "data", f"127.81.{os.getpid() % 250}.9"):
            asyncio.run(story())
    finally:
        dbaccessor.close_all()


def test_peewee(follower, tmp_path):
    # Its runner takes the classes of unittest that this module imports.
    words = ["-o", "python_classes=", "-o", "python_functions=", "tests/__init__.py"]

    assert run_suite("peewee", "3.17.7", words, follower, tmp_path) == 0


@pytest.mark.needs("rsync")  # Without it, two tests that must fail return early.
def test_diskcache(follower, tmp_path):
    # The source package lacks the Django project and the tutorial that these tests read.
    words = ["tests", "--ignore=tests/test_djangocache.py", "--deselect=tests/test_doctest.py::test_tutorial"]

    assert run_suite("diskcache", "5.6.4", words, follower, tmp_path) == 0


def test_sqlite_utils(follower, tmp_path):
    assert run_suite("sqlite_utils", "4.4", ["tests"], follower, tmp_path) == 0
