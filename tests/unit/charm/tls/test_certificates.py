"""The pure rules for certificates: which ones are signed for which controller, and when the authority is replaced."""

import dataclasses
import datetime

import pytest
from cryptography import x509

from dbaccessor.network.tls import cert_files, signing
from fakes.charm_machine import AUTHORITY, PUBLISHED, REQUEST
from message_facts import has_facts
from samples.pki import NOW, YEAR, certificate_request, controller_of, issue
from tls import certificates
from tls.certificates import CertificateRequest, PublishedCertificates


def use(pki: PublishedCertificates, units: dict[str, CertificateRequest]) -> dict[str, CertificateRequest | None]:
    """The units as they are when each uses what was published for it."""
    return {
        i: dataclasses.replace(a, certificate_digest=certificates.digest(pki.issued[i].certificate))
        for i, a in units.items()
    }


# Signing.


def test_certificate_names_controller_from_the_map_not_the_request():
    key = signing._load_key(signing.new_key())
    claims = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(cert_files.uri("1"))])
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "controller-1")])
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(name)
        .add_extension(claims, critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, signing.hashes.SHA256())
        .public_bytes(signing.serialization.Encoding.PEM)
        .decode()
    )

    pki, _, _ = issue(PublishedCertificates(), None, {"7": CertificateRequest(request)})

    made = x509.load_pem_x509_certificate(pki.issued["7"].certificate.encode())
    assert controller_of(made) == "7"
    assert "controller-1" not in made.subject.rfc4514_string()
    assert not made.extensions.get_extension_for_class(x509.BasicConstraints).value.ca


@pytest.mark.parametrize(
    "garbage", ["garbage", REQUEST[: len(REQUEST) // 2], REQUEST.replace("M", "N")], ids=["garbage", "half", "altered"]
)
def test_invalid_request_is_reported_and_others_are_signed(garbage):
    pki, _, problems = issue(
        PublishedCertificates(), None, {"0": CertificateRequest(garbage), "1": certificate_request()}
    )

    assert set(pki.issued) == {"1"}
    assert len(problems) == 1
    assert "controller 0" in problems[0]


def test_a_request_with_a_key_of_another_kind_is_refused():
    from cryptography.hazmat.primitives.asymmetric import rsa

    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "x")])
    weak = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    request = x509.CertificateSigningRequestBuilder().subject_name(name).sign(weak, signing.hashes.SHA256())
    text = request.public_bytes(signing.serialization.Encoding.PEM).decode()

    with pytest.raises(signing.BadRequest, match="not signed with a P-256 key"):
        signing.sign(AUTHORITY, text, "0", NOW)


def test_issued_certificate_stays_until_its_request_changes():
    units = {"0": certificate_request(), "1": certificate_request()}
    pki, authority, _ = issue(PublishedCertificates(), None, units)
    assert certificates.signing_reasons(pki, units, (), NOW) == []

    changed = {**units, "1": certificate_request()}
    assert certificates.signing_reasons(pki, changed, (), NOW) == ["controller 1 has a new key"]
    after, same, _ = issue(pki, authority, changed)

    assert after.issued["0"] == pki.issued["0"]
    assert after.issued["1"] != pki.issued["1"]
    assert same == authority


def test_certificate_is_renewed_with_a_third_of_its_lifetime_left():
    units = {"0": certificate_request()}
    pki, authority, _ = issue(PublishedCertificates(), None, units)
    early, late = NOW + datetime.timedelta(days=200), NOW + datetime.timedelta(days=250)

    assert certificates.signing_reasons(pki, units, (), early) == []
    assert certificates.signing_reasons(pki, units, (), late) == ["controller 0 needs a newer certificate"]
    after, same, _ = issue(pki, authority, units, now=late)

    assert same == authority
    assert signing.ends(after.issued["0"].certificate) > NOW + 1.5 * YEAR


def test_clock_before_authority_creation_raises_bad_clock():
    with pytest.raises(signing.BadClock, match="before the authority was created"):
        signing.sign(AUTHORITY, REQUEST, "0", NOW - YEAR)


def test_successor_authority_is_valid_immediately_despite_a_fast_clock():
    ahead = NOW + datetime.timedelta(days=3)

    new = signing.succeed(AUTHORITY, ahead, 8)

    leaf = x509.load_pem_x509_certificate(signing.sign(new, REQUEST, "0", ahead).encode())
    assert leaf.not_valid_before_utc < NOW < leaf.not_valid_after_utc
    assert signing.sign(new, REQUEST, "0", NOW)  # With the clock mended, another unit.


def test_authority_replacing_a_lost_secret_is_valid_immediately():
    units = {"0": certificate_request()}
    pki, _, _ = issue(PublishedCertificates(), None, units)

    after, new, _ = issue(pki, None, {**units, "1": certificate_request()}, now=NOW + datetime.timedelta(days=3))

    assert new.id != pki.authority
    assert x509.load_pem_x509_certificate(after.issued["0"].certificate.encode()).not_valid_before_utc < NOW
    assert issue(after, new, {"2": certificate_request()})[0].issued["2"]


def test_an_authority_is_replaced_long_before_it_expires():
    units = {"0": certificate_request()}
    pki, authority, _ = issue(PublishedCertificates(), None, units)
    late = NOW + 9 * YEAR

    assert any(has_facts(reason, "CA", "renewal") for reason in certificates.signing_reasons(pki, units, (), late))
    after, new, _ = issue(pki, authority, units, now=late)

    assert new != authority
    assert after.trusted == (new.certificate, authority.certificate)


# Replacing an authority.


class TestRotation:
    def test_a_departed_controller_makes_a_new_authority_take_over(self):
        units = {"0": certificate_request(), "1": certificate_request()}
        before, old, _ = issue(PublishedCertificates(), None, units)
        del units["1"]

        (reason,) = certificates.signing_reasons(before, units, ("1",), NOW)
        after, new, _ = issue(before, old, units, ("1",))

        assert has_facts(reason, "controller 1", "departed", "rotating the CA")
        assert after.trusted == (new.certificate, old.certificate)
        assert set(after.issued) == {"0"}
        assert after.issued["0"].authority == new.id
        assert len(after.chain) == 1
        assert certificates.signing_reasons(after, units, ("1",), NOW) == []

    def test_old_authority_is_retired_once_all_units_use_the_new(self):
        units = {"0": certificate_request(), "2": certificate_request()}
        before, old, _ = issue(PublishedCertificates(), None, {**units, "1": certificate_request()})
        after, new, _ = issue(before, old, units, ("1",))

        half = {**use(before, units), "0": use(after, units)["0"]}
        assert certificates.retire_old_authorities(after, half) == after
        assert certificates.retire_old_authorities(after, {**use(after, units), "2": None}) == after
        settled = certificates.retire_old_authorities(after, use(after, units))

        assert settled.trusted == (new.certificate,)
        assert settled.retired == (old.certificate,)
        assert certificates.retire_old_authorities(settled, use(after, units)) == settled

    def test_departure_during_rotation_creates_another_authority(self):
        units = {str(n): certificate_request() for n in range(3)}
        one, first, _ = issue(PublishedCertificates(), None, units)
        del units["2"]
        two, second, _ = issue(one, first, units, ("2",))
        del units["1"]
        three, third, _ = issue(two, second, units, ("1", "2"))

        assert three.trusted == (third.certificate, second.certificate, first.certificate)
        settled = certificates.retire_old_authorities(three, use(three, units))
        assert settled.trusted == (third.certificate,)
        assert settled.retired == (second.certificate, first.certificate)

    def test_departure_rotates_authority_although_another_unit_was_signed_meanwhile(self):
        units = {str(n): certificate_request() for n in range(3)}
        before, old, _ = issue(PublishedCertificates(), None, units)
        del units["2"]
        units["3"] = certificate_request()
        meanwhile, same, _ = issue(before, old, units)
        assert same == old

        (reason,) = certificates.signing_reasons(meanwhile, units, ("2",), NOW)
        after, new, _ = issue(meanwhile, same, units, ("2",))

        assert has_facts(reason, "controller 2", "departed", "rotating the CA")
        assert new != old
        assert set(after.issued) == set(units)
        assert certificates.signing_reasons(after, units, ("2",), NOW) == []

    def test_retired_authorities_are_capped_at_max_authorities(self):
        units = {"0": certificate_request()}
        pki, authority, _ = issue(PublishedCertificates(), None, units)
        for n in range(1, 2 * certificates.MAX_AUTHORITIES):
            pki, authority, _ = issue(pki, authority, {**units, str(n): certificate_request()})
            pki, authority, _ = issue(pki, authority, units, (str(n),))
            pki = certificates.retire_old_authorities(pki, use(pki, units))

        assert len(pki.retired) == len(pki.chain) == certificates.MAX_AUTHORITIES

    def test_authority_in_secret_wins_over_older_published_certificates(self):
        units = {"0": certificate_request()}
        pki, old, _ = issue(PublishedCertificates(), None, units)
        ahead = signing.succeed(old, NOW, 8)

        after, same, _ = issue(pki, ahead, {**units, "1": certificate_request()})

        assert same == ahead
        assert after.trusted == (ahead.certificate, old.certificate)
        assert {i.authority for i in after.issued.values()} == {ahead.id}

    def test_a_lost_secret_causes_a_new_authority_and_both_are_trusted(self):
        units = {"0": certificate_request()}
        pki, old, _ = issue(PublishedCertificates(), None, units)

        after, new, _ = issue(pki, None, {**units, "1": certificate_request()})

        assert after.trusted == (new.certificate, old.certificate)
        assert {i.authority for i in after.issued.values()} == {new.id}


def test_published_certificates_survive_dump_and_parse():
    assert PublishedCertificates.parse(PUBLISHED.dump()) == PUBLISHED
    assert PublishedCertificates.parse("") == PublishedCertificates()
    assert PublishedCertificates().dump() == ""
