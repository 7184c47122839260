"""Runs CPython's tests of sqlite3 on the stand-in. Arguments: the folder above test_sqlite3, and a member as JSON.

Further arguments are names of modules, classes or tests, such as `test_hooks.CollationTests`, for a partial run.
"""

import fnmatch
import json
import sys
import tomllib
import types
import unittest
from pathlib import Path

import test
from databases import Databases

from dbaccessor import sqlite3 as stand_in

# test_cli is left out, because it tests the standard module's shell.
MODULES = """
    test_backup test_dbapi test_dump test_factory test_hooks test_regression test_transactions test_types
    test_userfunctions
"""
EXCLUDED = tomllib.loads(Path(__file__).with_name("exclusions.toml").read_text())["cpython"]

databases = Databases(json.loads(sys.argv[2]))


class Result(unittest.TestResult):
    def stopTest(self, test):
        super().stopTest(test)
        databases.abandon_all()


def cases(suite):
    for each in suite:
        yield from cases(each) if isinstance(each, unittest.TestSuite) else [each]


def name(case):
    return ".".join(getattr(case, "test_case", case).id().split(".")[-2:])


def main():
    databases.connect(":memory:").execute("SELECT 1")  # Our own modules import the real sqlite3 now.
    path = sys.modules["sqlite3"].__path__
    sys.modules["sqlite3"] = ours = types.ModuleType("sqlite3")
    vars(ours).update(connect=databases.connect, __path__=path, __getattr__=lambda name: getattr(stand_in, name))
    test.__path__.insert(0, sys.argv[1])  # This Python may bring tests of another patch release.
    names = [f"test.test_sqlite3.{each}" for each in sys.argv[3:] or MODULES.split()]
    found = list(cases(unittest.defaultTestLoader.loadTestsFromNames(names)))
    result = unittest.TestSuite(found).run(Result())

    failures = {name(case): text for case, text in result.errors + result.failures}
    patterns = [pattern for row in EXCLUDED.values() for pattern in row.split()]
    excluded = {each for pattern in patterns for each in fnmatch.filter(failures, pattern)}
    # Each exclusion must fail, so that the list never outlives its reasons.
    needless = [] if sys.argv[3:] else [pattern for pattern in patterns if not fnmatch.filter(failures, pattern)]
    for each in sorted(failures.keys() - excluded):
        print(f"FAILED {each}\n{failures[each]}")
    for pattern in needless:
        print(f"EXCLUDED, but does not fail: {pattern}")
    passed = len(found) - len(failures) - len(result.skipped)
    print(f"{passed} passed, {len(excluded)} excluded, {len(result.skipped)} skipped by CPython")
    return bool(failures.keys() - excluded or needless or not passed)


if __name__ == "__main__":
    sys.exit(main())
