"""Certificates as the leader unit issues them: the applicants, and the content of their certificates."""

import datetime

from cryptography import x509

from dbaccessor.network.tls import cert_files, signing
from tls import certificates
from tls.certificates import CertificateRequest, PublishedCertificates

NOW = datetime.datetime.now(datetime.UTC)
YEAR = datetime.timedelta(days=365)


def certificate_request() -> CertificateRequest:
    return CertificateRequest(signing.request(signing.new_key()))


def issue(pki: PublishedCertificates, authority: signing.Authority | None, units: dict, departed=(), now=NOW):
    return certificates.issue(pki, authority, units, departed, now)


def controller_in(pki: PublishedCertificates, controller_id: str) -> str:
    return controller_of(x509.load_pem_x509_certificate(pki.issued[controller_id].certificate.encode()))


def controller_of(certificate: x509.Certificate) -> str:
    names = signing.extension(certificate, x509.SubjectAlternativeName)
    return cert_files.controller_named(names.get_values_for_type(x509.UniformResourceIdentifier) if names else ())
