"""Helpers for tests that run the same scenario on a cluster and on sqlite3."""

import sqlite3

TABLE = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT UNIQUE)"
INSERT = "INSERT INTO t (name) VALUES (?)"


def outcome(call, *arguments):
    try:
        cursor = call(*arguments)
    except sqlite3.Error as error:
        return error.sqlite_errorname
    return cursor.fetchall(), cursor.description, cursor.rowcount
