"""The engine builds with the fallback SQLite, reports that, and exchanges data with the default build."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from engine import cache, download, recipe, sources

import dbaccessor
from clusters import served_members
from dbaccessor.dqlite import library_file

ADDRESS = f"127.80.{os.getpid() % 250}.51"
SCHEMA = """
CREATE TABLE item (price REAL, details, added DEFAULT CURRENT_TIMESTAMP);
CREATE INDEX by_label ON item ('EUR ' || price, details ->> 'color');
CREATE VIRTUAL TABLE search USING fts5(body);
CREATE VIRTUAL TABLE area USING rtree(id, low, high);
"""
ADD_ROWS = """
INSERT INTO item (price, details) VALUES (0.1 + 0.2, jsonb('{"color": "red"}'));
INSERT INTO search VALUES ('red fox');
INSERT INTO area VALUES (NULL, 1, 2);
"""
SUMMARY = """
SELECT
    sqlite_version(),
    (SELECT count(*) FROM item WHERE 'EUR ' || price = 'EUR 0.3' AND details ->> 'color' = 'red'),
    (SELECT count(*) FROM search('fox')),
    (SELECT count(*) FROM area WHERE low < 2),
    (SELECT group_concat(integrity_check) FROM pragma_integrity_check)
"""

pytestmark = [pytest.mark.needs("tclsh"), pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def engines():
    """Build both engines. `recipe.build` would prefer the pinned SQLite, so the fallback is built directly."""
    fallback = sources.FALLBACK_SQLITE
    with cache.lock():
        wanted = [fallback if source == sources.SQLITE else source for source in sources.ALL]
        files = download.obtain_all(wanted, cache.folder())
        entry = cache.fill(
            recipe._engine_entry((), fallback), lambda target: recipe._build_engine(target, print, files, fallback, ())
        )
    return {sources.SQLITE: library_file.path(), fallback: str(entry / recipe.LIBRARY)}


def command(engine: str, *words: str | Path) -> str:
    environment = os.environ | {library_file.LIBRARY_VARIABLE: engine}
    return subprocess.check_output([sys.executable, "-m", "dbaccessor", *words], env=environment, text=True, timeout=90)


@pytest.mark.parametrize(
    "builds", [(sources.SQLITE, sources.FALLBACK_SQLITE), (sources.FALLBACK_SQLITE, sources.SQLITE)]
)
def test_a_state_directory_and_a_backup_move_to_the_other_build(engines, builds, tmp_path):
    def add_rows(sqlite, directory, script=ADD_ROWS):
        """Return the row counts after this build has served the directory. Also write a backup."""
        log = tmp_path / f"{directory.name}-{sqlite.version}.log"
        variables = {library_file.LIBRARY_VARIABLE: engines[sqlite]}
        with served_members.ready_member(directory, ADDRESS, variables=variables, log=log):
            db = dbaccessor.connect(directory)
            db.executescript(script)
            version, *counts, integrity = db.execute(SUMMARY).fetchone()
            command(engines[sqlite], "backup", directory, tmp_path / f"{sqlite.version}.tar")
            reports = (command(engines[sqlite], "status", directory), log.read_text())
        assert (version, integrity) == (sqlite.version, "ok")
        assert {"lacks security fixes" in report for report in reports} == {sqlite == sources.FALLBACK_SQLITE}
        return counts

    first, second = builds

    assert add_rows(first, tmp_path / "data", SCHEMA + ADD_ROWS) == [1, 1, 1]
    assert add_rows(second, tmp_path / "data") == [2, 2, 2]
    command(engines[first], "restore", tmp_path / "new", tmp_path / f"{second.version}.tar", "--member", ADDRESS)
    assert add_rows(first, tmp_path / "new") == [3, 3, 3]


@pytest.mark.parametrize(
    "name",
    [
        "dqlite/test_sqlite_patches.py",
        "dqlite/test_replace_patch.py",
        "dqlite/test_deep_statements.py",
        "client/test_concurrent.py",
    ],
)
def test_the_patches_also_work_on_the_fallback(engines, name):
    environment = os.environ | {library_file.LIBRARY_VARIABLE: engines[sources.FALLBACK_SQLITE]}
    tests = Path(__file__).parents[1] / "functional/dbaccessor" / name

    done = subprocess.run([sys.executable, "-m", "pytest", "-q", "-m", "not long", tests], env=environment, check=False)

    assert done.returncode == 0
