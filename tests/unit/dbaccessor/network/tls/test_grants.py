"""Which side of a handshake accepts an application's credential."""

import ssl

import pytest

from dbaccessor.network.tls import grants, signing
from dbaccessor.network.tls.grants import Grant
from dbaccessor.network.tls.tls_contexts import Keyring, Peer
from samples.certificate_authority import NOW, TestAuthority, put, run_handshake

CLUSTER = TestAuthority()
CREDENTIAL = signing.new_application_credential(NOW)
GRANT = Grant("shop", CREDENTIAL.authority, 1, 1)


@pytest.fixture
def member(tmp_path):
    put(CLUSTER.write(tmp_path / "member", "0") / grants.FILE_NAME, grants.render([GRANT]))
    return Keyring(tmp_path / "member", "0")


@pytest.fixture
def application(tmp_path):
    put(tmp_path / "ca.pem", (CLUSTER.current.certificate + CREDENTIAL.authority).encode())
    put(tmp_path / "cert.pem", CREDENTIAL.certificate.encode())
    put(tmp_path / "key.pem", CREDENTIAL.key.encode())
    return Keyring(tmp_path)


def test_damaged_authority_does_not_affect_the_other_grants(member, application):
    put(member.directory / grants.FILE_NAME, grants.render([Grant("blog", "damaged", 1, 1), GRANT]))

    assert run_handshake(application.current(), member.current()) == (Peer("0"), Peer("", access=GRANT))


def test_a_member_does_not_accept_an_application_as_a_server(member, application):
    with pytest.raises(ssl.SSLCertVerificationError):
        run_handshake(member.current(), application.current())


def test_a_grant_with_an_unknown_restriction_opens_nothing(member, application):
    put(member.directory / grants.FILE_NAME, grants.render([GRANT]).replace(b"{", b'{"read-only":true,'))

    with pytest.raises(ssl.SSLCertVerificationError):
        run_handshake(application.current(), member.current())


def test_a_grant_ends_even_while_the_last_good_certificate_stays_in_use(member):
    before = member.current()

    put(member.directory / "cert.pem", b"damaged")
    put(member.directory / grants.FILE_NAME, grants.render([]))

    assert member.current() is before
    assert member.grants() == ()
