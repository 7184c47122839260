"""Which side of a handshake accepts a limited certificate."""

import os
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
from cryptography import x509

from dbaccessor.network.tls import cert_files, client_limits, signing
from dbaccessor.network.tls.client_limits import ClientLimits
from dbaccessor.network.tls.tls_contexts import Keyring, Peer
from samples import releases
from samples.certificate_authority import TestAuthority, run_handshake

LIMITS = ClientLimits("shop", is_read_only=True)
# Prints how a member sees each client. Like a hostile client, it doesn't check its own certificate first.
HANDSHAKES = """
import ssl, sys
from dbaccessor.network.tls.tls_contexts import Keyring

member = Keyring(sys.argv[1], "0").current()
for folder in sys.argv[2:]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(f"{folder}/cert.pem", f"{folder}/key.pem")
    inward, outward = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, server = context.wrap_bio(inward, outward), member.server.wrap_bio(outward, inward, server_side=True)
    try:
        for side in (client, server) * 3:
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                pass
        print(member.identify(server))
    except ssl.SSLCertVerificationError as error:
        print(error.verify_message)
"""


@pytest.fixture
def authority():
    return TestAuthority()


def test_the_previous_release_rejects_a_limited_certificate(authority, tmp_path):
    releases.extract(releases.COMMITS["0.11.0"], tmp_path, "lib")
    folders = [
        authority.write(tmp_path / "member", "0"),
        authority.write(tmp_path / "full", ""),
        authority.write(tmp_path / "limited", "", limits=LIMITS),
    ]

    environment = {**os.environ, "PYTHONPATH": str(tmp_path / "lib")}
    output = subprocess.check_output([sys.executable, "-c", HANDSHAKES, *folders], env=environment, text=True)

    assert output.splitlines() == ["a client", "unhandled critical extension"]


def test_a_certificate_from_0_12_0_keeps_its_limits():
    sample = Path(__file__).parents[4] / "golden" / "released-data" / "format-10" / "limited-client.pem"

    assert signing.limits_of(x509.load_pem_x509_certificate(sample.read_bytes())) == LIMITS


def test_a_limited_certificate_is_not_accepted_as_a_server(authority, tmp_path):
    member = Keyring(authority.write(tmp_path / "member", "0"), "0")
    client = Keyring(authority.write(tmp_path / "client", "", limits=LIMITS))

    with pytest.raises(ssl.SSLCertVerificationError):
        run_handshake(member.current(), client.current())


def test_a_retired_certificate_keeps_its_limits(authority, tmp_path):
    client = Keyring(authority.write(tmp_path / "client", "", limits=LIMITS))
    authority.rotate(retire=True)
    member = Keyring(authority.write(tmp_path / "member", "0"), "0")

    assert run_handshake(client.current(), member.current())[1] == Peer("", retired=True, access=LIMITS)


def test_limits_that_this_version_does_not_know_are_refused_on_both_sides(authority, tmp_path, monkeypatch):
    member = Keyring(authority.write(tmp_path / "member", "0"), "0")
    monkeypatch.setattr(ClientLimits, "uri", LIMITS.uri + ":table:orders")
    folder = authority.write(tmp_path / "client", "", limits=LIMITS)
    with monkeypatch.context() as newer_version:
        newer_version.setattr(client_limits, "parse", lambda _: None)
        client = Keyring(folder).current()

    with pytest.raises(ConnectionRefusedError, match="limits"):
        run_handshake(client, member.current())
    with pytest.raises(cert_files.BadCredentials, match="limits"):
        Keyring(folder).current()
