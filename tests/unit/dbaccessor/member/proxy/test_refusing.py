"""Which callers the proxy refuses, and the messages on both sides."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterator
from unittest.mock import ANY, Mock

import msgspec
import pytest

from clusters.proxy_pair import EPOCH, Controller, ask, connect, joining, wait_for_log
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.client.sync import dialing
from dbaccessor.network import handshake, peer_user
from dbaccessor.network.dial import DialError, RefusedByPeer
from dbaccessor.network.handshake import Answer, Hello
from dbaccessor.network.tls.client_limits import ClientLimits
from dbaccessor.network.tls.grants import Grant
from dbaccessor.network.tls.tls_contexts import Keyring, Peer
from message_facts import has_facts, with_facts
from samples.certificate_authority import TestAuthority


def every_way(zero: Controller, one: Controller) -> Iterator[str]:
    """Dial for each purpose, and yield the caller's error message."""
    for dial in (
        lambda: zero.raft_dialer.connect(one.name),
        lambda: asyncio.run(zero.dialer.open_client(one.name)),
        lambda: ask(zero),
        lambda: asyncio.run(zero.dialer.membership(one.name, joining(zero), 5)),
    ):
        with pytest.raises(DialError) as refused:
            dial()
        yield str(refused.value)


def test_foreign_certificate_is_refused_with_a_reason_on_both_sides(pair, tmp_path, caplog):
    zero, one = pair
    zero.use(Keyring(TestAuthority().write(tmp_path / "other", "0"), "0"))

    for words in every_way(zero, one):
        assert has_facts(words, "its certificate", "not", "trusted authority")
    wait_for_log(caplog, "127.0.0.1: refused: it does not trust the authority of this member's certificate")


def test_untrusted_caller_that_trusts_the_server_gets_the_reason(pair, authority, tmp_path, caplog):
    zero, one = pair
    foreign = TestAuthority()
    foreign.trusted += authority.trusted
    zero.use(Keyring(foreign.write(tmp_path / "other", "0"), "0"))

    for words in every_way(zero, one):
        assert has_facts(words, "not trust", "this member's certificate")
    wait_for_log(caplog, "127.0.0.1: refused: its certificate is not signed by a trusted authority")


def test_a_caller_with_the_certificate_of_another_controller_is_refused(pair, authority, tmp_path, caplog):
    zero, one = pair
    zero.use(Keyring(authority.write(tmp_path / "seven", "7")))
    words = "the caller claims to be member 0, but its certificate belongs to member 7"

    for refusal in every_way(zero, one):
        assert words in refusal
    wait_for_log(caplog, words)
    assert one.hellos == []  # What it says of itself counts for nothing.


def test_a_caller_finds_out_that_another_controller_has_the_address(pair, authority, tmp_path):
    zero, one = pair
    one.use(Keyring(authority.write(tmp_path / "seven", "7")))

    raft, client, question, membership = every_way(zero, one)

    for words in (raft, client, membership):
        assert has_facts(words, "certificate", "member 7", "member 1", "expected")
    assert has_facts(question, "member 1", "certificate", "member 7")


def test_caller_without_tls_is_refused_with_a_reason_on_both_sides(start, caplog):
    zero, one = start("0", tls=False), start("1")
    zero.meet(one)

    for words in every_way(zero, one):
        assert "refused the connection: this member requires TLS" in words
    wait_for_log(caplog, "127.0.0.1: refused: it does not use TLS")


def test_dialling_a_controller_without_tls_fails(start, caplog):
    zero, one = start("0"), start("1", tls=False)
    zero.meet(one)

    for words in every_way(zero, one):
        assert "it closed the connection during the handshake" in words or "it does not support TLS" in words
    wait_for_log(caplog, "127.0.0.1: refused: the peer uses TLS, but TLS is off here")


def test_dialling_without_a_certificate_names_the_missing_file(pair, tmp_path):
    zero, one = pair
    zero.use(Keyring(tmp_path / "nothing", "0"))

    for words in every_way(zero, one):
        assert "cert.pem does not exist yet" in words


def test_outsider_may_ask_and_be_a_client_but_not_join(pair, authority, tmp_path):
    _, one = pair
    outsider = one.outsider(Keyring(authority.write(tmp_path / "shown", "0")))

    async def talk() -> None:
        assert (await outsider.ask("127.0.0.1")).controller_id == "1"
        _, writer = await outsider.open_client(one.name)
        writer.transport.abort()
        with pytest.raises(RefusedByPeer, match="only members may use membership"):
            await outsider.membership(one.name, joining(one), 5)

    asyncio.run(talk())


def test_membership_request_for_another_controller_is_refused(pair):
    zero, one = pair

    with pytest.raises(RefusedByPeer, match=with_facts("request for", "member 1", "certificate")):
        asyncio.run(zero.dialer.membership(one.name, joining(one, "leave"), 5))


@pytest.mark.parametrize("tls", [False, True], ids=["clear", "tls"])
def test_batches_purpose_of_the_previous_version_is_refused(start, caplog, tls):
    """During a refresh, an older controller may offer batches to this leader. On this error it commits them itself."""
    zero, one = start("0", tls=tls), start("1", tls=tls)
    zero.meet(one)

    with pytest.raises(RefusedByPeer, match="this version does not support that connection purpose") as refused:
        asyncio.run(zero.dialer.open_stream(one.name, "batches"))

    assert refused.value.answer == msgspec.structs.replace(one.proxy.facts, accepted=False, reason=ANY, code="purpose")
    wait_for_log(caplog, "refused member 0 (batches)")
    near, far = connect(zero, one)  # All else goes on between them.
    near.close()
    far.close()


@pytest.mark.needs("root")
def test_without_tls_another_user_is_refused_and_learns_nothing(start):
    one = start("1", tls=False)
    with socket.socket() as stream:
        os.fchown(stream.fileno(), 65534, 65534)
        stream.settimeout(10)
        stream.connect(one.proxy.listening)
        stream.sendall(handshake.encode(Hello(purpose="client", cluster_uuid="u", epoch=EPOCH)))
        length = handshake.body_length(dialing.read_exactly(stream, handshake.HEADER.size))
        answer = handshake.decode(Answer, dialing.read_exactly(stream, length))

    assert answer == Answer(accepted=False, reason=peer_user.REFUSAL)
    assert (one.refused, one.hellos) == (["user"], [])


def search_as_client(controller: Controller, keyring: Keyring) -> str:
    """Return the error of a client that has asked each address that this controller knows."""
    book = controller.dialer.book
    connector = OutsideConnector(lambda: book.addresses, book.port, keyring=keyring)

    async def search() -> str:
        with connector._searching():
            async with asyncio.timeout(20):
                while not connector._problems or "has not responded yet" in str(connector._problems):
                    await asyncio.sleep(0.01)
            return str(connector._no_leader())

    return asyncio.run(search())


@pytest.mark.parametrize("is_application", [True, False])
def test_untrusted_client_is_told_that_its_credential_is_refused(
    pair, authority, tmp_path, monkeypatch, is_application
):
    monkeypatch.setattr(OutsideConnector, "is_application", is_application)
    foreign = TestAuthority()
    foreign.trusted += authority.trusted

    words = search_as_client(pair[0], Keyring(foreign.write(tmp_path / "client", "7")))

    assert has_facts(words, "no leader", "credential", "rejected")
    assert ("perhaps because the relation was removed" in words) == is_application
    assert has_facts(words, "not trust", "this client's certificate")


def test_client_without_a_key_names_its_own_directory(pair, authority, tmp_path):
    folder = authority.write(tmp_path / "client", "7")
    (folder / "key.pem").unlink()

    assert has_facts(search_as_client(pair[0], Keyring(folder)), "this client", folder, "key.pem")


def test_a_proxy_without_its_certificate_serves_no_caller(pair, tmp_path, caplog):
    zero, one = pair
    one.proxy.keyring = Keyring(tmp_path / "empty", "1")

    with pytest.raises(DialError):
        ask(zero)

    wait_for_log(caplog, "no certificate to present")


def test_an_unexpected_error_is_logged_and_ends_only_its_connection(pair, monkeypatch, caplog):
    zero, one = pair

    with monkeypatch.context() as broken, pytest.raises(DialError):
        broken.setattr(one.proxy, "_on_hello", Mock(side_effect=KeyError("a bug")))
        ask(zero)

    wait_for_log(caplog, "failed unexpectedly")
    assert ask(zero).accepted


def test_an_application_whose_grant_has_ended_since_the_handshake_is_refused(start):
    applications = start("0").proxy.applications

    refusal = applications.admit(Mock(), "127.0.0.1", Peer("", access=Grant("shop", "", 1, 1)), Hello(purpose="client"))

    assert (refusal.code, refusal.label, applications.connections) == ("revoked", "lost", {})


def test_a_limited_certificate_of_a_retired_authority_is_refused(start):
    applications = start("0").proxy.applications
    peer = Peer("", retired=True, access=ClientLimits("shop"))

    refusal = applications.admit(Mock(), "127.0.0.1", peer, Hello(purpose="client"))

    assert has_facts(refusal.reason, "authority", "replaced")
    assert applications.connections == {}
