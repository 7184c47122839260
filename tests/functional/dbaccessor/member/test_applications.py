"""What an application's credential can access on real members: each purpose, each request, and unguarded SQL."""

import contextlib
import fcntl
import struct

import msgspec
import pytest

import dbaccessor
from clusters.applications import MEMBERS, REQUESTS, Application, publish
from clusters.applications import cluster as cluster
from clusters.applications import shop as shop
from clusters.applications import stack as stack
from controller.unit import unix_http
from dbaccessor import dbapi, errors
from dbaccessor.dqlite.protocol import wire
from dbaccessor.dqlite.protocol.wire import RequestType
from dbaccessor.network import handshake
from dbaccessor.network.handshake import Hello, MembershipRequest
from dbaccessor.sql import result_columns, statements, time_zone

# The handshake


@pytest.mark.parametrize("purpose", [*sorted(handshake.PURPOSES), "unknown"])
def test_only_the_purposes_of_a_remote_client_are_accepted(shop, purpose):
    _, answer = shop.call(purpose)

    assert answer.accepted == (purpose in ("identity", "client", "terms"))


@pytest.mark.parametrize("purpose", sorted(handshake.PURPOSES))
def test_no_purpose_is_accepted_in_the_name_of_a_member(shop, purpose):
    leave = MembershipRequest(operation="leave", controller_id="1", dqlite_id=7, name="controller-1-7")

    link, answer = shop.call(purpose, controller_id="1", dqlite_id=7, request=leave)

    assert not answer.accepted
    assert link.stream.recv(1) == b""


def test_response_has_no_log_entry_and_no_token(shop):
    _, answer = shop.call("identity", entry=1)

    assert answer.entry is None
    assert answer.process == ""


def test_a_newer_epoch_in_a_hello_supersedes_no_member(shop, cluster):
    link, found = shop.call("identity")
    newer = msgspec.structs.replace(found.epoch, number=found.epoch.number + 1)

    link.greet(Hello(purpose="identity", cluster_uuid=found.cluster_uuid, epoch=newer))
    answer = link.greet(Hello(purpose="client", cluster_uuid=found.cluster_uuid, epoch=newer))

    assert not answer.accepted
    # Each status waits for the worker's loop, which would have heard of the epoch before it.
    assert {cluster.state(int(found.controller_id)) for _ in range(20)} == {"serving"}
    assert shop.opened().query("SELECT 1").rows == ((1,),)


# Dqlite's protocol


def test_a_credential_opens_its_database_only_once_the_cluster_lists_it(cluster, tmp_path, stack):
    shop = Application(cluster, tmp_path / "shop", stack, is_listed=False)
    publish(cluster, shop.grant)

    def write(wait_seconds):
        options = {"database": shop.database, "autocommit": True, "wait_seconds": wait_seconds}
        with contextlib.closing(dbaccessor.connect(tls=shop.folder, **options)) as db:
            db.execute("CREATE TABLE t (x)")

    link = shop.client()
    answer = link.ask(RequestType.OPEN, (shop.database, 0, ""))
    assert isinstance(answer, wire.Failure) and shop.database in answer.message
    assert link.execute("CREATE TABLE t (x)") is None
    for _ in range(20):  # If the deadline comes during a search for the leader, the error names that instead.
        with pytest.raises(dbapi.OperationalError) as refusal:
            write(wait_seconds=1)
        if "no leader" not in str(refusal.value):
            break
    refusal.match(f"no database {shop.database}")

    cluster.add_application(shop.database)
    write(wait_seconds=30)


@pytest.mark.parametrize("name", REQUESTS)
def test_each_request_before_the_open(shop, name):
    expected = {"leader": wire.Server, "cluster": wire.Members, "open": wire.Failure}

    assert type(shop.client().ask(*REQUESTS[name])) is expected.get(name, type(None))


@pytest.mark.parametrize("name", REQUESTS)
def test_each_request_after_the_open(shop, name):
    expected = {"leader": wire.Server, "cluster": wire.Members, "exec-sql": wire.Result, "query-sql": wire.RowsPart}
    expected["series"] = wire.Steps

    assert type(shop.opened().ask(*REQUESTS[name])) is expected.get(name, type(None))


@pytest.mark.parametrize("name", ["controller", "", ":memory:", "{}0", "{}-wal", "file:{}"])
def test_another_database_is_not_opened(shop, name):
    link = shop.client()

    failure = link.ask(RequestType.OPEN, (name.format(shop.database), 0, ""))

    assert failure.message == f"this credential only grants access to the database {shop.database}"
    assert link.stream.recv(1) == b""


def test_another_database_id_is_rejected(shop):
    assert shop.opened().ask(RequestType.QUERY_SQL, (1, "SELECT 1")).message == "no database opened"


@pytest.mark.parametrize(("words", "schema"), [(0, 0), (wire.MAX_BODY_BYTES // 8 + 1, 0), (2**32 - 1, 0), (1, 2)])
def test_empty_huge_or_unknown_frame_closes_the_connection(shop, words, schema):
    assert shop.client().send(wire.HEADER.pack(words, RequestType.OPEN, schema, 0)) is None
    assert shop.opened().send(wire.HEADER.pack(words, RequestType.EXEC_SQL, schema, 0)) is None


def test_another_protocol_version_closes_the_connection(shop):
    link, _ = shop.call("client")

    assert link.send(struct.pack("<Q", 0x86104DD760433FE5) + wire.encode(wire.Request(*REQUESTS["leader"]))) is None


def test_a_blob_whose_length_overflows_is_not_bound(shop):
    request = wire.encode(wire.Request(RequestType.QUERY_SQL, (0, "SELECT ?"), (b"",)))

    assert isinstance(shop.opened().send(request[:-8] + b"\xff" * 8), wire.Failure)


# SQL


@pytest.mark.parametrize(
    "sql",
    [
        "ATTACH 'controller' AS other",
        "ATTACH 'control' || 'ler' AS other",
        "ATTACH '' AS other",
        "VACUUM INTO ''",
        "VACUUM INTO 'file:{folder}/copy?vfs=unix'",
        "PRAGMA max_page_count = 100000",
        "BEGIN; EXPLAIN /**/ PRAGMA main.'MAX_PAGE_COUNT'(100000)",
        "PRAGMA temp.soft_heap_limit = 0",
        "PRAGMA temp_store_directory = '{folder}'",
        "PRAGMA writable_schema = ON",
        "PRAGMA schema_version = 1",
        "PRAGMA journal_mode = OFF",
        "PRAGMA wal_checkpoint",
        "BEGIN IMMEDIATE; PRAGMA delete_database",
        "SELECT * FROM pragma_optimize",
        "SELECT fts3_tokenizer('simple')",
        "SELECT load_extension('{folder}/none')",
        "SELECT ha_controller_confine(100000)",
    ],
)
def test_sql_that_reaches_beyond_the_database_is_not_authorized(shop, tmp_path, sql):
    concurrent = shop.opened()
    assert isinstance(concurrent.execute(f"SELECT 1 WHERE {statements.BEGIN_CONCURRENT_FUNCTION}()"), wire.Result)

    failure = shop.opened().execute(sql.format(folder=tmp_path))

    assert "authoriz" in failure.message
    assert isinstance(concurrent.execute(sql.format(folder=tmp_path)), wire.Failure)
    assert not (tmp_path / "copy").exists()


def test_every_pragma_that_the_client_sends_is_authorized(shop):
    link = shop.opened()
    names = link.query("SELECT group_concat(name) FROM pragma_pragma_list").rows[0][0].split(",")
    responses = {}

    for sql in (f"PRAGMA {name}{value}" for name in names for value in ("", " = 1")):
        with contextlib.suppress(errors.Refused):
            send = link.query if statements.read(sql).kind is statements.Kind.READ else link.execute
            responses[sql] = send(sql)

    assert len(responses) > 30
    assert [sql for sql, response in responses.items() if response is None or "authoriz" in str(response)] == []


def test_the_size_limit_holds_until_the_grant_raises_it(shop, cluster):
    link = shop.opened()
    link.execute("CREATE TABLE t (x)")
    insert = "INSERT INTO t VALUES (zeroblob(600000))"
    assert isinstance(link.execute(insert), wire.Result)

    # This function of ours compiles its argument, and SQLite runs some pragmas while it compiles them.
    described = link.query(f"SELECT {result_columns.FUNCTION}('PRAGMA max_page_count = 100000')")
    refused = link.execute(insert)

    assert isinstance(refused, wire.Failure)
    assert refused.code == errors.FULL
    assert described.rows == ((None,),)
    publish(cluster, msgspec.structs.replace(shop.grant, max_mib=2))
    assert isinstance(shop.opened().execute(insert), wire.Result)


def test_an_application_can_vacuum_and_keeps_its_limits(shop):
    link = shop.opened()
    insert = "INSERT INTO t VALUES (zeroblob(600000))"

    for sql in ("CREATE TABLE t (x)", insert, "DELETE FROM t", "VACUUM"):
        assert isinstance(link.execute(sql), wire.Result), sql

    assert link.query("PRAGMA freelist_count").rows == ((0,),)
    assert "authoriz" in link.execute("ATTACH '' AS other").message
    assert isinstance(link.execute(insert), wire.Result)
    assert link.execute(insert).code == errors.FULL


@pytest.mark.long
def test_every_member_names_a_nearly_full_database_until_rows_are_deleted(shop, cluster):
    def named_by():
        return [n for n in MEMBERS if shop.database in cluster.status(n)["headline"]["cluster"]["text"]]

    link = shop.opened()
    link.execute("CREATE TABLE t (x)")
    link.execute("INSERT INTO t VALUES (zeroblob(900000))")

    cluster.wait(lambda: named_by() == list(MEMBERS), "all members name the database")
    for n in MEMBERS:
        (size,) = cluster.status(n)["nearly-full"]
        assert 900_000 < size["size-bytes"] < size["limit-bytes"] == 1 << 20
        page = unix_http.request(cluster.state_dir(n) / unix_http.CONTROL, "GET", "/metrics")[1].decode()
        assert f'ha_controller_db_size_bytes{{namespace="{shop.database}"}} {size["size-bytes"]}' in page
    shop.opened().execute("DELETE FROM t")
    cluster.wait(lambda: not named_by(), "the warning ends")


def test_an_old_client_is_told_to_upgrade(shop):
    failure = shop.client(version="").ask(RequestType.OPEN, (shop.database, 0, ""))

    assert "dbaccessor is too old" in failure.message


def test_slow_reads_leave_threads_for_writers_and_for_other_databases(shop, cluster, tmp_path, stack):
    blog = Application(cluster, tmp_path / "blog", stack)
    publish(cluster, msgspec.structs.replace(shop.grant, max_connections=128), blog.grant)
    max_reads = 16
    links = [shop.opened() for _ in range(max_reads + 2)]  # They do not say that they read.
    writer = shop.opened()
    writer.query(f"SELECT {statements.WRITER_TOKEN_FUNCTION}(x'{time_zone.current().hex()}')")
    begun = tmp_path / "begun"
    slow = wire.encode(wire.Request(RequestType.QUERY_SQL, (0, "SELECT wait_for(?)"), (str(begun),)))

    with begun.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for link in links:
            link.stream.sendall(slow)
        cluster.wait(lambda: begun.stat().st_size >= max_reads, "the first reads run")

        assert isinstance(writer.execute("CREATE TABLE t (x)"), wire.Result)
        assert blog.reader().query("SELECT 1").rows == ((1,),)
        assert begun.stat().st_size == max_reads

    assert {link.send(b"").rows for link in links} == {((1,),)}


# Grants


def test_the_limit_of_connections_holds_for_one_application_only(shop, cluster, tmp_path, stack):
    blog = Application(cluster, tmp_path / "blog", stack)
    publish(cluster, msgspec.structs.replace(shop.grant, max_connections=3), blog.grant)
    links = [shop.call(purpose)[0] for purpose in ("identity", "client", "terms")]

    assert "limit of 3 connections" in shop.dial().greet(Hello(purpose="identity")).reason
    assert blog.opened().query("SELECT 1").rows == ((1,),)
    links[0].stream.close()
    cluster.wait(lambda: shop.dial().greet(Hello(purpose="identity")).accepted, "a free place")


@pytest.mark.parametrize("content", [b"[]", b"[{damaged"], ids=["removed", "damaged"])
def test_without_its_grant_a_credential_loses_its_connections_and_the_data_stays(shop, cluster, content):
    links = [shop.opened(), shop.call("terms")[0], shop.call("identity")[0]]
    links[0].execute("CREATE TABLE t AS SELECT 1; BEGIN; INSERT INTO t VALUES (2)")

    publish(cluster, content=content)

    assert [link.stream.recv(1) for link in links] == [b""] * 3
    with pytest.raises(OSError, match="UNKNOWN_CA"):
        shop.call("identity")
    publish(cluster, shop.grant)
    assert shop.opened().query("SELECT * FROM t").rows == ((1,),)
