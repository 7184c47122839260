"""The replica has files for unfinished imports and deleted databases, but programs only read databases that exist."""

import asyncio

import pytest

import dbaccessor
from dbaccessor import dbapi, errors
from dbaccessor.client.aio import namespaces
from dbaccessor.client.sync.client import Client


def on_leader(pair, database, sql):
    client = pair.remote._session._client
    client.call(lambda: client.databases.unlisted(database).executescript(sql))


def begin_import(pair, name):
    """Leave what an interrupted import leaves: content with an incarnation, but no row in the list."""
    fence = f"{namespaces.CREATE_FENCE}; INSERT INTO {namespaces.FENCE} VALUES ('import-{name}')"
    on_leader(pair, name, f"{fence}; CREATE TABLE t AS SELECT 7 AS a")


def publish(pair, name):
    row = (name, f"import-{name}")
    on_leader(pair, "controller", f"INSERT INTO namespace_list (namespace, incarnation) VALUES {row}")


def test_no_api_reads_an_import_until_it_is_published(pair):
    name = f"new-{pair.name}"
    arguments = pair.arguments | {"database": name}
    begin_import(pair, name)
    pair.until_local(pair.value)
    plain, with_function = (dbaccessor.connect(**arguments, autocommit=True) for _ in range(2))
    with_function.create_function("same", 1, lambda value: value)

    def in_transaction():
        with plain.transaction():
            return pair.value(plain)

    async def with_asyncio(streams):
        async with await dbaccessor.connect_async(**arguments) as db:
            if streams:
                return sum([row[0] async for row in db.stream("SELECT a FROM t")])
            return await db.scalar("SELECT a FROM t")

    reads = [
        lambda: pair.value(plain),
        lambda: with_function.execute("SELECT same(a) FROM t").scalar(),
        lambda: asyncio.run(with_asyncio(streams=False)),
        lambda: asyncio.run(with_asyncio(streams=True)),
    ]
    for read in (*reads, in_transaction):
        with pytest.raises((dbapi.Error, errors.NoDatabase), match="there is no database"):
            read()

    publish(pair, name)
    assert [pair.until_local(read) for read in reads] == [7] * len(reads)
    assert in_transaction() == 7


def test_open_connection_reads_neither_a_deleted_database_nor_an_import_that_takes_its_name(pair):
    client = pair.remote._session._client
    client.call(lambda: client.databases.delete(pair.name))
    begin_import(pair, pair.name)

    for sql in ("SELECT a FROM t", "SELECT count(*) FROM sqlite_schema"):
        with pytest.raises(dbapi.Error, match="there is no database"):
            pair.local.execute(sql)

    publish(pair, pair.name)
    assert pair.until_local(pair.value) == 7


def test_existence_is_not_confirmed_again_for_later_queries_or_migrations(pair, monkeypatch):
    asked = []
    require = Client.require_database

    def counted(client, database, deadline):
        asked.append(client)
        return require(client, database, deadline)

    monkeypatch.setattr(Client, "require_database", counted)
    pair.remote.execute("CREATE TABLE other (a)")

    assert [pair.value() for _ in range(5)] == [0] * 5
    assert pair.local._session.reader.client not in asked
