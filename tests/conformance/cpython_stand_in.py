"""Runs CPython's sqlite3 tests on `dbaccessor.sqlite3`.

The arguments are the directory that contains test_sqlite3, and a member's arguments as JSON.

Further arguments are names of modules, classes or tests, such as `test_hooks.CollationTests`, for a partial run.
"""

import json
import sys
import tomllib
import types
from pathlib import Path

import cpython_verdict
from databases import Databases

from dbaccessor import sqlite3 as stand_in

# test_cli is left out, because it tests the standard module's shell.
MODULES = """
    test_backup test_dbapi test_dump test_factory test_hooks test_regression test_transactions test_types
    test_userfunctions
"""
EXCLUDED = tomllib.loads(Path(__file__).with_name("exclusions.toml").read_text())["cpython"]

databases = Databases(json.loads(sys.argv[2]))


def main():
    databases.connect(":memory:").execute("SELECT 1")  # Our own modules import the real sqlite3 now.
    path = sys.modules["sqlite3"].__path__
    sys.modules["sqlite3"] = replacement = types.ModuleType("sqlite3")
    vars(replacement).update(connect=databases.connect, __path__=path, __getattr__=lambda name: getattr(stand_in, name))
    selection = sys.argv[3:]
    return cpython_verdict.run(
        selection or MODULES.split(),
        exclusions=EXCLUDED.values(),
        after_each=databases.abandon_all,
        is_complete=not selection,
    )


if __name__ == "__main__":
    sys.exit(main())
