"""Runs CPython's sqlite3 tests on our DB-API.

The arguments are the directory that contains test_sqlite3, and a member's arguments as JSON.
"""

import collections
import contextlib
import itertools
import json
import os
import sqlite3
import sys
import types

import cpython_verdict

from dbaccessor import dbapi

MODULES = ("test_dbapi", "test_factory", "test_transactions", "test_types")
# The tests that cannot pass, by reason. Each of them must fail, so that this list never outlives its reasons.
EXCLUDED = {
    "They open a file, or give sqlite3's arguments by position. Our first arguments name the cluster.": """
        OpenTests.* *.test_failed_open *.test_error_code_on_exception *_positional_arg* *.test_connection_*reinit
        MultiprocessTests.*""",
    "They need SQLite in this process, and get NotSupportedError.": """
        BlobTests.* SerializeTests.* *.test_interrupt *.test_connection_config""",
    "libdqlite would cut a text at NUL, so it is refused.": """
        *WithEmbeddedZeroBytes.* *.test_execute_arg_string_with_zero_byte *.test_string_with_null_character""",
    "PRAGMA count_changes is refused.": "SpecialCommandTests.test_pragma",
    "As documented since 0.3.0, what is refused before it is sent raises ProgrammingError.": """
        *.test_script_syntax_error *.test_cursor_executescript_with_* *.test_string_with_surrogates
        *.test_too_large_int""",
    "As documented since 0.3.0, a query begins no transaction and takes no lock, and a script commits.": """
        *.test_autocommit_disabled* *.test_autocommit_enabled_then_disabled *.test_autocommit_enabled_executescript""",
    "After a lost transaction, commit() must not seem to succeed.": "*.test_on_conflict_rollback_*",
    "Named parameters need a dict, as from Python 3.14 on.": "*.test_execute_named_param_and_sequence",
    "They expect a warning or a deprecated name. We store dates as the same text, without a warning.": """
        DateTimeTests.test_sqlite_* DateTimeTests.test_date_time_* *.test_deprecated_version
        *.test_connection_resource_warning""",
    "They test sqlite3.adapt and sqlite3.Row themselves, which know neither our exceptions nor our cursor.": """
        ObjectAdaptationTests.test_defect_* ObjectAdaptationTests.test_missing_* *.test_row_no_description""",
    "They test the C types: calling a connection, or using one whose __init__ has not run.": """
        *.test_closed_call *.test_disallow_instantiation *.test_uninit_operations""",
    "Threads may share our connections but not our cursors, which is level 2.": "*.test_thread_safety",
}

_numbers = itertools.count()
_files = collections.defaultdict(lambda: f"test-{next(_numbers)}")
_opened = contextlib.ExitStack()


def connect(database, **options):
    """Give each file, and each connection to :memory:, a new database. Two of our defaults differ from sqlite3's."""
    name = f"test-{next(_numbers)}" if database == ":memory:" else _files[os.fspath(database)]
    options = {"isolation_level": "", "check_same_thread": True, **options}
    connection = dbapi.connect(**json.loads(sys.argv[2]), database=name, **options)
    _opened.callback(connection._session.abandon)  # A test may leave its transaction open.
    return connection


def close_all():
    _opened.close()
    _files.clear()


def main():
    connect(":memory:").execute("SELECT 1")  # Our own modules import the real sqlite3 now.
    sys.modules["sqlite3"] = replacement = types.ModuleType("sqlite3")
    vars(replacement).update(connect=connect, Row=sqlite3.Row, __getattr__=lambda name: getattr(dbapi, name))
    return cpython_verdict.run(MODULES, exclusions=EXCLUDED.values(), after_each=close_all)


if __name__ == "__main__":
    sys.exit(main())
