"""A plugin's schema patches on a real node, while its previous version may still run."""

import pytest

from clusters.embedded import on_one
from controller.plugins.patches import Patcher
from dbaccessor import errors, schema

FIRST = schema.parse("0001-a.sql", "CREATE TABLE t (a, b);")
HARMLESS = schema.parse(
    "0002-b.sql",
    "CREATE TABLE n (a INTEGER, b, c); INSERT INTO n SELECT *, 0 FROM t; DROP TABLE t; ALTER TABLE n RENAME TO t",
)
BREAKING = {
    "ALTER TABLE t RENAME a TO z": "it removes the column t.a",
    "ALTER TABLE t DROP b": "it removes the column t.b",
    "DROP TABLE t": "it removes the column t.a",
    "-- needs version 99\nUPDATE t SET a = 0": "it needs version 99",
}


def test_a_breaking_patch_waits_until_the_release_is_settled(cluster):
    async def play(accessor):
        databases, notes, settled = accessor._running.databases, {}, []

        async def note(subject, text):
            notes[subject.split()[1]] = text

        for n, (text, reason) in enumerate(BREAKING.items()):
            name, last, patcher = f"d{n}", schema.parse("0003-c.sql", text), Patcher(lambda: bool(settled), note)
            await databases.create(name, [FIRST])
            await databases.database(name).execute("INSERT INTO t VALUES (1, 2)")
            settled.clear()

            assert await patcher.create(databases, name, [FIRST, HARMLESS, last]) == (last,)
            assert (await databases.database(name).read("SELECT a, b, c FROM t")).rows == ((1, 2, 0),)
            assert (notes["0002-b.sql"], reason in notes["0003-c.sql"], patcher.waiting) == ("has run", True, {name})
            assert await patcher.create(databases, f"new{n}", [FIRST, HARMLESS, last]) == ()

            settled.append(True)
            assert await patcher.create(databases, name, [FIRST, HARMLESS, last]) == ()
            assert await databases.database(name).scalar("SELECT count(*) FROM schema_patch") == 3

        settled.clear()
        with pytest.raises(errors.Refused, match="already exists"):
            await patcher.create(databases, "bad", [FIRST, schema.parse("0002-b.sql", "CREATE TABLE t (a)")])
        assert (notes["0001-a.sql"], notes["0002-b.sql"]) == ("has run", None)

    on_one(cluster, play)
