"""The API client: it dials the last good address first, raises clear errors, and keeps the store up to date."""

from __future__ import annotations

import asyncio
import random
import socket
from pathlib import Path

import filelock
import pytest

from clusters.api_client import PACE, Cluster, play
from clusters.apiserver import Served
from controller.api import connection, messages
from controller.api.client.client import Client, ClientError, Denied, NotNow, Unavailable, Untrusted
from controller.api.client.entries import Account
from controller.api.client.store import LOCK, Store, Unknown
from controller.api.connection import ConnectionEnded
from controller.api.dial import Pace
from controller.api.messages import RPCError
from dbaccessor import errors
from dbaccessor.epoch import Epoch
from message_facts import has_facts, with_facts
from samples.certificate_authority import TestAuthority


def test_last_good_address_is_always_dialled_first(tmp_path: Path):
    rng = random.Random(5)

    async def story(cluster: Cluster) -> None:
        cluster.know()
        last = cluster.addresses[0]
        for turn in range(15):
            published = [*cluster.addresses, "127.0.0.2:1"]
            rng.shuffle(published)
            cluster.publish(published)
            lost = None
            if turn % 5 == 4:  # The one that was good last goes away, for one connection.
                lost = cluster.addresses.index(last)
                await cluster.all[lost].stop()
            before = [served.dialled for served in cluster.all]
            async with await cluster.connect() as client:
                now = str(client.connection.address)
            dialled = [served.dialled - b for served, b in zip(cluster.all, before, strict=True)]
            if lost is None:
                assert now == last
                assert dialled == [int(a == last) for a in cluster.addresses], "another address was dialled too"
            else:
                assert now != last
                port = int(last.rpartition(":")[2])
                again = Served(tmp_path, controller_id=str(lost), like=cluster.all[0], port=port)
                again.fakes.users.give("admin", "pw")
                cluster.all[lost] = again
                await again.start()
            assert cluster.endpoints()[0] == now
            assert set(cluster.endpoints()) == {*cluster.addresses, "127.0.0.2:1"}
            last = now

    play(tmp_path, story)


def test_silent_address_costs_one_interval_and_no_timeout(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        with socket.create_server(("127.0.0.1", 0)) as mute:  # The kernel answers; no process accepts.
            cluster.know(f"127.0.0.1:{mute.getsockname()[1]}", cluster.addresses[2])
            patient = Pace(interval=0.3, attempt=30.0, total=60.0)
            async with asyncio.timeout(15), await Client.connect(cluster.store, "prod", pace=patient) as client:
                assert str(client.connection.address) == cluster.addresses[2]

    play(tmp_path, story)


def test_unavailable_names_each_address_with_its_reason(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know("127.0.0.1:1", "127.0.0.1:2")
        with pytest.raises(Unavailable) as raised:
            await cluster.connect()
        assert "127.0.0.1:1: connection refused" in str(raised.value)
        assert "127.0.0.1:2: connection refused" in str(raised.value)
        assert cluster.endpoints() == ["127.0.0.1:1", "127.0.0.1:2"]

    play(tmp_path, story)


def test_error_for_lost_controllers_says_how_to_register_again(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        remedy = "`hactl register --replace --name prod` here"
        cluster.know("127.0.0.1:1")
        with pytest.raises(Unavailable) as raised:
            await cluster.connect()
        assert has_facts(str(raised.value), "any controller", "prod", "127.0.0.1:1", "connection refused")
        assert remedy in str(raised.value)
        cluster.know(ca_cert=TestAuthority().current.certificate)  # Others have the old addresses now.
        with pytest.raises(Untrusted) as raised:
            await cluster.connect()
        assert remedy in str(raised.value)

    play(tmp_path, story)


def test_foreign_or_invalid_ca_cert_raises_untrusted(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know(ca_cert=TestAuthority().current.certificate)
        with pytest.raises(Untrusted, match="not signed by a trusted authority"):
            await cluster.connect()
        cluster.know(ca_cert="nonsense")
        with pytest.raises(Untrusted, match="register again"):
            await cluster.connect()

    play(tmp_path, story)


def test_wrong_password_raises_denied_after_one_try_per_controller(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know(password="wrong")
        with pytest.raises(Denied) as raised:
            await cluster.connect()
        assert has_facts(str(raised.value), "prod", "admin", "invalid entity name or password")
        assert [served.dialled for served in cluster.all] == [1, 1, 1]
        async with await cluster.connect(password="pw"):
            pass
        cluster.store.set_account("prod", Account("admin"))
        with pytest.raises(match="hactl login"):
            await cluster.connect()
        cluster.store.set_account("prod", None)
        with pytest.raises(match=with_facts("not logged in", "hactl login prod")):
            await cluster.connect()
        with pytest.raises(Unknown):
            await Client.connect(cluster.store, "other")

    play(tmp_path, story)


def test_stale_controller_with_an_old_password_is_skipped(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know()
        cluster.all[0].fakes.users.give("admin", "the one before")
        cluster.all[1].fakes.controller.own = Epoch(1, "b")
        async with await cluster.connect() as client:
            assert str(client.connection.address) == cluster.addresses[1]
        entry = cluster.store.find("prod").entry
        assert (entry.api_endpoints[0], entry.epoch) == (cluster.addresses[1], Epoch(1, "b"))

    play(tmp_path, story)


def test_a_controller_that_denied_is_not_asked_at_another_of_its_addresses(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        port = cluster.addresses[0].rpartition(":")[2]
        cluster.know(cluster.addresses[0], f"localhost:{port}", password="wrong")
        with pytest.raises(Denied, match="as admin: invalid entity name or password$"):
            await cluster.connect()
        assert cluster.all[0].server.report()["failed-logins"] == 1

    play(tmp_path, story)


def test_wrong_password_stops_after_max_denials(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("controller.api.client.client._MAX_DENIALS", 2)

    async def story(cluster: Cluster) -> None:
        cluster.know(password="wrong")
        with pytest.raises(Denied):
            await cluster.connect()
        assert [served.dialled for served in cluster.all] == [1, 1, 0]

    play(tmp_path, story)


def test_denied_ends_retries_and_names_unreachable_addresses(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know(cluster.addresses[0], "127.0.0.1:1", password="wrong")
        stubborn = Pace(interval=0.3, attempt=30.0, total=60.0, retry=2.0)
        async with asyncio.timeout(15):
            with pytest.raises(Denied) as raised:
                await Client.connect(cluster.store, "prod", pace=stubborn)
        assert f"{cluster.addresses[0]}: invalid entity name or password" in str(raised.value)
        assert "127.0.0.1:1: connection refused" in str(raised.value)

    play(tmp_path, story)


def test_controller_without_quorum_is_skipped(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know()
        for served in cluster.all[:2]:
            served.fakes.users.trouble = errors.NotReady("no quorum")
        async with await cluster.connect() as client:
            assert str(client.connection.address) == cluster.addresses[2]
        cluster.all[2].fakes.users.trouble = errors.NotReady("no quorum")
        with pytest.raises(NotNow) as raised:
            await cluster.connect()
        assert str(raised.value).count("no quorum") == 3

    play(tmp_path, story)


def test_controller_with_an_older_or_rival_epoch_is_skipped(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know(epoch=Epoch(2, "b"))
        cluster.all[1].fakes.controller.own = Epoch(2, "other")
        cluster.all[2].fakes.controller.own = Epoch(3, "c")
        async with await cluster.connect() as client:
            assert str(client.connection.address) == cluster.addresses[2]
        assert cluster.all[0].fakes.controller.told == [Epoch(2, "b")]
        assert cluster.store.find("prod").entry.epoch == Epoch(3, "c")
        await cluster.all[2].stop()
        with pytest.raises(Unavailable, match="epoch 2"):
            await cluster.connect()

    play(tmp_path, story)


def test_stored_ca_cert_follows_an_authority_rotation(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know()
        lost = cluster.all[2]
        cluster.all[0].authority.rotate(retire=True)
        fresh = "".join(cluster.all[0].authority.trusted)
        for n, served in enumerate(cluster.all[:2]):
            served.authority.write(served.directory, str(n))
            served.fakes.controller._ca_cert = fresh
        # The store knows the old authority alone; the new one's certificate leads back to it.
        async with await cluster.connect():
            pass
        assert cluster.store.find("prod").entry.ca_cert == fresh
        for served in cluster.all[:2]:
            await served.stop()
        assert lost.directory.exists()
        with pytest.raises(Untrusted):
            await cluster.connect()

    play(tmp_path, story)


def test_a_redirect_is_not_followed_and_changes_nothing(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know()
        before = cluster.store.controllers()
        told = {"servers": [[{"value": "10.6.6.6", "port": 1}]]}
        cluster.all[0].fakes.users.trouble = RPCError("redirection required", messages.REDIRECT, told)  # type: ignore[assignment]
        with pytest.raises(ClientError, match="redirects are not followed"):
            await cluster.connect()
        assert cluster.store.controllers() == before

    play(tmp_path, story)


def test_controller_of_another_cluster_is_refused_despite_same_authority(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know(cluster.addresses[0])
        cluster.all[0].fakes.controller.cluster_uuid = "another"
        with pytest.raises(Unavailable, match="another cluster"):
            await cluster.connect()

    play(tmp_path, story)


def test_call_reconnects_when_its_controller_has_stopped(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know()
        async with await cluster.connect() as client:
            assert str(client.connection.address) == cluster.addresses[0]
            await cluster.all[0].stop()
            await client.connection.until_over()
            await client.call("Pinger", 1, "Ping")
            assert str(client.connection.address) in cluster.addresses[1:]
            assert cluster.endpoints()[0] == str(client.connection.address)

    play(tmp_path, story)


def test_calls_that_reconnect_together_keep_one_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    made = []
    connect = connection.connect

    async def recording(*arguments, **options):
        made.append(await connect(*arguments, **options))
        return made[-1]

    monkeypatch.setattr(connection, "connect", recording)

    async def story(cluster: Cluster) -> None:
        cluster.know()
        async with await cluster.connect() as client:
            await cluster.all[0].stop()
            await client.connection.until_over()
            *early, late = (asyncio.create_task(client.call("Pinger", 1, "Ping")) for _ in range(3))
            close = client.connection.close

            async def close_slowly() -> None:
                """Delay one call until the others have their new connection."""
                await close()
                if asyncio.current_task() is late:
                    await asyncio.wait(early)

            client.connection.close = close_slowly
            await asyncio.gather(*early, late)
            assert [each for each in made if each.over is None] == [client.connection]

    play(tmp_path, story)


def test_call_in_flight_raises_connection_ended_without_a_retry(tmp_path: Path):
    async def story(cluster: Cluster) -> None:
        cluster.know()
        async with await cluster.connect() as client:
            going = cluster.all[0]

            async def never() -> None:
                await asyncio.Event().wait()

            going.fakes.config.config = never  # type: ignore[method-assign, assignment]
            asking = asyncio.create_task(client.call("Controller", 11, "ControllerConfig", None, dict))
            await client.call("Pinger", 1, "Ping")  # Answered after the other was taken up.
            await going.stop()
            with pytest.raises(ConnectionEnded, match="this controller is stopping"):
                await asking

    play(tmp_path, story)


def test_locked_store_does_not_prevent_a_login(tmp_path: Path, caplog: pytest.LogCaptureFixture):
    async def story(cluster: Cluster) -> None:
        cluster.know(*cluster.addresses[:1])
        impatient = Store(cluster.store.directory, lock_seconds=0.1)
        with filelock.FileLock(cluster.store.directory / LOCK):
            async with await Client.connect(impatient, "prod", pace=PACE) as client:
                await client.call("Pinger", 1, "Ping")
        assert "cannot update the client store" in caplog.text
        assert cluster.endpoints() == cluster.addresses[:1]

    play(tmp_path, story)
