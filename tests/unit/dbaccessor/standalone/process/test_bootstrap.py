"""The incoming connections and responses that prevent a member without data from bootstrapping a cluster."""

import asyncio
import os
import time

import pytest

from dbaccessor import authority, timing
from dbaccessor.conf import Change, Changes
from dbaccessor.epoch import Epoch
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.network.dial import AddressBook, Caller, Dialer
from dbaccessor.network.handshake import Answer
from dbaccessor.network.tls import cert_files
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.standalone import settings
from dbaccessor.standalone.process import bootstrap
from message_facts import has_facts

ADDRESS = f"127.93.{os.getpid() % 250}.1"
LATENCY_MS = 2000


def test_member_without_data_only_accepts_a_cluster_that_includes_it(tmp_path):
    authority.found(secret := tmp_path / "secret")
    authority.sign(secret, ADDRESS, tmp_path / "a")
    authority.sign(secret, "b", tmp_path / "b")
    given = settings.parse(tmp_path / "a", ADDRESS, ADDRESS, secret=secret, network_latency_ms=LATENCY_MS)
    counted = Changes("id", {"laptop": Change(1, f"{ADDRESS}:17666")})

    async def call(cluster, changes):
        dialer = Dialer(Caller(cluster, Epoch(1, "id"), "b", 2), AddressBook(), timing.for_latency(LATENCY_MS))
        dialer.keyring, dialer.changes = Keyring(tmp_path / "b" / cert_files.DIRECTORY), changes
        await asyncio.gather(dialer.ask(ADDRESS), return_exceptions=True)

    async def story():
        listens = asyncio.Event()
        hearing = asyncio.create_task(bootstrap.hear_cluster(given, lambda _: listens.set()))
        await asyncio.wait_for(listens.wait(), 30)
        await call("another", Changes("id", {ADDRESS: Change(1, ADDRESS)}))
        await call("embedded", Changes("id", {ADDRESS: Change(2, ADDRESS, removed=True), "b": Change(1, "db2")}))
        await call("embedded", counted)
        return await hearing

    assert asyncio.run(story()) == counted


@pytest.mark.parametrize(("members", "founds"), [({}, True), ({"c": Change(1, "db3")}, False)])
def test_member_does_not_bootstrap_if_an_empty_peer_knows_of_added_members(tmp_path, members, founds):
    given = settings.parse(tmp_path, ADDRESS, f"a={ADDRESS},b={ADDRESS}:17667", network_latency_ms=LATENCY_MS)

    async def story():
        other = Proxy(None, lambda _: None)
        other.facts = Answer(accepted=True, controller_id="b", changes=Changes("id", members))
        other.start()
        try:
            await other.listen(ADDRESS, 17667)
            return await asyncio.wait_for(bootstrap.may_bootstrap(given, tmp_path, lambda _: None), 30)
        finally:
            await other.stop()

    assert asyncio.run(story()) is founds


def test_trailing_dot_in_only_one_list_does_not_stop_the_bootstrap(tmp_path, monkeypatch):
    async def answer(_):
        return Answer(accepted=True, controller_id="db-2.", address="db-2.")

    monkeypatch.setattr(bootstrap.Conversation, "ask", answer)

    assert asyncio.run(bootstrap.may_bootstrap(settings.parse(tmp_path, "db", "db.,db-2"), tmp_path, pytest.fail))


@pytest.mark.parametrize(
    ("caller", "changes", "founds"),
    [
        (Caller("embedded", Epoch(1, "id"), "b", 2), None, False),
        (Caller("another", Epoch(1, "id"), "b", 2), Changes("id", {ADDRESS: Change(1, ADDRESS)}), False),
        (Caller("embedded", Epoch(1, "id"), "b", 2), Changes("id", {ADDRESS: Change(2, ADDRESS, removed=True)}), True),
        (Caller(controller_id="b"), None, True),
    ],
    ids=["list forgotten", "name forgotten", "removed", "caller without data"],
)
def test_member_contacted_by_a_cluster_does_not_bootstrap_a_second_one(tmp_path, monkeypatch, caller, changes, founds):
    authority.found(secret := tmp_path / "secret")
    authority.sign(secret, ADDRESS, tmp_path / "a")
    authority.sign(secret, "b", tmp_path / "b")
    given = settings.parse(tmp_path / "a", ADDRESS, ADDRESS, secret=secret, network_latency_ms=LATENCY_MS)
    dialer = Dialer(caller, AddressBook(), timing.for_latency(LATENCY_MS))
    dialer.keyring = Keyring(tmp_path / "b" / cert_files.DIRECTORY)
    dialer.changes = changes

    async def story():
        loop = asyncio.get_running_loop()
        waits = asyncio.Queue()
        hearing = asyncio.create_task(bootstrap.hear_cluster(given, waits.put_nowait))
        await asyncio.wait_for(waits.get(), 30)
        await asyncio.gather(dialer.ask(ADDRESS), return_exceptions=True)
        if not founds:
            assert has_facts(await asyncio.wait_for(waits.get(), 10), "member b", "`members`")
        monkeypatch.setattr(loop, "time", lambda: time.monotonic() + 3600)
        await asyncio.wait([hearing], timeout=30 if founds else 0.2)
        return hearing.done() and hearing.result() is None

    assert asyncio.run(story()) is founds
