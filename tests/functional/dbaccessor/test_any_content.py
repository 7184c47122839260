"""Random schemas and rows still match SQLite's after import, snapshot, restart, join, backup, restore and export.

The reference is a plain file on the engine's SQLite. The default run uses one seed. The long test tries fresh seeds for
HA_CONTROLLER_CONTENT_SECONDS, or repeats those in HA_CONTROLLER_SEEDS.
"""

from __future__ import annotations

import contextlib
import functools
import random
import re
import shutil
import sqlite3
from pathlib import Path

import pytest

from clusters import carriers
from dbaccessor.dqlite import udf_loader
from dbaccessor.sql.tokens import quoted
from samples import random_sql, seeds
from system import engine_sqlite3

udf_loader.load("sqlalchemy")  # It gives the nodes REGEXP, which backup and restore lack.


def plain(path: Path) -> contextlib.closing[sqlite3.Connection]:
    database = engine_sqlite3.load().connect(path, isolation_level=None)
    database.create_function("regexp", 2, lambda pattern, text: bool(re.search(pattern, text)), deterministic=True)
    database.executescript("PRAGMA foreign_keys = ON; PRAGMA synchronous = OFF")
    return contextlib.closing(database)


def run(database: sqlite3.Connection, sql: str, values: tuple[object, ...] = ()) -> carriers.Rows | None:
    with contextlib.suppress(database.Error):
        return database.execute(sql, values).fetchall()
    return None


def play(seed: int, folder: Path, kind: type[carriers.Nodes | carriers.Services], statements: int) -> None:
    script, choose = random_sql.Script(seed), random.Random(seed).choice
    with plain(folder / "source") as reference, contextlib.closing(kind(folder)) as carrier:

        def write() -> None:
            for sql, values in script.take(statements):
                assert carrier.write(sql, values) == run(reference, sql, values), f"seed {seed}: {sql}"

        def compare(step: str, query: random_sql.Query = carrier.read) -> None:
            found, wanted = random_sql.describe(query), random_sql.describe(functools.partial(run, reference))
            wrong = [key for key in {**found, **wanted} if found.get(key) != wanted.get(key)]
            shown = {key: (str(found.get(key))[:300], str(wanted.get(key))[:300]) for key in wrong}
            assert not wrong, f"seed {seed}, after the {step}: {shown}"

        reference.executescript(
            f"PRAGMA page_size = {choose((512, 4096, 65536))}; PRAGMA auto_vacuum = {choose((0, 0, 1, 2))};"
            f"PRAGMA encoding = '{choose(('UTF-8', 'UTF-8', 'UTF-16le', 'UTF-16be'))}';"
            f"PRAGMA journal_mode = {choose(('WAL', 'MEMORY'))}"
        )
        for sql, values in script.take(choose((1, statements))):
            run(reference, sql, values)
        # An import refuses a file with an unknown collation, or without tables.
        for (name,) in reference.execute("SELECT name FROM sqlite_schema WHERE sql GLOB '*COLLATE miss*'").fetchall():
            reference.execute(f"DROP TABLE {quoted(name)}")
        if not reference.execute("SELECT 1 FROM sqlite_schema").fetchall():
            reference.execute("CREATE TABLE only_table (n)")
        # The import uses Python's SQLite, which would not see the locks of the reference.
        for file in list(folder.glob("source*")):
            shutil.copy(file, folder / f"imported-{file.name}")
        carrier.import_file(folder / "imported-source")
        compare("import")
        write()
        carrier.snapshot()
        write()
        carrier.restart()
        compare("restart")
        carrier.join()
        compare("join")
        carrier.back_up(folder / "backup.tar")
        carrier.restore(folder / "backup.tar")
        compare("restore")
        write()
        carrier.export(folder / "exported")
        with plain(folder / "exported") as exported:
            if kind is carriers.Services:  # The command has computed the indexes with Python's SQLite.
                run(exported, "REINDEX")
            compare("export", functools.partial(run, exported))


def test_random_content_equals_that_of_sqlite3_after_each_step(tmp_path: Path):
    play(1, tmp_path, carriers.Nodes, 60)


@pytest.mark.long
@pytest.mark.timeout(seeds.CONTENT_SECONDS + 900)
def test_random_content_with_fresh_seeds(tmp_path: Path):
    """Every tenth seed runs on whole members."""
    for seed in seeds.fresh():
        (folder := tmp_path / str(seed)).mkdir()
        play(seed, folder, carriers.Nodes if seed % 10 else carriers.Services, 150)
        shutil.rmtree(folder)
