"""Complete controllers with TLS: certificates that arrive late, change under load, or belong to another controller."""

from __future__ import annotations

import asyncio
import json
import socket
import struct
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from clusters.rows import retry_transaction
from dbaccessor import errors, timing
from dbaccessor.client.aio.database import Database, allow_unlisted
from dbaccessor.dqlite.protocol.connection import Connection
from dbaccessor.network.dial import AddressBook, Caller, Dialer
from dbaccessor.network.tls import cert_files
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.network.tls_stream import Stream
from dbaccessor.state.identity import Epoch
from message_facts import has_facts
from samples.certificate_authority import TestAuthority

PORT = 17666


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, block=78, tls=True) as made:
        yield made


class Writer:
    """Appends numbers through the current leader on its own thread, and records which ones were acknowledged."""

    def __init__(self, cluster: Cluster, *numbers: int) -> None:
        self._database = Database(cluster.connector(*numbers), "t", gate=allow_unlisted)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._write()))
        self.acknowledged: list[int] = []
        self.rows: list[int] = []

    def __enter__(self) -> Writer:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Stop writing, and read what is there."""
        self._stop.set()
        self._thread.join()

    async def _write(self) -> None:
        await self._database.run(
            lambda tx: tx.execute("CREATE TABLE IF NOT EXISTS t (n INTEGER NOT NULL PRIMARY KEY)"), deadline_seconds=10
        )
        number = 0
        while not self._stop.is_set():
            number += 1
            try:
                await self._database.run(
                    lambda tx, n=number: tx.execute("INSERT INTO t (n) VALUES (?)", (n,)), deadline_seconds=10
                )
            except errors.DbAccessorError:
                continue
            self.acknowledged.append(number)
        found = await self._database.read("SELECT n FROM t ORDER BY n", deadline_seconds=10)
        self.rows = [int(row[0]) for row in found.rows]
        self._database.close()

    def has_written(self, count: int) -> bool:
        return len(self.acknowledged) >= count

    def lost(self) -> set[int]:
        return set(self.acknowledged) - set(self.rows)


def certificate_wait(cluster: Cluster, n: int) -> str:
    found = [w for w in cluster.status(n).get("waits", []) if w["for"] == "certificate"]
    return f"{found[0]['reason']}; {found[0]['remedy']}" if found else ""


def log(cluster: Cluster, n: int) -> str:
    return (cluster.root / f"{n}.log").read_text()


@pytest.mark.long  # It is killed in the midst of a rotation as well, below.
def test_writes_continue_after_the_leader_is_killed(cluster: Cluster):
    cluster.form(3)
    leader = cluster.leader(0)
    assert leader is not None
    others = [n for n in range(3) if n != leader]

    with Writer(cluster, *others, leader) as writer:
        cluster.wait(lambda: writer.has_written(20), "it writes")
        cluster.kill(leader)
        before = len(writer.acknowledged)
        cluster.wait(lambda: writer.has_written(before + 20), "it writes again")

    assert writer.lost() == set()


def test_controller_waits_until_its_certificate_arrives(cluster: Cluster):
    cluster.configure([0])
    folder = cluster.state_dir(0) / cert_files.DIRECTORY
    for file in folder.iterdir():
        file.unlink()
    cluster.start(0)
    cluster.wait(lambda: cluster.state(0) == "waiting", "it waits")

    assert certificate_wait(cluster, 0).startswith("cert.pem does not exist yet; ")
    assert cluster.status(0)["cluster"] is None
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((cluster.address(0), PORT), timeout=5)

    cluster.certify(0)
    cluster.wait(lambda: cluster.serving(0), "it serves")
    assert certificate_wait(cluster, 0) == ""


def test_certificate_of_another_controller_is_reported_and_not_used(cluster: Cluster):
    cluster.form(1)
    cluster.configure([0, 1])
    assert cluster.authority is not None
    cluster.authority.write(cluster.state_dir(1) / cert_files.DIRECTORY, "0")
    cluster.start(1)
    cluster.wait(lambda: cluster.state(1) == "waiting", "it waits")

    assert has_facts(cluster.status(1)["reason"], "cert.pem", "member 0", "member 1")
    cluster.certify(1)
    cluster.wait(lambda: cluster.serving(1), "it joins", 40)


def test_controller_of_another_authority_is_refused_and_both_sides_report_why(cluster: Cluster):
    cluster.form(1)
    cluster.configure([0, 1])
    TestAuthority().write(cluster.state_dir(1) / cert_files.DIRECTORY, "1")
    cluster.start(1)
    cluster.wait(lambda: "127.0.0.1: refused: " in log(cluster, 0), "the one that is there says so")

    cluster.wait(lambda: cluster.state(1) == "waiting", "the other waits")
    waits = {w["for"]: w["reason"] for w in cluster.status(1)["waits"]}
    assert has_facts(waits["certificate of 0"], "its certificate", "not", "trusted authority")
    assert cluster.roles(0) == {0: "voter"}
    cluster.certify(1)
    cluster.wait(lambda: cluster.serving(1), "it joins with the right one", 40)
    cluster.wait(lambda: not cluster.status(1)["waits"], "nothing is wrong any more")


def test_plaintext_peer_gets_only_a_requires_tls_error(cluster: Cluster):
    cluster.form(1)
    with socket.create_connection((cluster.address(0), PORT), timeout=5) as stream:
        stream.sendall(b"HAC1" + (200).to_bytes(4, "little"))
        answer = b""
        while part := stream.recv(4096):
            answer += part

    assert b"requires TLS" in answer
    for secret in ("loopback", "controller-0", str(cluster.status(0)["cluster"]["members"][0]["dqlite-id"])):
        assert secret.encode() not in answer
    cluster.wait(lambda: "refused: it does not use TLS" in log(cluster, 0), "it is logged")


def test_certificates_are_replaced_under_load_without_a_lost_write(cluster: Cluster):
    """A complete rotation, one controller at a time, with the leader killed once partway through."""
    cluster.form(3)
    assert cluster.authority is not None
    with Writer(cluster, 0, 1, 2) as writer:
        cluster.wait(lambda: writer.has_written(20), "it writes")
        for retire in (False, True):
            cluster.authority.rotate(retire=retire)
            for n in range(3):
                cluster.certify(n)
                before = len(writer.acknowledged)
                cluster.wait(lambda wanted=before + 10: writer.has_written(wanted), "it goes on writing")
            if not retire:
                leader = cluster.leader(0)
                assert leader is not None
                cluster.kill(leader)
                cluster.start(leader)
                cluster.wait(lambda: cluster.serving(0, 1, 2), "they are three again", 40)

    assert writer.lost() == set()
    assert len(writer.acknowledged) > 60
    assert cluster.role_counts(0) == (3, 0, 0)


@pytest.mark.long
def test_multi_megabyte_response_arrives_intact(cluster: Cluster):
    cluster.form(3)
    text = "x" * 100_000

    async def big() -> int:
        database = Database(cluster.connector(0, 1, 2), "t", gate=allow_unlisted)
        await retry_transaction(
            database, lambda tx: tx.execute("CREATE TABLE IF NOT EXISTS b (n INTEGER NOT NULL PRIMARY KEY, t TEXT)")
        )
        for first in range(0, 60, 10):

            async def insert(tx, first=first):
                for n in range(first, first + 10):
                    await tx.execute("INSERT OR IGNORE INTO b (n, t) VALUES (?, ?)", (n, text))

            await retry_transaction(database, insert)
        found = await database.read("SELECT t FROM b", deadline_seconds=10)
        database.close()
        return sum(len(str(row[0])) for row in found.rows if row[0] == text)

    assert asyncio.run(big()) == 60 * len(text)
    # What they were sent as raft's entries has arrived at the others as well.
    cluster.kill(*[n for n in range(3) if n == cluster.leader(0)])


@pytest.mark.long
def test_outdated_member_with_retired_certificate_learns_the_new_epoch(cluster: Cluster):
    """Its authority is retired and peers refuse it. It still must not continue the old epoch."""
    cluster.form(3)
    assert cluster.authority is not None
    cluster.kill(1, 2)
    cluster.configure([0], departed=["1", "2"])
    cluster.wait(lambda: cluster.epoch(0) == 2 and cluster.serving(0), "0 goes on alone")
    cluster.authority.rotate(retire=True)
    cluster.certify(0)

    cluster.start(1, 2)

    for n in (1, 2):
        cluster.wait(lambda n=n: list((cluster.state_dir(n) / "aside").glob("dqlite-*")), "its data is put aside")
    cluster.wait(lambda: cluster.status(0)["cluster"]["dropped"] == [], "they met the new epoch")
    assert cluster.roles(0) == {0: "voter"}
    assert json.loads((cluster.state_dir(0) / "identity.json").read_text())["epoch"]["number"] == 2


@pytest.mark.long
def test_newer_epoch_from_a_retired_certificate_is_ignored(cluster):
    cluster.form(3)
    cluster.kill(1, 2)
    cluster.configure([0], departed=["1", "2"])
    cluster.wait(lambda: cluster.epoch(0) == 2 and cluster.serving(0), "0 goes on alone")
    cluster.authority.rotate(retire=True)
    cluster.certify(1)
    cluster.certify(2)

    cluster.start(1, 2)

    for n in (1, 2):
        cluster.wait(lambda n=n: cluster.serving(n), "the majority serves")
        assert cluster.epoch(n) == 1
        assert not (cluster.state_dir(n) / "aside").exists()


async def as_member(cluster: Cluster, n: int, leader: str) -> Connection:
    """Return a connection to the leader that is indistinguishable from the controller's own."""
    own = json.loads((cluster.state_dir(n) / "identity.json").read_text())
    caller = Caller(own["cluster-uuid"], Epoch(**own["epoch"]), str(n), own["dqlite-id"])
    book = AddressBook(PORT, {str(i): cluster.address(i) for i in range(3)})
    dialer = Dialer(caller, book, timing.for_latency())
    dialer.keyring = Keyring(cluster.state_dir(n) / cert_files.DIRECTORY, str(n))
    connection = Connection(*await dialer.open_client(leader), deadline_seconds=5, name=leader)
    await connection.open_database("controller", deadline_seconds=5)
    return connection


def test_connections_of_a_removed_controller_close_within_seconds(cluster: Cluster):
    cluster.form(3)
    cluster.terminate(2)
    cluster.wait(lambda: cluster.leader(0) in (0, 1), "one of the others leads")
    status = cluster.status(0)["cluster"]
    leader = next(m["name"] for m in status["members"] if m["leader"])
    stays = 1 - cluster.leader(0)

    async def story() -> None:
        removed, kept = await as_member(cluster, 2, leader), await as_member(cluster, stays, leader)
        await removed.query("SELECT 1")
        cluster.configure([0, 1], departed=["2"])
        deadline = asyncio.get_running_loop().time() + 15
        with pytest.raises(errors.DbAccessorError):
            while asyncio.get_running_loop().time() < deadline:
                await removed.query("SELECT 1")
                await asyncio.sleep(0.1)
        await asyncio.to_thread(cluster.wait, lambda: set(cluster.roles(0)) == {0, 1}, "the member is removed")
        await kept.query("SELECT 1")
        kept.close()

    asyncio.run(story())


@pytest.mark.parametrize("how", ["reading", "writing", "bidding farewell"])
def test_reset_tls_connection_breaks_no_other_in_its_thread(tmp_path: Path, how: str):
    """Python 3.13 on OpenSSL 3.5 reports one connection's failure on every other one that has nothing to read."""
    contexts = Keyring(TestAuthority().write(tmp_path, "0"), "0").current()

    async def pair() -> tuple[Stream, Stream]:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            near = Stream(socket.create_connection(listener.getsockname()))
            served = Stream(listener.accept()[0])
        await asyncio.gather(
            served.secure(contexts.server, server_side=True), near.secure(contexts.client, server_side=False)
        )
        return served, near

    async def fail(served: Stream) -> None:
        if how == "reading":
            with pytest.raises((OSError, EOFError)):
                await served.read_exactly(1)
        elif how == "writing":
            with pytest.raises(OSError):
                while True:
                    await served.write(b"x")
        else:
            await served.close_gracefully()

    async def play() -> None:
        kept, friend = await pair()
        lost, enemy = await pair()
        enemy.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        enemy.close()
        await fail(lost)
        reading = asyncio.create_task(kept.read_exactly(1))
        await asyncio.sleep(0.01)
        await friend.write(b"!")
        assert await reading == b"!"
        for stream in (kept, friend, lost):
            stream.close()

    asyncio.run(play())
