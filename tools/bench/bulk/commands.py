"""The bulk workloads that run a command. Their times include the command's startup."""

from __future__ import annotations

import contextlib
import dataclasses
import secrets
import subprocess
import sys
from pathlib import Path

from psycopg import conninfo

from bench.bulk import statements
from bench.bulk.trial import CREATE_ITEM, DATABASE, Trial
from bench.cluster import BenchError
from bench.drivers import postgres
from bench.drivers.worker import FILE, Target


def load_dump(trial: Trial) -> None:
    dump = f"BEGIN;\n{CREATE_ITEM};\n{statements.insert_script(trial)}COMMIT;\n"
    (file := trial.folder / "dump.sql").write_text(dump)
    with trial.timed():
        if trial.is_postgres:
            postgres.run_client("psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file", file, _dbname(trial))
        else:
            _run_ours("sql", trial.target.place, "--write", "--database", DATABASE, stdin=file)
    trial.check_items(trial.items())


def import_file(trial: Trial) -> None:
    if trial.is_postgres:
        trial.create_items(is_filled=True)
        archive = trial.folder / "archive"
        postgres.run_client("pg_dump", "--format=custom", "--file", archive, _dbname(trial))
        trial.drop_tables()
        with trial.timed():
            postgres.run_client("pg_restore", "--single-transaction", _dbname(trial), archive)
        trial.check_items(trial.items())
        return
    database = f"imported-{secrets.token_hex(4)}"
    with Target(FILE, str(trial.folder)).connect(database) as db:
        dataclasses.replace(trial, db=db).create_items(is_filled=True)
    with trial.timed():
        _run_ours("import", trial.target.place, str(trial.folder / f"{database}.sqlite"), "--database", database)
    with trial.target.connect(database) as db:
        dataclasses.replace(trial, db=db).check_items(trial.items())


def _dbname(trial: Trial) -> str:
    return f"--dbname={conninfo.make_conninfo(**trial.target.arguments(DATABASE))}"


def _run_ours(*arguments: str, stdin: Path | None = None) -> None:
    command = [sys.executable, "-m", "dbaccessor", *arguments]
    with stdin.open("rb") if stdin else contextlib.nullcontext(subprocess.DEVNULL) as source:
        result = subprocess.run(command, stdin=source, capture_output=True, text=True, timeout=120, check=False)
    if result.returncode:
        raise BenchError(f"dbaccessor {arguments[0]} failed: {result.stderr.strip()}")
