"""Schema patches on real nodes: applied in order, once, and only if every controller's version allows them."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, cast

import pytest

from clusters.embedded import CONTRACT, FIRST, SECOND, OnHandles, PrecededDatabase, insert, on_one
from clusters.loopback import Cluster
from dbaccessor import errors, schema
from dbaccessor.accessor import DbAccessor
from dbaccessor.client.aio.database import Database, Transaction
from dbaccessor.schema import Patch
from dbaccessor.sql import internal_tables
from message_facts import with_facts


@pytest.fixture
def cluster(tmp_path: Path):
    with Cluster(tmp_path, 82) as made:
        yield made


def test_failed_patch_is_rolled_back_and_retried(cluster: Cluster):
    broken = Patch(2, "0002-broken.sql", ("CREATE TABLE half (a)", "CREATE TABLE parent (a)"))

    async def play(accessor: DbAccessor) -> None:
        with pytest.raises(errors.Refused, match=r"0002-broken\.sql: .*already exists"):
            await accessor.create_database("m", [FIRST, broken])
        await accessor.create_database("m", [FIRST, SECOND])
        found = await accessor.database("m").read("SELECT count(*) FROM sqlite_schema WHERE name IN ('half', 'child')")
        assert found.rows == ((1,),)

    on_one(cluster, play)


def test_patch_that_rebuilds_a_table_keeps_referring_rows(cluster: Cluster):
    """SQLite alters a column by create, copy, drop and rename. Foreign keys would delete or null the referring rows."""
    tables = """CREATE TABLE customer (id INTEGER PRIMARY KEY, credit TEXT);
    CREATE TABLE purchase (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES customer (id) ON DELETE CASCADE);
    CREATE TABLE visit (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES customer (id) ON DELETE SET NULL);
    INSERT INTO customer VALUES (1, '5'), (2, '6'), (3, '7');
    INSERT INTO purchase VALUES (10, 1), (11, 2), (12, 3);
    INSERT INTO visit VALUES (20, 1);"""
    rebuild = """CREATE TABLE customer_new (id INTEGER PRIMARY KEY, credit INTEGER NOT NULL);
    INSERT INTO customer_new SELECT id, credit FROM customer;
    DROP TABLE customer;
    ALTER TABLE customer_new RENAME TO customer;"""
    patches = [
        schema.parse("0001-tables.sql", tables),
        schema.parse("0002-no-third.sql", "DELETE FROM customer WHERE id = 3"),  # With its purchase.
        schema.parse("0003-credit.sql", rebuild),
        schema.parse("0004-no-second.sql", "DELETE FROM customer WHERE id = 2"),
    ]
    loses = schema.parse(
        "0005-empty.sql",
        "CREATE TABLE c (id INTEGER PRIMARY KEY); DROP TABLE customer; ALTER TABLE c RENAME TO customer",
    )

    async def play(accessor: DbAccessor) -> None:
        database = accessor.database("shop")
        assert await accessor.create_database("shop", patches) == ()
        assert (await database.read("SELECT id, customer FROM purchase")).rows == ((10, 1),)
        assert (await database.read("SELECT id, customer FROM visit")).rows == ((20, 1),)
        with pytest.raises(
            errors.Refused, match=with_facts("0005-empty", "purchase", "missing rows", "customer", "visit")
        ):
            await accessor.create_database("shop", [*patches, loses])
        with pytest.raises(
            errors.Refused, match=r"0005-empty\.sql: dropping customer would .* 2 rows .* foreign_keys=F"
        ):
            await database.run(lambda tx: schema.apply(tx, [*patches, loses], own_version=1, lowest_version=1))
        assert (await database.read("SELECT credit FROM customer")).rows == ((5,),)

    on_one(cluster, play)


def test_patch_edited_after_it_ran_is_refused(cluster: Cluster):
    changed = Patch(1, FIRST.name, (FIRST.statements[0].replace("b TEXT", "c TEXT"),))
    commented = Patch(1, FIRST.name, (f"-- A table.\n{FIRST.statements[0]}",))

    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m", [FIRST])
        assert await accessor.create_database("m", [commented]) == ()
        with pytest.raises(errors.Refused, match=with_facts("0001-first.sql", "has changed", "new patch")):
            await accessor.create_database("m", [changed, SECOND])

        # The first release kept no digest, and did not say in the list which databases are complete.
        await accessor.database("m").run(lambda tx: tx.execute("ALTER TABLE schema_patch DROP COLUMN digest"))
        await accessor.database("controller").run(lambda tx: tx.execute("UPDATE namespace_list SET complete = ''"))
        assert await accessor.create_database("m", [FIRST]) == ()
        with pytest.raises(errors.Refused, match="has changed"):
            await accessor.create_database("m", [changed])

    on_one(cluster, play)


def test_duplicate_patch_number_raises_value_error(cluster: Cluster):
    again = Patch(1, "0001-again.sql", ("CREATE TABLE again (a)",))

    async def play(accessor: DbAccessor) -> None:
        for patches in ([FIRST, again], [SECOND]):
            with pytest.raises(ValueError, match="numbered consecutively from 0001"):
                await accessor.create_database("m", patches)
        assert await accessor.databases() == ("controller",)

    on_one(cluster, play)


def test_contracting_patch_waits_until_all_controllers_are_upgraded(cluster: Cluster):
    """While another controller reports version 1, the patch that it could not read waits. At version 2 it runs."""

    async def other(accessor: DbAccessor, version: int) -> None:
        async def write(tx: Transaction) -> None:
            await tx.execute(
                "INSERT INTO controller_node (controller_id, dqlite_node_id, name, dqlite_bind_address, generation,"
                " application) VALUES ('9', '9', 'controller-9-9', '', 1, ?)"
                " ON CONFLICT (controller_id) DO UPDATE SET application = excluded.application",
                (version,),
            )

        await accessor.database("controller").run(write)

    async def play(accessor: DbAccessor) -> None:
        await other(accessor, 1)
        assert await accessor.create_database("m", [FIRST, SECOND, CONTRACT]) == (CONTRACT,)
        await insert(accessor, "m", 1)
        await other(accessor, 2)
        last = OnHandles(lambda name: Database(accessor.database(name)._connector, name), version=2)
        assert await last.create("m", [FIRST, SECOND, CONTRACT]) == ()
        with pytest.raises(errors.Refused, match=with_facts("no column named b", "0003-contract.sql", "was applied")):
            await insert(accessor, "m", 2)
        assert await accessor.create_database("m", [FIRST, SECOND, CONTRACT]) == ()
        with pytest.raises(errors.Refused, match="no column named b"):
            await insert(accessor, "m", 2)

    on_one(cluster, play, version=2)

    async def older() -> None:
        async with DbAccessor(cluster.state_dir(0), version=1) as accessor:
            with pytest.raises(errors.Refused, match="requires version 2"):
                await accessor.create_database("m", [FIRST, SECOND])

    asyncio.run(older())


def test_old_controller_joining_just_before_a_patch_is_refused(cluster: Cluster):
    """The versions are read in one database and the patch runs in another: no transaction spans both."""

    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m", [FIRST, SECOND])

        async def an_old_one_comes() -> None:
            await accessor.database("controller").run(
                lambda tx: tx.execute(
                    "INSERT INTO controller_node (controller_id, dqlite_node_id, name, dqlite_bind_address, generation,"
                    " application) VALUES ('9', '9', 'controller-9-9', '127.0.0.9', 1, 1)"
                )
            )
            with pytest.raises(errors.Refused, match="requires version 2, but this is version 1"):
                await OnHandles(accessor.database, version=1).create("m", [FIRST, SECOND])

        between = PrecededDatabase(accessor.database("m"), an_old_one_comes)
        namespaces = OnHandles(lambda n: cast(Any, between) if n == "m" else accessor.database(n), version=2)
        assert await namespaces.create("m", [FIRST, SECOND, CONTRACT]) == ()
        assert between.overtaken
        # Whoever comes before is seen: nothing is raised for it, and the patch waits.
        assert await accessor.create_database("n", [FIRST, SECOND, CONTRACT]) == (CONTRACT,)
        assert await OnHandles(accessor.database, version=1).create("n", [FIRST, SECOND]) == ()

    on_one(cluster, play, version=2)


def test_patches_come_from_files_in_order(tmp_path: Path):
    (tmp_path / "0001-a.sql").write_text("CREATE TABLE a (x);\nCREATE TABLE b (x);\n")
    (tmp_path / "0002-b.sql").write_text("-- needs version 3\nDROP TABLE b;\n")
    assert schema.load(tmp_path) == (
        Patch(1, "0001-a.sql", ("CREATE TABLE a (x)", "CREATE TABLE b (x)")),
        Patch(2, "0002-b.sql", ("DROP TABLE b",), 3),
    )
    (tmp_path / "0004-d.sql").write_text("")
    with pytest.raises(ValueError, match="numbered"):
        schema.load(tmp_path)


@pytest.mark.parametrize(
    "text",
    [
        "-- Copyright of somebody\n-- needs version 3\nDROP TABLE b;\n",
        "\ufeff-- needs version 3\nDROP TABLE b;\n",
        "-- needs version: 3\nDROP TABLE b;\n",
        "-- needs version three\nDROP TABLE b;\n",
        "-- Needs version 3\nDROP TABLE b;\n",
        "-- needs version 3, as b goes\nDROP TABLE b;\n",
        "/* needs version 3 */\nDROP TABLE b;\n",
        "DROP TABLE b; -- needs version 3",
    ],
)
def test_needs_version_after_the_first_line_raises_value_error(text: str):
    with pytest.raises(ValueError, match=r"0002-b\.sql: .* must be the very first line"):
        schema.parse("0002-b.sql", text)


def test_needs_version_is_parsed_with_any_line_ending():
    for text in ("-- needs version 3", "-- needs version 3\r\nDROP TABLE b;\r\n", "\n--needs version 3 \n"):
        assert schema.parse("0002-b.sql", text).needs == 3
    assert schema.parse("0002-b.sql", "INSERT INTO t VALUES ('-- needs version 3')").needs == 0


def test_a_patch_is_split_where_sqlite_ends_a_statement(cluster: Cluster):
    trigger = (
        "CREATE TRIGGER g AFTER INSERT ON a BEGIN\n"
        "  UPDATE a SET x = CASE new.x WHEN ';' THEN 'one; two' END; -- the end; END;\n"
        "  DELETE FROM a WHERE x = 'END;';\n"
        "END"
    )
    table = "CREATE TABLE a (x DEFAULT 'it''s; so', \"y;\" /* ; */)"
    text = f"-- The first; of all.\n{table};\n;/* none */;\n{trigger};\nINSERT INTO a (x) VALUES (';')\n-- last; one\n"
    patch = schema.parse("0001-a.sql", f"{text}; -- and a word more\n")

    assert patch.statements == (
        f"-- The first; of all.\n{table}",
        trigger,
        "INSERT INTO a (x) VALUES (';')\n-- last; one",
    )

    async def play(accessor: DbAccessor) -> None:
        assert await accessor.create_database("m", [patch]) == ()
        assert (await accessor.database("m").read("SELECT x FROM a")).rows == (("one; two",),)

    on_one(cluster, play)


def test_two_ledgers_number_their_patches_separately_in_one_database(cluster: Cluster):
    mine = Patch(1, "0001-mine.sql", ("CREATE TABLE mine (a INTEGER)",))
    later = Patch(2, "0002-later.sql", ("DROP TABLE mine",), needs=2)

    async def play(accessor: DbAccessor) -> None:
        controller = accessor.database("controller")
        before = (await controller.read("SELECT number, name FROM schema_patch")).rows

        async def apply(version: int) -> tuple[Patch, ...]:
            return await controller.run(
                lambda tx: schema.apply(
                    tx, [mine, later], own_version=version, lowest_version=version, ledger="application"
                )
            )

        assert await apply(1) == (later,)
        assert await apply(1) == (later,)
        assert (await controller.read("SELECT number, name FROM application_patch")).rows == ((1, "0001-mine.sql"),)
        assert await apply(2) == ()
        with pytest.raises(errors.Refused, match="requires version 2, but this is version 1"):
            await apply(1)
        assert (await controller.read("SELECT number, name FROM schema_patch")).rows == before
        for wrong in ("", "x y", "x;DROP TABLE mine"):
            with pytest.raises(ValueError, match="not a valid ledger name"):
                await controller.run(
                    lambda tx, wrong=wrong: schema.apply(tx, [], own_version=1, lowest_version=1, ledger=wrong)
                )

    on_one(cluster, play)


def test_controller_older_than_the_database_asks_for_a_refresh(cluster: Cluster):
    """Like a unit that was downgraded, it is not allowed to write its row, so it never serves."""

    async def need_more(accessor: DbAccessor) -> None:
        async def write(tx: Transaction) -> None:
            await tx.execute("INSERT INTO schema_needs (number, version) VALUES (99, 99)")

        await accessor.database("controller").run(write)

    on_one(cluster, need_more)

    async def older() -> None:
        accessor = DbAccessor(cluster.state_dir(0), ready_seconds=30)
        entering = asyncio.create_task(accessor.__aenter__())
        waits: list[str] = []
        try:
            async with asyncio.timeout(25):
                while "registry" not in waits:
                    await asyncio.sleep(0.05)
                    assert not entering.done()
                    waits = [wait["for"] for wait in accessor.status()["waits"]]
            assert "refresh this member" in accessor.status()["reason"]
        finally:
            entering.cancel()
            await asyncio.gather(entering, return_exceptions=True)

    asyncio.run(older())


def test_users_table_with_the_name_of_a_ledger_is_left_alone(cluster: Cluster):
    own = schema.parse("0001-own.sql", "CREATE TABLE IF NOT EXISTS other_patch (number, name)")

    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m")
        database = accessor.database("m")
        await database.execute("CREATE TABLE Application_Patch AS SELECT 1 AS number, 'mine' AS name")

        async def apply(ledger: str, *patches: Patch) -> None:
            await database.run(lambda tx: schema.apply(tx, patches, own_version=0, lowest_version=0, ledger=ledger))

        await apply("application")
        with pytest.raises(errors.Refused, match="the name application_patch is reserved"):
            await apply("application", FIRST)
        with pytest.raises(errors.Refused, match="0001-own.sql: the name other_patch is reserved"):
            await apply("other", own)
        assert (await database.read("SELECT * FROM application_patch")).rows == ((1, "mine"),)

    on_one(cluster, play)


def test_users_table_is_not_mistaken_for_the_marker_of_a_deleted_database(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
):
    async def play(accessor: DbAccessor) -> None:
        await accessor.create_database("m")
        database = accessor.database("m")
        await database.execute("DROP TABLE schema_incarnation")
        with monkeypatch.context() as earlier_version:
            earlier_version.setattr(internal_tables, "check_statement", lambda *_: None)
            await database.execute("CREATE TABLE schema_incarnation AS SELECT 'mine' AS incarnation")

        with pytest.raises(errors.Refused, match="the name schema_incarnation is reserved"):
            await accessor.create_database("m", [FIRST])
        assert (await database.read("SELECT * FROM schema_incarnation")).rows == (("mine",),)

    on_one(cluster, play)
