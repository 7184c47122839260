"""The workload of `fault_run.bank_client` that adds many megabytes to some transfers, and checks them."""

from __future__ import annotations

import random

from dbaccessor import dbapi

SCHEMA = "CREATE TABLE archive (id INTEGER PRIMARY KEY, number INTEGER, total INTEGER, body TEXT);"
# Neighbouring rows differ, and so do successive versions of a row, so a misplaced or outdated page is noticed.
_BODY = "printf('%.*c', 65000, char(65 + ({number} + id) % 26))"
_INSERT = f"""
    WITH RECURSIVE n (id) AS (VALUES (1) UNION ALL SELECT id + 1 FROM n WHERE id < ?2)
    INSERT INTO archive SELECT id, ?1, ?2, {_BODY.format(number="?1")} FROM n
"""
# The number of rows, and whether they are exactly those that one committed transfer wrote.
CHECK = f"""
    SELECT count(*), min(number) = max(number) AND count(*) = max(total) AND min(body = {_BODY.format(number="number")})
        AND max(number) <= (SELECT max(number) FROM transfer)
    FROM archive
"""


def rewrite(db: dbapi.Connection, number: int, choose: random.Random) -> int:
    """Replace the archive within the transaction of this transfer. Return its size in MiB."""
    mib = choose.choice((2, 2, 8, 8, 32))
    db.execute("DELETE FROM archive")
    db.execute(_INSERT, (number, 16 * mib))
    return mib
