"""Which certificate the API serves to which client, with and without one from an external CA."""

from __future__ import annotations

import datetime
import ssl
from pathlib import Path

import pytest
from cryptography import x509

from charms.signer.src.companyca import DAY, CompanyCA
from controller.api import external_ca
from controller.api.certificate import ExternalCertificate, ServerCertificate
from dbaccessor.network.tls import cert_files, signing
from dbaccessor.network.tls.tls_contexts import Keyring
from samples.certificate_authority import NOW, TestAuthority, put

COMPANY = CompanyCA()
KEY, REQUEST = external_ca.request(["10.0.0.4"])
OWN, OUTSIDE = "the cluster's", "the company's"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return TestAuthority().write(tmp_path, "0")


@pytest.fixture
def certificate(folder: Path) -> ServerCertificate:
    return ServerCertificate(Keyring(folder, "0"), ExternalCertificate(folder / cert_files.API))


def write(folder: Path, begins: datetime.datetime = NOW - DAY, key: str = KEY) -> None:
    entry = COMPANY.sign(REQUEST, begins=begins)
    put(folder / cert_files.API, f"# about it\n{entry['certificate']}\n{key}".encode())


def shown(certificate: ServerCertificate, server_name: str | None = None) -> str:
    """Connect with this server name, and return which CA signed the presented certificate."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    inward, outward = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(inward, outward, server_hostname=server_name)
    server = certificate.context().wrap_bio(outward, inward, server_side=True)
    for _ in range(3):
        for side in (client, server):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
    seen = x509.load_der_x509_certificate(client.getpeercert(binary_form=True) or b"")
    return OUTSIDE if seen.issuer == COMPANY.name else OWN


def test_server_name_selects_the_cluster_or_the_outside_certificate(folder: Path, certificate: ServerCertificate):
    assert shown(certificate) == OWN
    write(folder)

    assert shown(certificate, cert_files.API_SERVER) == OWN
    for server_name in (None, "10.0.0.4", "api.example.com"):
        assert shown(certificate, server_name) == OUTSIDE, server_name

    (folder / cert_files.API).unlink()
    assert shown(certificate) == OWN


@pytest.mark.parametrize(
    "unusable", [{"begins": NOW - 91 * DAY}, {"begins": NOW + DAY}, {"key": signing.new_key()}, {"key": ""}]
)
def test_unusable_outside_certificate_is_not_served(
    folder: Path, certificate: ServerCertificate, unusable: dict[str, object]
):
    write(folder, **unusable)
    assert shown(certificate) == OWN

    write(folder)
    assert shown(certificate) == OUTSIDE
