"""Creates keys, certificate requests and certificates, for the charm's leader and `dbaccessor.authority`.

docs/explanation/security.md explains how long certificates are valid, and why.

Loading the cryptography package takes a third of the time of a short hook, so the charm imports this module only if it
has to create or read a certificate, which is rare.
"""

from __future__ import annotations

import datetime
import hashlib
import ipaddress
import re
import secrets
from collections.abc import Iterable
from dataclasses import dataclass

from cryptography import exceptions, x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes, PrivateKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from dbaccessor.network.tls import cert_files, client_limits
from dbaccessor.network.tls.client_limits import ClientLimits

LEAF_LIFETIME = datetime.timedelta(days=365)
LEAF_RENEWAL = datetime.timedelta(days=120)  # Renew a certificate this long before it expires.
AUTHORITY_LIFETIME = datetime.timedelta(days=3650)
AUTHORITY_RENEWAL = 2 * LEAF_LIFETIME
_BACKDATED = datetime.timedelta(days=1)
# RFC 2606 reserves this domain, so no real host is in it.
_NOWHERE = "invalid"
_HOST = re.compile(r"[\w+.-]+://([^/:]+)")
# Its value is ASN.1's NULL.
_LIMITS_EXTENSION = x509.UnrecognizedExtension(x509.ObjectIdentifier(client_limits.EXTENSION_OID), b"\x05\x00")


class BadRequest(ValueError):
    """A certificate request that cannot be signed. The message is one sentence."""


class BadClock(Exception):
    """This machine's clock must be wrong, so nothing was signed."""


@dataclass(frozen=True)
class Authority:
    """The cluster's own certificate authority, as the charm's secret stores it.

    `chain` has one certificate for each authority that replaced an earlier one, signed by the earlier one. With this
    chain, a controller that trusts only an earlier authority can verify today's certificates.
    """

    key: str
    certificate: str
    chain: tuple[str, ...] = ()

    @property
    def id(self) -> str:
        return digest(self.certificate)

    def dump(self) -> dict[str, str]:
        return {"key": self.key, "certificate": self.certificate, "chain": "".join(self.chain) or "-"}

    @classmethod
    def parse(cls, content: dict[str, str]) -> Authority:
        """Return the authority in a secret's content. Raises KeyError or ValueError."""
        chain = certificates(content["chain"].encode())
        own = certificates(content["certificate"].encode())
        if len(own) != 1 or not content["key"]:
            raise ValueError("expected a key and one certificate")
        return cls(content["key"], pem(own[0]), tuple(map(pem, chain)))


@dataclass(frozen=True)
class ApplicationCredential:
    """An application's key and certificate, and the certificate of the single-use authority that signed it."""

    key: str
    certificate: str
    authority: str


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


# The subject of each leaf certificate. Clients ignore it and check the alternative names instead. It has no dot, so an
# outside authority does not mistake it for a host name whose ownership must be verified.
_NAME = _name("ha-controller")
REQUEST = x509.CertificateSigningRequestBuilder().subject_name(_NAME)


def digest(text: str) -> str:
    """Return a short hash that identifies a certificate or a request. The hash is not secret."""
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def new_key() -> str:
    return key_pem(ec.generate_private_key(ec.SECP256R1()))


def request(key: str) -> str:
    """Return a certificate request for this key. It does not name the controller: `sign` adds that id."""
    return pem(REQUEST.sign(_load_key(key), hashes.SHA256()))


def found(now: datetime.datetime, before: str = "") -> Authority:
    """Create a self-signed authority. `before` is the certificate of the authority that it replaces, if any.

    The new certificate is backdated to the start of `before`, so that controllers whose clocks are days slow accept it.
    """
    not_before = x509.load_pem_x509_certificate(before.encode()).not_valid_before_utc if before else now - _BACKDATED
    key = ec.generate_private_key(ec.SECP256R1())
    # Two authorities need different names, or a verifier would confuse them.
    name = _name(f"HA Controller authority {secrets.token_hex(8)}")
    certificate = _builder(name, key.public_key(), not_before, now + AUTHORITY_LIFETIME).sign(key, hashes.SHA256())
    return Authority(key_pem(key), pem(certificate))


def succeed(old: Authority, now: datetime.datetime, max_chain: int) -> Authority:
    """Return the authority that replaces `old`, with a `chain` of at most `max_chain` certificates."""
    new = found(now, old.certificate)
    signer = x509.load_pem_x509_certificate(old.certificate.encode())
    certificate = x509.load_pem_x509_certificate(new.certificate.encode())
    public_key = certificate.public_key()
    assert isinstance(public_key, ec.EllipticCurvePublicKey)
    not_before = signer.not_valid_before_utc
    not_after = signer.not_valid_after_utc
    link = _builder(certificate.subject, public_key, not_before, not_after, signer).sign(
        _load_key(old.key), hashes.SHA256()
    )
    return Authority(new.key, new.certificate, (pem(link), *old.chain)[:max_chain])


def sign(
    authority: Authority,
    request_text: str,
    controller_id: str,
    now: datetime.datetime,
    limits: ClientLimits | None = None,
) -> str:
    """Return a certificate for the key of this request and for this controller. Raises BadRequest or BadClock.

    If `controller_id` is "", the certificate is for a program that uses the databases but is not a member. Only
    such a certificate can have `limits`.
    """
    issuer = x509.load_pem_x509_certificate(authority.certificate.encode())
    if now < issuer.not_valid_before_utc:
        raise BadClock(
            f"the local clock shows {now:%Y-%m-%d %H:%M} UTC, which is before the authority was created: correct the"
            " clock"
        )
    try:
        csr = x509.load_pem_x509_csr(request_text.encode())
        key = csr.public_key()
        is_signed = csr.is_signature_valid
    except (ValueError, TypeError, exceptions.UnsupportedAlgorithm) as error:
        raise BadRequest(f"the certificate request from controller {controller_id} cannot be read") from error
    if not is_signed or not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise BadRequest(f"the certificate request from controller {controller_id} is not signed with a P-256 key")
    extensions = _describe_owner(controller_id, limits)
    not_after = min(now + LEAF_LIFETIME, issuer.not_valid_after_utc)
    builder = _builder(_NAME, key, issuer.not_valid_before_utc, not_after, issuer, extensions, authority=False)
    if limits is not None:
        builder = builder.add_extension(_LIMITS_EXTENSION, critical=True)
    return pem(builder.sign(_load_key(authority.key), hashes.SHA256()))


def _describe_owner(controller_id: str, limits: ClientLimits | None) -> tuple[x509.ExtensionType, ...]:
    if limits is not None:
        assert not controller_id
        return _describe_client(limits.uri)
    purposes = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    # Controllers identify each other by the URI. Juju's own clients know no controller ids, and expect this host name.
    owner = [x509.UniformResourceIdentifier(cert_files.uri(controller_id)), x509.DNSName(cert_files.API_SERVER)]
    return (purposes, x509.SubjectAlternativeName(owner)) if controller_id else (purposes,)


def _describe_client(uri: str) -> tuple[x509.ExtensionType, ...]:
    """Return the extensions of a certificate that has this URI, and that no server can use."""
    purposes = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
    return purposes, x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)])


def limits_of(certificate: x509.Certificate) -> ClientLimits | None:
    """Return a certificate's limits, or None if it has none. Raises UnknownLimits."""
    names = extension(certificate, x509.SubjectAlternativeName)
    return client_limits.parse(names.get_values_for_type(x509.UniformResourceIdentifier) if names else ())


def new_application_credential(now: datetime.datetime) -> ApplicationCredential:
    """Return a credential with its own authority, whose key is discarded.

    The certificate lasts as long as the authority, because removing its grant revokes it immediately.
    """
    authority = found(now)
    issuer = x509.load_pem_x509_certificate(authority.certificate.encode())
    key = ec.generate_private_key(ec.SECP256R1())
    extensions = _describe_client(cert_files.APPLICATION_URI)
    validity = issuer.not_valid_before_utc, issuer.not_valid_after_utc
    builder = _builder(_NAME, key.public_key(), *validity, issuer, extensions, authority=False)
    certificate = builder.sign(_load_key(authority.key), hashes.SHA256())
    return ApplicationCredential(key_pem(key), pem(certificate), authority.certificate)


def extension[Extension: x509.ExtensionType](certificate: x509.Certificate, kind: type[Extension]) -> Extension | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def certificates(text: bytes) -> tuple[x509.Certificate, ...]:
    """Return the certificates in PEM data, in order. Raises ValueError."""
    return tuple(x509.load_pem_x509_certificates(text)) if b"-----BEGIN CERTIFICATE-----" in text else ()


def is_issued_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except (ValueError, TypeError, exceptions.InvalidSignature):
        return False
    return True


def link_to(authority: Authority, root: x509.Certificate, leaf: x509.Certificate, *between: x509.Certificate) -> str:
    """Return a certificate for the outside authority `root`, signed by the cluster's authority.

    With this link, a client that knows only the cluster's authority accepts `leaf`, the API's certificate from `root`.
    The link is valid only for servers with the names in `leaf`, so `root` cannot sign for a member of the cluster.
    Verifiers apply this limit to the authorities `between` too, so the link also permits their names.
    """
    signer = x509.load_pem_x509_certificate(authority.certificate.encode())
    not_after = min(leaf.not_valid_after_utc, signer.not_valid_after_utc)
    purposes = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
    not_before = signer.not_valid_before_utc
    key_id = extension(root, x509.SubjectKeyIdentifier)
    builder = _builder(root.subject, root.public_key(), not_before, not_after, signer, [purposes], key_id=key_id)
    return pem(
        builder.add_extension(_constrain_to_names(leaf, *between), critical=True).sign(
            _load_key(authority.key), hashes.SHA256()
        )
    )


def _constrain_to_names(*certificates: x509.Certificate) -> x509.NameConstraints:
    """Return a constraint that permits only the names in these certificates, and no names of other types."""
    names = [name for certificate in certificates for name in extension(certificate, x509.SubjectAlternativeName) or ()]
    emails = [
        str(a.value)
        for certificate in certificates
        for a in certificate.subject.get_attributes_for_oid(NameOID.EMAIL_ADDRESS)
    ]
    emails += [name.value for name in names if isinstance(name, x509.RFC822Name)]
    hosts = [x509.IPAddress(ipaddress.ip_network(name.value)) for name in names if isinstance(name, x509.IPAddress)]
    dns = [name.value.removeprefix("*.") for name in names if isinstance(name, x509.DNSName)]
    uris = [_HOST.match(name.value) for name in names if isinstance(name, x509.UniformResourceIdentifier)]
    # A name type without a real name gets a reserved domain, which forbids all others. Controller URIs have no host
    # (`cert_files.uri`), so they never pass. Agents and clients expect `API_SERVER` only from the cluster.
    domains = [
        x509.DNSName(name) for name in _valid_names(name for name in dns if name.lower() != cert_files.API_SERVER)
    ]
    others: list[x509.GeneralName] = [
        x509.UniformResourceIdentifier(host) for host in _valid_names(u[1] for u in uris if u)
    ]
    others += map(x509.RFC822Name, _valid_names(emails))
    all_networks = [x509.IPAddress(ipaddress.ip_network(net)) for net in ("0.0.0.0/0", "::/0")]
    return x509.NameConstraints([*hosts, *domains, *others], None if hosts else all_networks)


def _valid_names(names: Iterable[str]) -> list[str]:
    """Return the well-formed names, or a reserved domain if there are none. An empty name would permit everything."""
    return [name for name in names if re.fullmatch(r"\w[\w.+-]*(@[\w.-]+)?", name, re.ASCII)] or [_NOWHERE]


def ends(certificate: str) -> datetime.datetime:
    """Return the expiry time of a PEM certificate."""
    return x509.load_pem_x509_certificate(certificate.encode()).not_valid_after_utc


def _builder(
    name: x509.Name,
    key: CertificatePublicKeyTypes,
    not_before: datetime.datetime,
    not_after: datetime.datetime,
    signer: x509.Certificate | None = None,
    extensions: Iterable[x509.ExtensionType] = (),
    *,
    authority: bool = True,
    key_id: x509.SubjectKeyIdentifier | None = None,
) -> x509.CertificateBuilder:
    """Return a certificate that is ready to be signed: by `signer`, or by its own key."""
    purposes = {"digital_signature": not authority, "key_cert_sign": authority, "crl_sign": authority}
    unused = {"content_commitment", "key_encipherment", "data_encipherment"}
    unused |= {"key_agreement", "encipher_only", "decipher_only"}
    usage = x509.KeyUsage(**dict.fromkeys(unused, False), **purposes)
    builder = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(signer.subject if signer else name)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(not_before)
        .not_valid_after(not_after)
        .add_extension(x509.BasicConstraints(ca=authority, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(key_id or x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )
    if signer is not None:
        signer_id = signer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        extensions = (x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(signer_id), *extensions)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    return builder


def _load_key(pem: str) -> ec.EllipticCurvePrivateKey:
    key = serialization.load_pem_private_key(pem.encode(), None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ValueError("not an elliptic curve key")
    return key


def key_pem(key: PrivateKeyTypes) -> str:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    ).decode()


def pem(public: x509.Certificate | x509.CertificateSigningRequest) -> str:
    return public.public_bytes(serialization.Encoding.PEM).decode()
