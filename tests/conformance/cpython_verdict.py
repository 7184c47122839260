"""Runs CPython's sqlite3 tests, and checks their failures against a list of exclusions."""

import fnmatch
import sys
import unittest

import test


def run(names, *, exclusions, after_each, is_complete=True):
    """Run these modules, classes or tests of test_sqlite3, print the outcome, and return the exit status.

    Each item of `exclusions` is a string of test name patterns. In a complete run, each pattern must match a failing
    test, so that no exclusion outlives its reason.
    """

    class Result(unittest.TestResult):
        def stopTest(self, test):
            super().stopTest(test)
            after_each()

    test.__path__.insert(0, sys.argv[1])  # This Python may ship the tests of another patch release.
    suite = unittest.defaultTestLoader.loadTestsFromNames(f"test.test_sqlite3.{name}" for name in names)
    cases = list(_cases(suite))
    result = unittest.TestSuite(cases).run(Result())

    failures = {_name(case): text for case, text in result.errors + result.failures}
    patterns = [pattern for text in exclusions for pattern in text.split()]
    excluded = {name for pattern in patterns for name in fnmatch.filter(failures, pattern)}
    stale_patterns = [pattern for pattern in patterns if is_complete and not fnmatch.filter(failures, pattern)]
    for name in sorted(failures.keys() - excluded):
        print(f"FAILED {name}\n{failures[name]}")
    for pattern in stale_patterns:
        print(f"EXCLUDED, but does not fail: {pattern}")
    passed = len(cases) - len(failures) - len(result.skipped)
    print(f"{passed} passed, {len(excluded)} excluded, {len(result.skipped)} skipped by CPython")
    return int(bool(failures.keys() - excluded or stale_patterns or not passed))


def _cases(suite):
    for item in suite:
        yield from _cases(item) if isinstance(item, unittest.TestSuite) else [item]


def _name(case):
    return ".".join(getattr(case, "test_case", case).id().split(".")[-2:])
