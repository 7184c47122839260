"""The rows of the manual's table of differences from sqlite3: how to show each one, and how to recognize it."""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable
from typing import NamedTuple
from unittest import mock

from dbaccessor.client.sync.connection import SyncConnection
from models.sqlite3_twins import Mismatch


class Difference(NamedTuple):
    """One documented difference. Only the last call in `example` has a mismatch."""

    explains: Callable[[Mismatch], object]
    example: list


def _sql(*statements):
    return [f"cursor.execute({sql!r}).fetchall()" for sql in statements]


def _refused(pattern):
    """Recognize an error from our drop-in replacement."""
    return lambda it: re.match(f"raises .*({pattern})", it.ours["result"])


def _is_empty_write(it):
    """Recognize that only one side has locked or committed for a write that has no effect."""
    if it.aspect == "has committed":
        # After a failed write, sqlite3 commits the restored pages. The leader never sees that write.
        return it.ours[it.aspect] or it.ours["content"] == it.theirs["content"]
    needs_no_lock = "SQLITE_ERROR" in it.theirs["result"] or "IF NOT EXISTS" in it.call
    is_refused = re.search("SQLITE_BUSY|SQLITE_READONLY", it.ours["result"])
    has_locked = it.ours["is locked"] if it.aspect == "is locked" else is_refused
    return needs_no_lock and has_locked and re.search("INSERT|UPDATE|DELETE|CREATE|ALTER|DROP", it.call)


def _calls(text):
    """Recognize the result of a call that the random programs never make."""
    return lambda it: it.aspect == "result" and text in it.call


def _has_stale_counters(it):
    has_failed = it.theirs["result"].startswith("raises")
    has_ignored = it.call.startswith("cursor.executemany('INSERT OR IGNORE")
    return (it.aspect == "new changes" and has_failed) or (it.aspect == "counters" and (has_failed or has_ignored))


def _has_failed_in_part(it):
    is_refused = "OR FAIL" in it.call and "IntegrityError" in it.theirs["result"]
    return is_refused and it.aspect in ("content", "has committed") and it.theirs["db.in_transaction"] == "False"


def _lose_leader(db, **_):
    """Read something that a replay cannot reproduce, then drop the connection to the leader, if there is one."""
    db.execute("SELECT random() FROM item").fetchall()
    if session := getattr(db, "_session", None):
        (session._snapshot._route if session._snapshot else session._route).close_borrowed()


def _commit_without_leader(db, **_):
    _lose_leader(db)
    db.commit()


def _commit_after_ctrl_c(db, **_):
    with contextlib.suppress(KeyboardInterrupt), mock.patch.object(SyncConnection, "send") as send:
        send.side_effect = KeyboardInterrupt
        db.execute("SELECT * FROM item").fetchall()
    db.commit()


@contextlib.contextmanager
def _file_with_table(sqlite3, place):
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        file = f"{folder}/app.db"
        if hasattr(sqlite3, "redirect"):
            stack.enter_context(sqlite3.redirect(file, **place))
        stack.enter_context(contextlib.closing(sys.modules["sqlite3"].connect(file))).execute("CREATE TABLE t (a)")
        yield file


def _look_for_file(sqlite3, place, **_):
    with _file_with_table(sqlite3, place) as file:
        return os.stat(file).st_size > 1024


def _read_in_another_process(sqlite3, place, **_):
    with _file_with_table(sqlite3, place) as file:
        program = f"import sqlite3; sqlite3.connect({file!r}).execute('SELECT * FROM t')"
        return subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60).returncode


def _count_reports_of_failing_trace(db, sqlite3, **_):
    with contextlib.ExitStack() as stack:
        report = stack.enter_context(mock.patch.object(sys, "unraisablehook"))
        stack.callback(sqlite3.enable_callback_tracebacks, False)
        stack.callback(db.set_trace_callback, None)
        sqlite3.enable_callback_tracebacks(True)
        db.set_trace_callback(lambda _: 1 / 0)
        db.execute("SELECT 1").fetchall()
        return report.call_count


_DELETE = "DELETE FROM tag"
_VERSION = "db.execute('PRAGMA data_version').fetchall()"

DIFFERENCES = {
    "python-functions": Difference(
        _refused("defined in Python"), ["db.create_function('own', 0, int)", *_sql("UPDATE item SET size = own()")]
    ),
    "in-process-methods": Difference(_refused(r"\(\) is not supported"), ["db.blobopen('item', 'name', 1)"]),
    "no-file": Difference(_calls("look_for_file"), [_look_for_file]),
    "other-processes": Difference(_calls("another_process"), [_read_in_another_process]),
    "callback-errors": Difference(_calls("failing_trace"), [_count_reports_of_failing_trace]),
    "attach": Difference(_refused("ATTACH"), _sql("ATTACH ':memory:' AS second")),
    "vacuum": Difference(_refused("VACUUM"), _sql("VACUUM INTO ':memory:'")),
    "temporary-objects": Difference(_refused("temporary"), _sql("CREATE TEMP TABLE t (a)")),
    "drop-cascade": Difference(_refused("would delete"), _sql("PRAGMA foreign_keys = ON", "DROP TABLE item")),
    "nul-in-text": Difference(_refused("text with NUL"), ["cursor.execute('SELECT ?', ['a\\0b']).fetchall()"]),
    "pragmas": Difference(_refused("PRAGMA .* is always"), _sql("PRAGMA ignore_check_constraints = ON")),
    "data-version": Difference(_calls("data_version"), [f"{_VERSION} == block(db, {_DELETE!r}) + {_VERSION}"]),
    "counters": Difference(_has_stale_counters, _sql("INSERT INTO item (name) VALUES ('new'), ('a')")),
    "eager-queries": Difference(_calls(").rowcount"), [f"cursor.execute('{_DELETE} RETURNING name').rowcount"]),
    "snapshots": Difference(_refused("snapshot was lost"), [*_sql("BEGIN"), _lose_leader, *_sql("SELECT * FROM tag")]),
    "empty-writes": Difference(_is_empty_write, _sql("BEGIN", "CREATE TABLE IF NOT EXISTS item (id)")),
    "or-fail": Difference(_has_failed_in_part, ["db.executescript('INSERT OR FAIL INTO item (id) VALUES (3), (1)')"]),
    "interrupted-statement": Difference(_calls("ctrl_c"), [*_sql(_DELETE), _commit_after_ctrl_c]),
    "failed-commit": Difference(_calls("without_leader"), [*_sql(_DELETE), _commit_without_leader]),
    "limits": Difference(_refused("limit cannot"), ["db.setlimit(sqlite3.SQLITE_LIMIT_COLUMN, 99)"]),
    "reserved-names": Difference(_refused("schema_commit_mark"), _sql("CREATE TABLE schema_commit_mark (a)")),
    "sqlite-version": Difference(_calls("sqlite_version"), _sql("SELECT sqlite_version()")),
    "python-types": Difference(_calls("__import__"), ["__import__('sqlite3').Connection.execute(db, 'SELECT 1')"]),
}
