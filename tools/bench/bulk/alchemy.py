"""The bulk workloads that use SQLAlchemy, with either a blocking or an asyncio engine."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import sqlalchemy
from psycopg import conninfo
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import create_async_engine

from bench.bulk.trial import DATABASE, Trial, check


class _Model(orm.DeclarativeBase):
    pass


class _Item(_Model):
    __tablename__ = "item"

    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    name: orm.Mapped[str]
    amount: orm.Mapped[int]


def flush(trial: Trial) -> None:
    """Add objects whose primary keys the database generates."""

    def add_items(connection: sqlalchemy.Connection) -> None:
        with connection.begin():
            _Model.metadata.create_all(connection)
        items = [_Item(name=name, amount=amount) for _, name, amount in trial.items()]
        with orm.Session(connection, expire_on_commit=False) as session, trial.timed():
            session.add_all(items)
            session.commit()
        trial.check_items(sorted((item.id, item.name, item.amount) for item in items))

    _run(trial, add_items)


def reflect(trial: Trial) -> None:
    """Reflect tables that each have four columns, a foreign key and an index."""
    with trial.db.transaction():
        for n in range(trial.size):
            columns = "id INTEGER PRIMARY KEY, name TEXT NOT NULL, amount INTEGER, up INTEGER REFERENCES item_0 (id)"
            trial.db.execute(f"CREATE TABLE item_{n} ({columns})")
            trial.db.execute(f"CREATE INDEX item_{n}_name ON item_{n} (name)")
    metadata = sqlalchemy.MetaData()

    def read_schema(connection: sqlalchemy.Connection) -> None:
        connection.execute(sqlalchemy.text("SELECT count(*) FROM item_0"))
        with trial.timed():
            metadata.reflect(connection)

    _run(trial, read_schema)
    shapes = [(len(table.columns), len(table.foreign_keys), len(table.indexes)) for table in metadata.tables.values()]
    check(shapes, [(4, 1, 1)] * trial.size)


def _run(trial: Trial, work: Callable[[sqlalchemy.Connection], None]) -> None:
    arguments = trial.target.arguments(DATABASE)
    if trial.is_postgres:
        url = "postgresql+psycopg://"
        arguments = conninfo.conninfo_to_dict(**arguments)
    else:
        url = f"dbaccessor:///{arguments.pop('database')}"

    async def run_async() -> None:
        async with create_async_engine(url, connect_args=arguments, poolclass=sqlalchemy.NullPool).connect() as db:
            await db.run_sync(work)

    if trial.is_async:
        asyncio.run(run_async())
    else:
        with sqlalchemy.create_engine(url, connect_args=arguments, poolclass=sqlalchemy.NullPool).connect() as db:
            work(db)
