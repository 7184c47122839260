"""SQLAlchemy's own pytest plugin. Only test_suites.py runs this folder."""

import re

import pytest

pytest.register_assert_rewrite("sqlalchemy.testing.assertions")

from sqlalchemy.testing.plugin.pytestplugin import *  # noqa: E402, F403

# These use a second schema without asking whether there is one.
_WITH_SCHEMA = re.compile(r"test_check_constraint_\w+\[True|test_metadata\[.*-True\]")


def pytest_pyfunc_call(pyfuncitem):
    if _WITH_SCHEMA.match(pyfuncitem.name):
        pytest.skip("SQLite's schemas need ATTACH, which is not replicated")
