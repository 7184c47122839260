"""The API certificate from an external CA: which ones are accepted, and what the link to that CA permits."""

from __future__ import annotations

import datetime
import ipaddress
import ssl
from base64 import b64encode

import pytest
from cryptography import x509

from charms.signer.src.companyca import DAY, CompanyCA, pem
from controller.api import external_ca
from dbaccessor.network.tls import cert_files, signing
from dbaccessor.network.tls.openssl import load_chain
from samples.certificate_authority import NOW, TestAuthority

COMPANY = CompanyCA()
BELOW = CompanyCA("department", above=COMPANY)
NAMES = ("10.0.0.4", "api.example.com", "fd00::4")
KEY, REQUEST = external_ca.request(NAMES)


def signed(authority: CompanyCA, *names: x509.GeneralName, **more: object) -> external_ca.Chain:
    """Return the certificate for REQUEST, or with other names than those asked for."""
    entry = authority.sign(REQUEST, names=x509.SubjectAlternativeName(names) if names else None, **more)
    return external_ca.chain(entry["certificate"], entry["chain"])


def run_handshake(shown: str, trusted: str, *, member: str = "") -> str:
    """Let a client that checks no host name connect. With `member`, the shown certificate is the client's instead.

    Return "" or why the handshake failed.
    """
    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    for context in (server, client):
        context.load_verify_locations(cadata=trusted)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
    load_chain(server, (member or shown).encode())
    if member:
        server.verify_mode = ssl.CERT_REQUIRED
        load_chain(client, shown.encode())
    inward, outward = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = client.wrap_bio(inward, outward), server.wrap_bio(outward, inward, server_side=True)
    try:
        for _ in range(3):
            for side in sides:
                try:
                    side.do_handshake()
                except ssl.SSLWantReadError:
                    continue
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    return ""


@pytest.mark.parametrize("authority", [COMPANY, BELOW], ids=["by the root", "by one below it"])
def test_clients_of_either_authority_accept_the_linked_certificate_after_rotation(authority: CompanyCA):
    own = TestAuthority()
    before = own.current.certificate
    chain = signed(authority)

    for _ in range(2):
        link = signing.link_to(own.current, chain.root, chain.certificate)
        shown = "".join((chain.pem, link, *own.current.chain, KEY))
        for trusted in (before, own.current.certificate, pem(COMPANY.certificate)):
            assert run_handshake(shown, trusted) == ""
        own.rotate(retire=True)

    assert run_handshake(chain.pem + KEY, before) != "", "without the link the handshake fails"


def test_the_link_permits_no_other_names_and_no_member_of_the_cluster():
    own = TestAuthority()
    link = signing.link_to(own.current, COMPANY.certificate, signed(COMPANY).certificate)
    files = own.files("0")
    member = (files[cert_files.CERTIFICATE] + files[cert_files.KEY]).decode()
    trusted = own.current.certificate

    for name in (
        x509.IPAddress(ipaddress.ip_address("10.0.0.5")),
        x509.DNSName("other.example.com"),
        x509.UniformResourceIdentifier(cert_files.uri("1")),
    ):
        assert run_handshake(signed(COMPANY, name).pem + link + KEY, trusted) != "", name
    assert run_handshake(signed(COMPANY).pem + link + KEY, trusted, member=member) == "unsuitable certificate purpose"
    assert run_handshake(member, trusted, member=member) == "", "a member's certificate is accepted"


def test_link_for_addresses_permits_no_host_name_and_vice_versa():
    own = TestAuthority()
    address, domain = x509.IPAddress(ipaddress.ip_address("10.0.0.4")), x509.DNSName("api.example.com")

    for given, other in ((address, domain), (domain, address)):
        link = signing.link_to(own.current, COMPANY.certificate, signed(COMPANY, given).certificate)
        assert run_handshake(signed(COMPANY, given).pem + link + KEY, own.current.certificate) == ""
        assert run_handshake(signed(COMPANY, other).pem + link + KEY, own.current.certificate) != ""


def test_a_certificate_that_cannot_be_used_is_refused_with_the_reason():
    entry = BELOW.sign(REQUEST)
    for certificate, authorities, reason in (
        ("nonsense", [], "cannot be read"),
        (entry["certificate"], [pem(BELOW.certificate)], "does not include its root CA certificate"),
        (pem(COMPANY.certificate), [], "is not signed by a CA"),
    ):
        with pytest.raises(external_ca.UnusableCertificate, match=reason):
            external_ca.chain(certificate, authorities)

    for key, moment, reason in (
        (signing.new_key(), NOW, "does not match the private key"),
        (KEY, NOW - DAY, "is not valid before .*, and the local clock shows"),
        (KEY, NOW + 91 * DAY, "expired at"),
    ):
        with pytest.raises(external_ca.UnusableCertificate, match=reason):
            external_ca.check(signed(COMPANY, begins=NOW - datetime.timedelta(seconds=1)), key, moment)
    external_ca.check(signed(COMPANY, begins=NOW), KEY, NOW)


@pytest.mark.parametrize(
    "name",
    [
        x509.RFC822Name("pki@example.com"),
        x509.DNSName("ca.example.com"),
        x509.UniformResourceIdentifier("spiffe://example.com/ca"),
        x509.IPAddress(ipaddress.ip_address("10.9.9.9")),
    ],
    ids=lambda name: type(name).__name__,
)
def test_the_link_permits_the_names_of_an_intermediate_but_still_no_member(name: x509.GeneralName):
    own, middle = TestAuthority(), CompanyCA("named", above=COMPANY, names=[name, x509.DNSName("ca.example.net")])
    chain, trusted = signed(middle), own.current.certificate
    link = signing.link_to(own.current, chain.root, chain.certificate, *chain.between)

    assert external_ca.verification_error(chain.pem + link + KEY, trusted) is None
    for forbidden in (x509.UniformResourceIdentifier(cert_files.uri("1")), x509.DNSName(cert_files.API_SERVER)):
        assert external_ca.verification_error(signed(middle, forbidden).pem + link + KEY, trusted) != ""
    narrow = signing.link_to(own.current, chain.root, chain.certificate)
    assert external_ca.verification_error(chain.pem + narrow + KEY, trusted) == "permitted subtree violation"


def test_chain_is_accepted_in_any_order_and_encoding():
    own, middle, root = BELOW.sign(REQUEST)["certificate"] + "\n", pem(BELOW.certificate), pem(COMPANY.certificate)
    middle, root = middle + "\n", root + "\n"
    packings = [
        (own, [root + middle]),
        (root + own + middle, []),
        (middle + own, ["", b64encode(root.encode()).decode()]),
    ]

    assert {external_ca.chain(*packing) for packing in packings} == {external_ca.chain(own, [own, middle, root])}
