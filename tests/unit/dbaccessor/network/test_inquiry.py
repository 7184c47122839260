"""When a member counts as absent, and when it may still be serving."""

import asyncio
import dataclasses
import socket
import threading

import msgspec
import pytest

from clusters.proxy_pair import free_port
from dbaccessor import timing
from dbaccessor.network import lookup
from dbaccessor.network.dial import AddressBook, Caller, Dialer
from dbaccessor.network.handshake import Answer, MemberFact
from dbaccessor.network.inquiry import Findings, Inquiry
from dbaccessor.network.tls.tls_contexts import Keyring


@pytest.fixture(autouse=True)
def _no_earlier_lookups(monkeypatch):
    monkeypatch.setattr(lookup, "_names", {})


def hasty(port):
    """Return a dialer whose ordinary timeout is too short for every member."""
    return Dialer(Caller(), AddressBook(port), dataclasses.replace(timing.for_latency(), ask_seconds=0))


def ask(dialer, address="127.0.0.1", inquiry=None):
    return asyncio.run((inquiry or Inquiry()).ask_until_settled(dialer, {"1": address}))


def test_a_slow_member_is_found_at_any_ip_address_of_its_name(proxy, monkeypatch):
    found = [(0, 0, 0, "", (ip, 0)) for ip in ("127.0.0.2", "127.0.0.1")]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)

    assert ask(hasty(proxy.listening[1]), "db.test") == Findings([("1", proxy.facts)])


@pytest.mark.parametrize(("code", "is_absent"), [(socket.EAI_NONAME, True), (socket.EAI_AGAIN, False)])
def test_an_unknown_name_is_absent_but_a_failed_lookup_is_not(monkeypatch, code, is_absent):
    def fail(*_, **__):
        raise socket.gaierror(code, "no")

    monkeypatch.setattr(socket, "getaddrinfo", fail)

    assert (ask(hasty(free_port()), "db.test").doubt(()) is None) == is_absent


def test_a_lookup_that_hangs_is_not_absent(monkeypatch):
    released = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: released.wait(60) and [])
    monkeypatch.setattr(timing, "ABSENT_SECONDS", 0.01)

    findings = ask(hasty(free_port()), "db.test")
    released.set()

    assert "DNS did not respond for db.test" in findings.doubt(())


def test_a_refused_connection_is_absent_without_a_wait(monkeypatch):
    monkeypatch.setattr(timing, "ABSENT_SECONDS", 86400)

    assert ask(hasty(free_port())) == Findings()


def test_a_silent_member_is_absent_and_is_waited_for_only_once(monkeypatch):
    inquiry = Inquiry()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        for seconds in (0.05, 86400):
            monkeypatch.setattr(timing, "ABSENT_SECONDS", seconds)
            assert ask(hasty(silent.getsockname()[1]), inquiry=inquiry) == Findings()


def test_a_listed_member_that_cannot_be_asked_under_tls_is_not_absent(proxy, tmp_path):
    dialer = hasty(proxy.listening[1])
    dialer.keyring = Keyring(tmp_path, "0")

    findings = ask(dialer)

    assert findings.doubt(["1"]) is not None
    assert findings.doubt([]) is None


def test_an_election_is_waited_for(proxy):
    def elect(_):
        proxy.facts = msgspec.structs.replace(proxy.facts, leader=proxy.facts.name)

    proxy.facts = msgspec.structs.replace(proxy.facts, running=True)
    dialer = dataclasses.replace(hasty(proxy.listening[1]), on_answer=elect)

    assert [answer.leader for _, answer in ask(dialer).answers] == [proxy.facts.name]


@pytest.mark.parametrize(
    ("running", "had_leader", "hold_seconds", "is_waited_for"),
    [
        pytest.param((2, 3), True, 60, True, id="failover"),
        pytest.param((2, 3), True, 0, False, id="out of time"),
        pytest.param((2, 3), False, 60, False, id="just started"),
        pytest.param((2,), True, 60, False, id="lost quorum"),
    ],
)
def test_a_start_waits_only_for_a_quorum_that_has_just_served(
    monkeypatch, running, had_leader, hold_seconds, is_waited_for
):
    voters = tuple(MemberFact(n, str(n), "voter") for n in (1, 2, 3))
    leaders = iter(("", "2"))

    async def answer(*_):
        facts = Answer(accepted=True, running=True, members=voters, had_leader=had_leader, leader=next(leaders))
        return Findings([(str(n), msgspec.structs.replace(facts, dqlite_id=n)) for n in running])

    monkeypatch.setattr(Inquiry, "ask", answer)
    dialer = Dialer(Caller(), AddressBook(), dataclasses.replace(timing.for_latency(), hold_seconds=hold_seconds))

    findings = asyncio.run(Inquiry().ask_across_failover(dialer, {}))

    assert any(answer.leader for _, answer in findings.answers) == is_waited_for
