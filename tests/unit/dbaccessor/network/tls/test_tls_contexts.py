"""Certificates: which files can be used, what a connection made with them proves, and what happens when they change."""

from __future__ import annotations

import datetime
import logging
import socket
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.network.tls import cert_files, signing, tls_contexts
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.network.tls.tls_contexts import Keyring, Peer
from message_facts import with_facts
from samples.certificate_authority import NOW, TestAuthority, put, run_handshake

YEAR = datetime.timedelta(days=365)


@pytest.fixture
def authority() -> TestAuthority:
    return TestAuthority()


def keyring(authority: TestAuthority, folder: Path, controller_id: str) -> Keyring:
    return Keyring(authority.write(folder / controller_id, controller_id), controller_id)


def test_each_side_learns_which_controller_the_other_is(authority: TestAuthority, tmp_path: Path):
    zero, one = (keyring(authority, tmp_path, i).current() for i in ("0", "1"))

    assert run_handshake(zero, one) == (Peer("1"), Peer("0"))


def test_keys_are_loaded_by_a_python_without_memfd_create(authority: TestAuthority, tmp_path: Path, monkeypatch):
    monkeypatch.delattr("os.memfd_create", raising=False)
    zero, one = (keyring(authority, tmp_path, i).current() for i in ("0", "1"))

    assert run_handshake(zero, one) == (Peer("1"), Peer("0"))


def test_a_certificate_of_another_authority_is_refused_by_either_side(authority: TestAuthority, tmp_path: Path):
    ours = keyring(authority, tmp_path, "0").current()
    theirs = keyring(TestAuthority(), tmp_path, "1").current()

    for pair in ((ours, theirs), (theirs, ours)):
        with pytest.raises(ssl.SSLCertVerificationError) as refused:
            run_handshake(*pair)
        assert "not signed by a trusted authority" in tls_contexts.explain(refused.value)


def test_tls_1_2_is_refused(authority: TestAuthority, tmp_path: Path):
    here = keyring(authority, tmp_path, "0").current()
    old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    old.check_hostname, old.verify_mode = False, ssl.CERT_NONE
    outward = ssl.MemoryBIO()
    server = here.server.wrap_bio(outward, ssl.MemoryBIO(), server_side=True)

    with pytest.raises(ssl.SSLWantReadError):
        old.wrap_bio(ssl.MemoryBIO(), outward).do_handshake()
    with pytest.raises(ssl.SSLError, match="UNSUPPORTED_PROTOCOL"):
        server.do_handshake()


def test_a_caller_without_a_certificate_is_refused(authority: TestAuthority, tmp_path: Path):
    here = keyring(authority, tmp_path, "0").current()
    nobody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    nobody.check_hostname, nobody.verify_mode = False, ssl.CERT_NONE
    inward, outward = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = here.server.wrap_bio(outward, inward, server_side=True)
    client = nobody.wrap_bio(inward, outward)

    with pytest.raises(ssl.SSLError) as refused:
        for _ in range(3):
            for side in (client, server):
                try:
                    side.do_handshake()
                except ssl.SSLWantReadError:
                    continue

    assert tls_contexts.explain(refused.value) == "it did not present a certificate"


class TestRotation:
    def test_old_and_rotated_certificates_trust_each_other(self, authority, tmp_path):
        old = keyring(authority, tmp_path, "0").current()
        authority.rotate()
        new = keyring(authority, tmp_path, "1").current()

        assert run_handshake(old, new) == (Peer("1"), Peer("0"))
        assert run_handshake(new, old) == (Peer("0"), Peer("1"))

    @pytest.mark.parametrize("times", [1, 2, 5])
    def test_retired_certificate_identifies_its_peer_as_retired(self, authority, tmp_path, times):
        lost = keyring(authority, tmp_path, "0").current()
        for _ in range(times):
            authority.rotate(retire=True)
        survivor = keyring(authority, tmp_path, "1").current()

        assert run_handshake(lost, survivor) == (Peer("1"), Peer("0", retired=True))
        assert run_handshake(survivor, lost) == (Peer("0", retired=True), Peer("1"))

    def test_retired_authority_key_cannot_sign_current_certificates(self, authority, tmp_path):
        thief = TestAuthority()
        thief.current, thief.trusted = authority.current, [*authority.trusted]
        authority.rotate(retire=True)
        survivor = keyring(authority, tmp_path, "1").current()
        # It makes an authority of its own, and lets the old one vouch for it, as a rotation does.
        thief.rotate()
        forged = Keyring(thief.write(tmp_path / "forged", "2"), "2").current()

        assert run_handshake(forged, survivor)[1] == Peer("2", retired=True)

    def test_outside_client_does_not_trust_a_retired_certificate(self, authority, tmp_path):
        lost = keyring(authority, tmp_path, "0").current()
        authority.rotate(retire=True)
        outsider = Keyring(authority.write(tmp_path / "1", "1")).current()

        with pytest.raises(ssl.SSLCertVerificationError):
            run_handshake(outsider, lost)


def other_key(encryption: serialization.KeySerializationEncryption) -> bytes:
    key = ed25519.Ed25519PrivateKey.generate()
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)


def without(name: str) -> Callable[[dict[str, bytes]], dict[str, bytes]]:
    return lambda files: {n: c for n, c in files.items() if n != name}


def having(name: str, content: bytes) -> Callable[[dict[str, bytes]], dict[str, bytes]]:
    return lambda files: {**files, name: content}


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        (without("cert.pem"), "cert.pem does not exist yet"),
        (without("ca.pem"), "ca.pem does not exist yet"),
        (without("key.pem"), "key.pem does not exist yet"),
        (having("cert.pem", b" \n"), "cert.pem does not exist yet"),
        (having("cert.pem", b"garbage"), "cert.pem does not contain a certificate"),
        (having("ca.pem", b"\x00\xff"), "ca.pem does not contain a certificate"),
        (
            having("ca.pem", b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"),
            "ca.pem cannot be read",
        ),
        (
            lambda files: {**files, "ca.pem": files["ca.pem"] + files["ca.pem"][:-40]},
            "certificate 2 in the file is damaged",
        ),
        (
            having("key.pem", other_key(serialization.BestAvailableEncryption(b"word"))),
            "key.pem does not contain a private key",
        ),
        (having("key.pem", other_key(serialization.NoEncryption())), "cert.pem does not match the key in key.pem"),
        (lambda files: {**files, "ca.pem": files["cert.pem"]}, with_facts("cert.pem", "not signed", "ca.pem")),
        (having("key.pem", b"garbage"), "key.pem does not contain a private key"),
        (having("key.pem", signing.new_key().encode()), "cert.pem does not match the key in key.pem"),
        (
            having("ca.pem", TestAuthority().current.certificate.encode()),
            with_facts("cert.pem", "not signed", "ca.pem"),
        ),
    ],
)
def test_bad_certificate_files_raise_bad_credentials_with_a_remedy(authority: TestAuthority, change, sentence):
    with pytest.raises(BadCredentials, match=sentence) as bad:
        cert_files.check(change(authority.files("0")), "0")

    assert bad.value.remedy


def test_the_certificate_of_another_controller_is_not_used(authority: TestAuthority):
    with pytest.raises(BadCredentials, match=with_facts("cert.pem", "member 1", "member 0")):
        cert_files.check(authority.files("1"), "0")
    assert cert_files.check(authority.files("1"), None).controller_id == "1"


@given(st.text(min_size=1, max_size=40))
def test_any_string_can_be_a_controller_id(controller_id: str):
    authority = TestAuthority()

    assert cert_files.check(authority.files(controller_id), controller_id).controller_id == controller_id


def test_key_readable_by_others_is_refused_and_never_logged(authority, tmp_path, caplog):
    caplog.set_level(logging.DEBUG)
    folder = authority.write(tmp_path / "my shop", "0")
    text = (folder / "key.pem").read_text()
    (folder / "key.pem").chmod(0o640)

    with pytest.raises(BadCredentials, match=with_facts("key.pem", "accessible to users other than its owner")) as bad:
        Keyring(folder, "0").current()
    assert bad.value.remedy == f"chmod 600 '{folder}/key.pem'"
    put(folder / "key.pem", text.replace("PRIVATE", "PRIVAT").encode())
    with pytest.raises(BadCredentials, match=r"key.pem does not contain a private key"):
        Keyring(folder, "0").current()

    assert text.splitlines()[1] not in caplog.text + str(bad.value) + bad.value.remedy


class TestTime:
    @pytest.mark.parametrize(
        ("when", "sentence"),
        [(2 * YEAR, "expired at"), (-YEAR, "is not valid before")],
    )
    def test_certificate_outside_its_validity_period_is_refused_with_the_date(
        self, authority, tmp_path, when, sentence
    ):
        ring = Keyring(authority.write(tmp_path, "0"), "0", now=lambda: NOW + when)

        with pytest.raises(BadCredentials, match=sentence):
            ring.current()

    def test_a_clock_that_is_years_ahead_is_named_with_its_date(self, authority, tmp_path):
        ring = Keyring(authority.write(tmp_path, "0"), "0", now=lambda: NOW + 5 * YEAR)

        problem = ring.problem()

        assert f"the local clock shows {NOW + 5 * YEAR:%Y-%m-%d}" in str(problem)
        assert "correct this machine's clock" in problem.remedy

    def test_expiry_and_renewal_are_noticed_without_a_restart(self, authority, tmp_path):
        now = [NOW]
        ring = Keyring(authority.write(tmp_path, "0"), "0", now=lambda: now[0])
        ring.current()

        now[0] += 2 * YEAR

        with pytest.raises(BadCredentials, match="expired"):
            ring.current()
        authority.write(tmp_path, "0", now[0])
        assert ring.current()
        assert ring.problem() is None

    def test_certificate_signed_by_a_fast_clock_is_accepted(self, authority, tmp_path):
        authority.write(tmp_path, "0", NOW + YEAR)

        assert Keyring(tmp_path, "0").current()

    def test_last_good_files_are_used_until_new_ones_become_valid(self, authority, tmp_path):
        now = [NOW]
        ring = Keyring(authority.write(tmp_path, "0"), "0", now=lambda: now[0])
        before = ring.current()

        TestAuthority(NOW + datetime.timedelta(days=3)).write(tmp_path, "0")

        assert ring.current() is before
        assert "is not valid before" in str(ring.problem())
        now[0] += datetime.timedelta(days=3)
        assert ring.current() is not before
        assert ring.problem() is None

    def test_not_yet_valid_files_are_reported_once_old_ones_expire(self, authority, tmp_path):
        now = [NOW]
        ring = Keyring(authority.write(tmp_path, "0"), "0", now=lambda: now[0])
        ring.current()
        TestAuthority(NOW + 3 * YEAR).write(tmp_path, "0")
        ring.current()

        now[0] += 2 * YEAR

        with pytest.raises(BadCredentials, match="is not valid before"):
            ring.current()


class TestReload:
    def test_contexts_are_reused_while_the_files_are_unchanged(self, authority, tmp_path):
        ring = keyring(authority, tmp_path, "0")

        assert ring.current() is ring.current()

    def test_next_connection_uses_the_new_files(self, authority, tmp_path):
        ring, other = keyring(authority, tmp_path, "0"), keyring(authority, tmp_path, "1")
        before = ring.current()
        authority.rotate(retire=True)
        for i in ("0", "1"):
            authority.write(tmp_path / i, i)

        assert ring.current() is not before
        assert run_handshake(ring.current(), other.current()) == (Peer("1"), Peer("0"))

    @pytest.mark.parametrize("name", ["ca.pem", "cert.pem", "key.pem"])
    def test_corrupt_files_keep_the_last_good_ones_and_are_reported(self, authority, tmp_path, name):
        ring = keyring(authority, tmp_path, "0")
        before, good = ring.current(), (tmp_path / "0" / name).read_bytes()

        put(tmp_path / "0" / name, good[: len(good) // 2])

        assert ring.current() is before
        assert name in str(ring.problem())
        put(tmp_path / "0" / name, good)
        assert ring.problem() is None

    def test_refused_files_are_not_checked_again_for_each_connection(self, authority, tmp_path, monkeypatch):
        ring = keyring(authority, tmp_path, "0")
        put(tmp_path / "0" / "key.pem", signing.new_key().encode())
        ring.problem()

        monkeypatch.delattr(cert_files, "check")

        assert "does not match the key" in str(ring.problem())

    def test_late_files_are_loaded_once_all_are_present(self, authority, tmp_path):
        ring = Keyring(tmp_path, "0")
        files = authority.files("0")
        for name in ("key.pem", "ca.pem", "cert.pem"):
            with pytest.raises(BadCredentials, match="does not exist yet"):
                ring.current()
            put(tmp_path / name, files[name])

        assert ring.current().credentials.controller_id == "0"


@pytest.mark.parametrize("sent", [b"", b"\x16", b"\x16\x03\x01\x02\x00\x01"])
@pytest.mark.parametrize("options", [0, getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)])
def test_interrupted_handshake_is_not_blamed_on_the_tls_version(sent, options):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.options |= options
    ours, theirs = socket.socketpair()
    with theirs:
        theirs.sendall(sent)

    with ours, pytest.raises(ssl.SSLError) as caught:
        context.wrap_socket(ours, server_side=True)

    assert tls_contexts.explain(caught.value) == "it closed the connection during the handshake"
