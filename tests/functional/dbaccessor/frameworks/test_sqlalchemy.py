"""SQLAlchemy and Alembic on one real member. `tox -e conformance` runs SQLAlchemy's own suite."""

import asyncio
import contextlib
import datetime
import sqlite3
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import sqlalchemy as sa
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine

import dbaccessor
from dbaccessor import dbapi
from injection import request_counts


class Base(orm.DeclarativeBase):
    pass


class Shop(Base):
    __tablename__ = "shop"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    name: orm.Mapped[str] = orm.mapped_column(unique=True)
    open: orm.Mapped[bool | None]
    founded: orm.Mapped[datetime.date | None]
    items: orm.Mapped[list["Item"]] = orm.relationship()


class Item(Base):
    __tablename__ = "item"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    shop_id: orm.Mapped[int] = orm.mapped_column(sa.ForeignKey("shop.id", ondelete="CASCADE"))


@pytest.fixture
def url(empty):
    return f"dbaccessor:///main?members={empty['members'][0]}&tls={empty['tls']}"


@pytest.fixture
def engine(url):
    engine = sa.create_engine(url)
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session, session.begin():
        session.add(Shop(name="first", founded=datetime.date(2026, 1, 2), items=[Item(), Item()]))
    yield engine
    engine.dispose()


@pytest.mark.filterwarnings("ignore:Query string argument")
def test_a_url_whose_driver_was_swapped_is_refused(url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    swapped = sa.create_engine(sa.make_url(url).set(drivername="sqlite+pysqlite"))
    sa.create_engine(url)
    plain = sa.create_engine("sqlite:///plain.db", poolclass=sa.NullPool)

    with pytest.raises(sa.exc.ArgumentError, match="pysqlite.*local file"):
        Base.metadata.create_all(swapped)
    Base.metadata.create_all(plain)


def rebuild_shop(engine):
    with engine.begin() as connection:
        operations = Operations(MigrationContext.configure(connection))
        with operations.batch_alter_table("shop", recreate="always") as batch:
            batch.drop_column("open")


def count_items(engine):
    with engine.connect() as connection:
        return connection.scalar(sa.select(sa.func.count(Item.id)))


def test_session_continues_after_a_nested_transaction_fails(engine):
    with orm.Session(engine) as session:
        with pytest.raises(sa.exc.IntegrityError), session.begin_nested():
            session.add(Shop(name="first"))
        session.add(Shop(name="second", open=False))
        session.commit()

        shops = session.scalars(sa.select(Shop).where(Shop.name.regexp_match("^(f|s)")).order_by(Shop.id))
        assert [(shop.open, shop.founded) for shop in shops] == [(None, datetime.date(2026, 1, 2)), (False, None)]


def test_autogenerate_sees_neither_our_tables_nor_our_column_types(engine):
    with engine.connect() as connection:
        assert compare_metadata(MigrationContext.configure(connection), Base.metadata) == []


def test_batch_mode_keeps_child_rows_or_is_refused(engine, url):
    strict = sa.create_engine(url + "&foreign_keys=on")
    with pytest.raises(sa.exc.ProgrammingError, match="would delete or change rows in item"):
        rebuild_shop(strict)
    strict.dispose()

    rebuild_shop(engine)

    assert count_items(engine) == 2


@pytest.mark.parametrize(
    ("level", "locks", "items"), [("SERIALIZABLE", True, 2), ("AUTOCOMMIT", False, 0), ("READ UNCOMMITTED", False, 2)]
)
def test_isolation_levels(engine, level, locks, items):
    with engine.connect().execution_options(isolation_level=level) as connection:
        connection.execute(sa.select(Item))
        assert connection.connection.in_transaction == locks
        connection.execute(sa.delete(Item))

    assert count_items(engine) == items


@pytest.mark.parametrize("option", ["", "&like_sqlite3=true"])
def test_read_uncommitted_is_reported_until_the_connection_is_returned(url, option):
    engine = sa.create_engine(url + option)

    with engine.connect().execution_options(isolation_level="READ UNCOMMITTED") as connection:
        assert connection.get_isolation_level() == "READ UNCOMMITTED"
    with engine.connect() as connection:
        assert connection.get_isolation_level() == "READ COMMITTED"
    engine.dispose()


def is_locked(empty):
    try:
        dbaccessor.connect(**empty, timeout=0.2, autocommit=True).execute("DELETE FROM item WHERE false")
    except dbapi.Unavailable:
        return True
    return False


def test_with_for_update_takes_the_write_lock_even_when_cached(engine, empty):
    for locks in (False, True, True, False):
        with orm.Session(engine) as session:
            session.get(Shop, 1, with_for_update=locks or None)
            assert is_locked(empty) == locks


def test_a_ping_begins_no_transaction(engine, url, empty):
    pinging = sa.create_engine(url, isolation_level="SERIALIZABLE", pool_pre_ping=True)
    pinging.connect().close()

    with pinging.connect() as connection:
        assert not is_locked(empty)
        connection.execute(sa.select(Item))
        assert is_locked(empty)
    pinging.dispose()


def test_sqlite_url_scheme_streams_and_supports_sqlite_recipes(engine, url):
    project = tomllib.loads((Path(__file__).parents[4] / "pyproject.toml").read_text())["project"]
    target = project["entry-points"]["sqlalchemy.dialects"]["sqlite.dbaccessor"]
    sa.dialects.registry.register("sqlite.dbaccessor", *target.split(":"))
    streaming = create_async_engine(f"sqlite+{url}&timeout=5", connect_args={"check_same_thread": True})

    @sa.event.listens_for(streaming.sync_engine, "connect")
    def set_up(connection, _):
        connection.isolation_level = None
        connection.execute("PRAGMA journal_mode = WAL")

    async def play():
        async with streaming.connect() as connection:
            found = [row.id async for row in await connection.stream(sa.select(Item))]
            await connection.execute(sa.delete(Item))
        await streaming.dispose()
        return found

    assert (asyncio.run(play()), count_items(engine)) == ([1, 2], 0)


def test_tasks_write_concurrently_and_a_cancelled_one_releases_the_lock(engine, url):
    async def add(engine, linger=False):
        async with AsyncSession(engine) as session, session.begin():
            session.add(Item(shop_id=1))
            await session.flush()
            if linger:
                raise asyncio.CancelledError

    async def play():
        engine = create_async_engine(url + "&wait_seconds=60")
        await asyncio.gather(add(engine, linger=True), *(add(engine) for _ in range(10)), return_exceptions=True)
        await engine.dispose()

    asyncio.run(play())

    assert count_items(engine) == 12


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("//10.0.0.1/main", "must not have a host"),
        ("///?addr=1", "unknown URL argument addr"),
        ("///?port=x", "not a valid"),
    ],
)
def test_a_wrong_url_is_explained(url, reason):
    with pytest.raises(sa.exc.ArgumentError, match=reason):
        sa.create_engine(f"dbaccessor:{url}")


def test_a_failed_commit_does_not_fail_the_next_user_of_its_pooled_connection(engine):
    with engine.connect() as connection:
        connection.exec_driver_sql("DELETE FROM item")
        connection.connection.driver_connection._session.abort_transaction()
        with pytest.raises(sa.exc.OperationalError):
            connection.commit()
        with pytest.raises(sa.exc.PendingRollbackError):
            connection.commit()

    with engine.begin() as connection:
        assert connection.exec_driver_sql("SELECT count(*) FROM item").scalar() == 2


LIKE_SQLITE3 = "&like_sqlite3=true"
both_urls = pytest.mark.parametrize("option", ["", LIKE_SQLITE3])


@pytest.fixture
def second_engine(engine, url, option):
    made = sa.create_engine(url + option)
    yield made
    made.dispose()


def begin_explicitly(engine):
    """Follow SQLAlchemy's advice for savepoints on SQLite."""
    sa.event.listen(engine, "connect", lambda driver, _: setattr(driver, "isolation_level", None))
    sa.event.listen(engine, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))


@both_urls
def test_a_listener_for_sqlite3_switches_foreign_keys_on(second_engine):
    @sa.event.listens_for(second_engine, "connect")
    def prepare(driver, _):
        if isinstance(driver, sqlite3.Connection):
            driver.cursor().execute("PRAGMA foreign_keys = ON")

    with second_engine.begin() as connection:
        connection.execute(sa.delete(Shop))

    assert count_items(second_engine) == 0


def drop_table(connection):
    connection.exec_driver_sql("DROP TABLE item")


def delete_after_with(connection):
    connection.exec_driver_sql("WITH unused AS (SELECT 1) DELETE FROM item")


def delete_nested(connection):
    with connection.begin_nested():
        connection.execute(sa.delete(Item))


@both_urls
@pytest.mark.parametrize("remove_items", [drop_table, delete_after_with, delete_nested])
def test_what_sqlite3_stores_without_a_commit_is_stored_or_reported(second_engine, option, remove_items, caplog):
    with second_engine.connect() as connection:
        remove_items(connection)
    Base.metadata.create_all(second_engine)

    assert count_items(second_engine) == (0 if option else 2)
    assert ("sqlite3 would have committed" in caplog.text) == (not option)


def test_an_ordinary_rollback_gives_no_warning(engine, caplog):
    with engine.connect() as connection:
        connection.execute(sa.delete(Item))
        delete_nested(connection)

    assert "sqlite3 would have committed" not in caplog.text


@pytest.mark.parametrize("option", [LIKE_SQLITE3])
def test_a_reader_keeps_its_snapshot_and_blocks_no_writer(second_engine):
    begin_explicitly(second_engine)
    with second_engine.connect() as reader:
        before = reader.execute(sa.select(Item)).all()
        with second_engine.begin() as writer:
            writer.execute(sa.delete(Item))

        assert count_items(second_engine) == 0
        assert reader.execute(sa.select(Item)).all() == before


@both_urls
def test_concurrent_transactions_that_read_under_the_lock_all_commit(second_engine, option):
    begin_explicitly(second_engine)
    newest = sa.select(sa.func.max(Item.id))

    def add_item(_):
        with second_engine.begin() as connection:
            number = connection.scalar(newest.with_for_update() if option else newest)
            connection.execute(sa.insert(Item).values(id=number + 1, shop_id=1))

    with ThreadPoolExecutor(5) as threads:
        list(threads.map(add_item, range(30)))

    assert count_items(second_engine) == 32


def test_an_async_engine_takes_like_sqlite3(engine, url):
    async def use():
        second = create_async_engine(url + LIKE_SQLITE3)
        async with AsyncSession(second) as session:
            session.add(Item(shop_id=1))
            await session.commit()
            await session.execute(sa.delete(Item))
        await second.dispose()

    asyncio.run(use())

    assert count_items(engine) == 3


def test_floor_gives_an_integer_as_with_sqlite3(engine):
    floor = sa.func.floor
    with engine.connect() as connection:
        row = connection.execute(sa.select(floor(-2.5), sa.literal(5.5) // 2, floor(1e30), floor(None))).one()

    assert repr(tuple(row)) == "(-3, 2, 1e+30, None)"


@pytest.mark.filterwarnings("ignore:The default (date|datetime|timestamp) (adapter|converter)")
@pytest.mark.parametrize("detect_types", [0, sqlite3.PARSE_DECLTYPES])
def test_native_datetime_leaves_dates_to_the_driver_as_with_sqlite3(url, detect_types):
    table = sa.Table("event", sa.MetaData(), sa.Column("day", sa.Date), sa.Column("moment", sa.TIMESTAMP))
    moment = datetime.datetime.fromisoformat("2026-01-02 03:04:05")

    def store_and_read(url):
        arguments = {"detect_types": detect_types}
        engine = sa.create_engine(url, native_datetime=True, connect_args=arguments, poolclass=sa.NullPool)
        with engine.begin() as connection:
            table.create(connection)
            connection.execute(table.insert().values(day=moment.date(), moment=moment))
            return connection.execute(sa.select(table, sa.cast(table.c.moment, sa.Text).label("stored"))).one()

    assert store_and_read(url) == store_and_read("sqlite://")


def flush_notes(url, texts, *, setup=(), columns=(), options=None, ignored=(sa.exc.IntegrityError,)):
    """Flush a new object for each text. Return the number of INSERTs, each object's values, and the stored rows."""

    class Note:
        pass

    registry = orm.registry()
    key = sa.Column("id", sa.Integer, primary_key=True)
    table = sa.Table("note", registry.metadata, key, sa.Column("text", sa.Text, unique=True), *columns)
    registry.map_imperatively(Note, table)
    notes = [Note() for _ in texts]
    for note, text in zip(notes, texts, strict=True):
        note.text = text
    inserts = []
    with sa.create_engine(url, poolclass=sa.NullPool).connect() as connection:
        table.create(connection)
        for sql in setup:
            connection.exec_driver_sql(sql)
        connection.commit()
        connection.execution_options(**options or {})
        sa.event.listen(connection, "before_cursor_execute", lambda *call: inserts.append(call[2].startswith("INSERT")))
        with orm.Session(connection, expire_on_commit=False) as session, contextlib.suppress(*ignored):
            session.add_all(notes)
            session.commit()
        stored = connection.execute(table.select().order_by(table.c.id)).all()
    return sum(inserts), [(note.id, note.text) for note in notes], stored


@pytest.mark.parametrize(
    "setup",
    [
        "SELECT 1",
        "CREATE TRIGGER mark AFTER INSERT ON note BEGIN SELECT count(*) FROM note; END",
        "INSERT INTO note (id) VALUES (9223372036854775807)",  # From then on, SQLite chooses ids at random.
    ],
)
def test_a_flush_takes_few_requests_and_gives_each_object_its_own_key(url, setup, monkeypatch):
    texts = [f"note {n * 7919 % 1500}" for n in range(1500)]
    created = sa.Column("created", sa.DateTime, default=sa.func.now())
    requests = request_counts.watch(monkeypatch)

    _, notes, stored = flush_notes(url, texts, setup=[setup], columns=[created])

    assert len(requests) < len(texts) / 10
    assert sorted(notes) == [(row.id, row.text) for row in stored if row.text]


@pytest.mark.parametrize(
    "make_arguments",
    [
        lambda: {"columns": [sa.Column("rank", sa.Integer, default=sa.text("(SELECT count(*) FROM note)"))]},
        lambda: {"columns": [sa.Column("up", sa.ForeignKey("note.id"), default=2)]},
        lambda: {"texts": "abcb"},
        lambda: {"texts": [str(n) * 400_000 for n in range(5)]},
        lambda: {"texts": "abcb", "options": {"isolation_level": "AUTOCOMMIT"}},
    ],
    ids=["subquery", "foreign key to a later row", "failure", "large values", "failure in autocommit mode"],
)
def test_a_flush_whose_rows_depend_on_each_other_matches_a_file(url, make_arguments):
    def flush(url):
        return flush_notes(url, **{"texts": "abc", **make_arguments()}, setup=["PRAGMA foreign_keys = ON"])

    assert flush(url) == flush("sqlite://")


@pytest.mark.parametrize("last_text", ["b", object()], ids=["constraint", "parameter"])
def test_a_failed_flush_names_its_row(url, last_text):
    with pytest.raises(sa.exc.DBAPIError) as failure:
        flush_notes(url, ["a", "b", "c", last_text, "e"], ignored=())

    assert failure.value.params == (last_text,)


def test_a_failed_bulk_insert_keeps_its_earlier_rows(engine):
    insert = sa.insert(Shop).returning(Shop, sort_by_parameter_order=True)

    with orm.Session(engine) as session:
        with pytest.raises(sa.exc.IntegrityError):
            session.execute(insert, [{"name": name} for name in "abcb"])
        session.commit()

        assert session.scalars(sa.select(Shop.name).order_by(Shop.id)).all() == ["first", "a", "b", "c"]


@pytest.mark.parametrize("option", ["", "&like_sqlite3=true"])
def test_concurrent_sessions_are_retried_after_conflicts(engine, url, option):
    attempts = []

    @dbaccessor.retry_conflicts
    async def extend_name(sessions, barrier):
        async with sessions.begin() as session:
            shop = await session.get_one(Shop, 1)
            attempts.append(shop.name)
            if len(attempts) <= barrier.parties:
                await barrier.wait()  # With the write lock, only one session could get here.
            shop.name += "!"
            session.add_all([Item(shop_id=1), Item(shop_id=1)])

    async def play():
        concurrent = create_async_engine(url + option, isolation_level="CONCURRENT")
        sessions, barrier = async_sessionmaker(concurrent), asyncio.Barrier(4)
        async with asyncio.timeout(60):
            await asyncio.gather(*(extend_name(sessions, barrier) for _ in range(4)))
        await concurrent.dispose()

    asyncio.run(play())

    with engine.connect() as connection:
        assert connection.scalar(sa.select(Shop.name)) == "first!!!!"
    assert count_items(engine) == 10 and len(attempts) > 4
