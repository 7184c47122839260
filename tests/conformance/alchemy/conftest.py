"""SQLAlchemy's own pytest plugin. Only test_suites.py runs this directory."""

import re

import pytest

pytest.register_assert_rewrite("sqlalchemy.testing.assertions")

from sqlalchemy.testing.plugin.pytestplugin import *  # noqa: E402, F403

# These tests use a second schema without checking that one exists.
_WITH_SCHEMA = re.compile(r"test_check_constraint_\w+\[True|test_metadata\[.*-True\]")


def pytest_pyfunc_call(pyfuncitem):
    if _WITH_SCHEMA.match(pyfuncitem.name):
        pytest.skip("SQLite's schemas need ATTACH, which is not replicated")
