"""How the DB-API, asyncio and SQLAlchemy clients behave with an application's credential."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy

import dbaccessor
from clusters import hactl
from clusters.applications import MEMBERS, Application, elected_leader, publish
from clusters.applications import cluster as cluster
from clusters.applications import shop as shop
from clusters.applications import stack as stack
from dbaccessor import dbapi
from dbaccessor.dqlite.protocol.base_connection import BaseConnection
from dbaccessor.network.tls import grants
from dbaccessor.sql import marks
from dbaccessor.support.write_locks import Origin
from injection import request_counts
from samples.certificate_authority import put


def test_the_client_names_the_only_database(shop):
    with pytest.raises(dbapi.DatabaseError, match=f"only grants access to the database {shop.database}"):
        dbaccessor.connect(tls=shop.folder, database="controller").execute("SELECT * FROM controller_node")


def test_the_asynchronous_client_writes_and_reads(shop):
    async def play():
        with contextlib.closing(await dbaccessor.connect_async(tls=shop.folder, database=shop.database)) as database:
            await database.run(lambda tx: tx.execute("CREATE TABLE t AS SELECT 1"))
            return (await database.read("SELECT * FROM t")).scalar()

    assert asyncio.run(play()) == 1


def test_the_proxy_passes_a_series(shop, monkeypatch):
    with contextlib.closing(dbaccessor.connect(tls=shop.folder, database=shop.database)) as db:
        db.execute("CREATE TABLE t (n)")
        requests = request_counts.watch(monkeypatch)

        assert db.executemany("INSERT INTO t VALUES (?)", [(n,) for n in range(1000)]).rowcount == 1000
        assert len(requests) < 100


def test_a_concurrent_transaction_keeps_the_size_limit(shop):
    insert = "INSERT INTO t VALUES (zeroblob(600000))"
    with contextlib.ExitStack() as stack:
        first, second = (
            stack.enter_context(contextlib.closing(dbaccessor.connect(tls=shop.folder, database=shop.database)))
            for _ in range(2)
        )
        first.executescript("CREATE TABLE t (x)")
        first.concurrent = second.concurrent = True
        first.execute(insert)
        with pytest.raises(dbapi.OperationalError, match="full"):
            first.execute(insert)
        first.rollback()

        for db in (first, second):
            db.execute(insert)
        first.commit()
        with pytest.raises(dbapi.OperationalError, match="full"):
            second.commit()

        assert first.execute("SELECT count(*) FROM t").scalar() == 1


def test_sqlalchemy_reflects_migrates_and_searches(shop, stack):
    engine = sqlalchemy.create_engine(f"dbaccessor:///{shop.database}?tls={shop.folder}")
    stack.callback(engine.dispose)

    with engine.begin() as connection:
        run = connection.exec_driver_sql
        run("CREATE TABLE t (x)")
        run("ALTER TABLE t ADD COLUMN y INTEGER CHECK (y > 0)")
        run("CREATE VIRTUAL TABLE texts USING fts5(body)")
        run("INSERT INTO texts VALUES ('green tea')")

        assert run("SELECT body FROM texts WHERE texts MATCH 'tea' AND body REGEXP '^g'").scalar() == "green tea"
        assert [column["name"] for column in sqlalchemy.inspect(connection).get_columns("t")] == ["x", "y"]


def test_status_names_applications_that_hold_a_write_lock(shop, cluster, tmp_path, stack):
    old = Application(cluster, tmp_path / "old", stack)
    publish(cluster, shop.grant, old.grant)
    for n in MEMBERS:
        put(cluster.state_dir(n) / "tls" / grants.OWNERS_FILE_NAME, f'{{"{shop.database}": "shop"}}'.encode())
    follower = (elected_leader(cluster) + 1) % len(MEMBERS)
    links = shop.opened(origin=Origin("a\n\x1b[2J" + "x" * 9000, -1, "\u202eweb")), old.opened()

    for link in links:
        link.execute("BEGIN IMMEDIATE")
    cluster.wait(lambda: len(cluster.status(follower)["write-locks"]) == 2, "both locks are reported")

    locks = {lock["application"]: lock for lock in cluster.status(follower)["write-locks"]}
    assert (locks["shop"]["database"], locks["shop"]["pid"]) == (shop.database, 0)
    assert all(len(text) <= 64 and text.isprintable() for text in (locks["shop"]["program"], locks["shop"]["host"]))
    assert locks[old.database]["address"] == links[1].stream.getsockname()[0]
    assert "of application shop on" in hactl.run(cluster.state_dir(follower), "status").stdout
    assert not shop.call("identity", controller_id="0")[1].write_locks


@pytest.mark.long
def test_a_client_that_knows_one_member_follows_a_rotation_and_a_failover(shop, cluster):
    leader = elected_leader(cluster)
    put(shop.folder / "members", cluster.address(leader).encode())
    connection = dbaccessor.connect(tls=shop.folder, database=shop.database, autocommit=True)
    connection.execute("CREATE TABLE t AS SELECT 1 AS x")

    cluster.authority.rotate()
    for n in MEMBERS:
        cluster.certify(n)
    cluster.kill(leader)
    connection.execute("INSERT INTO t VALUES (2)")

    assert connection.execute("SELECT sum(x) FROM t").fetchone()[0] == 3
    cluster.start(leader)
    cluster.wait(lambda: cluster.serving(*MEMBERS), "all serve")


def write_in_threads(arguments, count):
    def write(_):
        with contextlib.closing(dbaccessor.connect(**arguments, autocommit=True)) as db:
            for _ in range(3):
                db.execute("INSERT INTO t VALUES (1)")

    with ThreadPoolExecutor(count) as threads:
        list(threads.map(write, range(count)))


def write_in_tasks(arguments, count):
    async def write():
        async with await dbaccessor.connect_async(**arguments) as db:
            for _ in range(3):
                await asyncio.gather(*(db.execute("INSERT INTO t VALUES (1)") for _ in range(count)))

    asyncio.run(write())


@pytest.mark.parametrize("write", [write_in_threads, write_in_tasks])
def test_concurrent_writes_share_one_connection_once_half_of_the_limit_is_in_use(shop, write, monkeypatch):
    others = [shop.opened() for _ in range(shop.grant.max_connections // 2)]
    others[0].execute(f"CREATE TABLE t (x); {marks.first()}")
    opened, prepare = [], BaseConnection.prepare
    monkeypatch.setattr(BaseConnection, "prepare", lambda *a, **k: opened.append(k["writes"]) or prepare(*a, **k))

    write({"tls": shop.folder, "database": shop.database}, 6)

    assert opened.count(True) == 1
    assert others[0].query("SELECT count(*) FROM t").rows == ((18,),)
