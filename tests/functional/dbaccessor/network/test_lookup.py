"""Host names with the real resolver: slow DNS blocks no event loop, and without TLS only loopback is used."""

import asyncio
import select
import socket
import threading
import time

import pytest

import dbaccessor
from dbaccessor import authority, errors, timing
from dbaccessor.client.sync import dialing
from dbaccessor.member.proxy import listener
from dbaccessor.network import lookup
from dbaccessor.network.dial import AddressBook, Caller, Dialer, DialError
from dbaccessor.standalone import command_socket, member_client
from message_facts import has_facts
from system import private_dns, private_network


def ips(name):
    """Return the result of a lookup that begins now, [] if the name does not resolve."""
    time.sleep(lookup._SHARED_SECONDS)
    try:
        return [endpoint.ip for endpoint in lookup.resolve_blocking(name, 1, 5, local_only=False)]
    except lookup.Unresolved:
        return []


def until(fact):
    deadline = time.monotonic() + 10
    while not fact():
        assert time.monotonic() < deadline


def slow_dns_story(hosts, _):
    hosts.set({"db": "127.0.0.2", "gone": "127.0.0.3"})
    until(lambda: ips("db") and ips("gone"))
    hosts.set({"db": "127.0.0.4", "gone": []})
    until(lambda: (ips("db"), ips("gone")) == (["127.0.0.4"], []))

    async def dial_often():
        dials = (lookup.resolve("new", 1, 0.2, local_only=False) for _ in range(50))
        return {str(error) for error in await asyncio.gather(*dials, return_exceptions=True)}

    with hosts.silent_dns():
        hosts.set({"db": []})
        began = time.monotonic()
        (reason,) = asyncio.run(dial_often())
        assert has_facts(reason, "name new", "DNS", "not responded")
        assert ips("db") == ["127.0.0.4"]
        assert time.monotonic() - began < 10
        assert sum(thread.name == "dbaccessor-lookup" for thread in threading.enumerate()) == 2


def test_slow_dns_costs_one_thread_for_each_name_and_keeps_known_addresses(tmp_path):
    private_dns.run(slow_dns_story, tmp_path)


def in_clear_story(hosts, _):
    private_network.address("add", "10.99.0.2")
    hosts.set({"db": "10.99.0.2", "here": "127.0.1.1", "there": "10.99.0.3"})
    with socket.create_server(("10.99.0.2", 17666)) as server:
        for address in ("db", "10.99.0.2"):
            dialer = Dialer(Caller(), AddressBook(addresses={"a": address}), timing.for_latency(600))
            with pytest.raises(DialError, match="is not a loopback address"):
                asyncio.run(dialer.ask(address))
            with pytest.raises(DialError, match="is not a loopback address"):
                dialing.open_socket(dialer, Caller(), "controller-a-1", "client")
        assert not select.select([server], [], [], 0)[0]
    with pytest.raises(errors.Refused, match=r"db resolves to 10\.99\.0\.2, .*`secret`"):
        asyncio.run(listener.check_can_listen("db:1", local_only=True))

    until(lambda: ips("there"))
    with pytest.raises(listener.UnusableName, match="which is not on this machine"):
        listener.local_ips("there:1", local_only=False)
    with pytest.raises(listener.UnusableName, match="the other members are on other machines"):
        listener.check_reachable("here:1", ips("here"), ["there"])
    listener.check_reachable("here:1", ips("here"), ["there", "db"])


def test_a_name_is_used_only_where_it_is_safe_and_reachable(tmp_path):
    private_dns.run(in_clear_story, tmp_path)


def outage_story(hosts, folder):
    hosts.set({"db": "127.0.0.2"})
    dbaccessor.connect(folder / "a", "db")
    with hosts.silent_dns():
        hosts.set({"db": []})
        lookup._forget()  # As in a program that has just started.
        assert dbaccessor.connect(folder / "a").execute("SELECT 1").scalar() == 1
        dbaccessor.close_all()


@pytest.mark.long
def test_a_program_gets_addresses_from_its_member_while_dns_is_down(tmp_path):
    private_dns.run(outage_story, tmp_path)


def debian_story(hosts, folder):
    hosts.set({"db1": "127.0.1.1", "db2": "10.99.0.2"})
    authority.found(folder / "secret")
    db = dbaccessor.connect(folder / "a", "db1", "db1", secret=folder / "secret")
    with pytest.raises(errors.Refused, match=r"db2 would be unable to join.*/etc/hosts"):
        command_socket.ask(folder / "a", command_socket.Request("add-member", address="db2"))

    command_socket.ask(folder / "a", command_socket.Request("add-member", address="later"))
    hosts.set({"later": "10.99.0.3"})
    until(lambda: "db1 resolves to a loopback address" in member_client.ask(folder / "a").waits_for)
    assert db.execute("SELECT 1").scalar() == 1
    dbaccessor.close_all()


@pytest.mark.long
def test_member_whose_name_is_loopback_reports_that_no_other_can_join(tmp_path):
    private_dns.run(debian_story, tmp_path)
