"""A backup has every database that exists, listed or not, and no deleted one."""

from contextlib import closing

import pytest

from clusters.embedded import FIRST, insert, on_one
from dbaccessor import errors
from dbaccessor.backup import archive, checking
from dbaccessor.cli import entry_point, restores


def test_backup_has_unlisted_databases_but_no_deleted_ones(cluster, tmp_path):
    async def play(accessor):
        controller = accessor.database("controller")
        for name in ("kept", "deleted", "half-deleted", "half-recreated"):
            await accessor.create_database(name, [FIRST])
            await accessor.database(name).execute("INSERT INTO parent VALUES (1, ?)", (f"row of {name}",))
        await accessor.delete_database("deleted")
        await controller.execute("DELETE FROM namespace_list WHERE namespace = 'half-deleted'")
        await controller.execute(
            "UPDATE namespace_list SET incarnation = 'new', complete = 'creating' WHERE namespace = 'half-recreated'"
        )
        await accessor._running.databases.unlisted("billing").execute("CREATE TABLE invoice AS SELECT 'row of billing'")

        await accessor.backup(tmp_path / "all.tar")
        assert "billing" in (await accessor.backup(tmp_path / "part.tar", "kept")).left_out
        with pytest.raises(errors.Refused, match="empty"):
            await accessor.backup(tmp_path / "all.tar", [])

    on_one(cluster, play)

    saved = checking.check(tmp_path / "all.tar").databases
    assert [entry.name for entry in saved] == ["controller", "half-recreated", "kept", "billing"]
    content = (tmp_path / "all.tar").read_bytes()
    assert (content.count(b"row of kept"), content.count(b"row of half"), content.count(b"row of deleted")) == (1, 0, 0)
    assert entry_point.main(["export", str(tmp_path / "all.tar"), str(tmp_path / "out"), "--database", "billing"]) == 0
    assert b"row of billing" in (tmp_path / "out").read_bytes()


def test_restored_unlisted_database_keeps_its_tables_when_it_is_created(cluster, tmp_path):
    async def save(accessor):
        await accessor._running.databases.unlisted("billing").execute("CREATE TABLE invoice AS SELECT 7")
        await accessor.backup(tmp_path / "all.tar")
        await accessor.create_database("later", [FIRST])
        await insert(accessor, "later", 1)

    async def read(accessor):
        await accessor.create_database("billing")
        assert await accessor.database("billing").scalar("SELECT * FROM invoice") == 7

    on_one(cluster, save)
    arguments = cluster.state_dir(0), tmp_path / "all.tar"
    with pytest.raises(errors.Refused, match="later.*--partial"):
        restores.restore(*arguments, restores.Target(None, put_aside=True, force=False))
    restores.restore(*arguments, restores.Target(None, put_aside=True, force=False, partial=True))

    on_one(cluster, read)


@pytest.mark.parametrize("kept", ["rowid > 3800", "rowid % 20 = 0"], ids=["free pages", "gaps in all pages"])
def test_a_backup_is_about_as_large_as_its_live_data(cluster, tmp_path, kept):
    rows = []

    async def play(accessor):
        await accessor.create_database("log")
        database = accessor.database("log")
        await database.execute(f"CREATE TABLE line AS SELECT randomblob(890) AS a FROM json_each('{[0] * 4000}')")
        await database.execute(f"DELETE FROM line WHERE NOT {kept}")
        rows.extend(await database.read("SELECT rowid, hex(a) FROM line"))
        await accessor.backup(tmp_path / "all.tar")

    on_one(cluster, play)

    file = checking.unpack(tmp_path / "all.tar", tmp_path).databases["log"]
    assert file.stat().st_size < 2 * len(rows) * 900
    with closing(archive.open_database(file)) as saved:
        assert saved.execute("SELECT rowid, hex(a) FROM line").fetchall() == list(map(tuple, rows))
