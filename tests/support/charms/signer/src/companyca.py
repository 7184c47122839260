"""An authority outside of the cluster. It signs as the library of the interface tls-certificates does."""

from __future__ import annotations

import datetime
from collections.abc import Sequence

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import NameOID

DAY = datetime.timedelta(days=1)


class CompanyCA:
    """One authority. `above` is the one that signed it; without it, it signed itself. `key` is an earlier one's."""

    def __init__(
        self,
        name: str = "company",
        above: CompanyCA | None = None,
        key: bytes = b"",
        names: Sequence[x509.GeneralName] = (),
    ) -> None:
        self.name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        known = serialization.load_pem_private_key(key, None) if key else None
        self.key = known or rsa.generate_private_key(public_exponent=65537, key_size=2048)
        self.above = above
        now = datetime.datetime.now(datetime.UTC)
        more = x509.SubjectAlternativeName(names) if names else None
        self.certificate = (above or self).issue(self.name, self.key.public_key(), now - DAY, 3650 * DAY, more, ca=True)

    def issue(
        self,
        owner: x509.Name,
        key: rsa.RSAPublicKey,
        begins: datetime.datetime,
        lifetime: datetime.timedelta,
        names: x509.SubjectAlternativeName | None = None,
        *,
        ca: bool = False,
    ) -> x509.Certificate:
        builder = x509.CertificateBuilder(self.name, owner, key, x509.random_serial_number(), begins, begins + lifetime)
        local_id = x509.SubjectKeyIdentifier.from_public_key(key)
        signer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        extensions = [local_id, signer_id, *([names] if names is not None else [])]
        for extension in extensions:
            builder = builder.add_extension(extension, critical=False)
        builder = builder.add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
        if ca:
            signs = x509.KeyUsage(False, False, False, False, False, True, True, False, False)
            builder = builder.add_extension(signs, critical=True)
        return builder.sign(self.key, hashes.SHA256())

    def sign(
        self,
        request: str,
        begins: datetime.datetime | None = None,
        lifetime: datetime.timedelta = 90 * DAY,
        names: x509.SubjectAlternativeName | None = None,
    ) -> dict[str, object]:
        """Return the answer to a request, as it stands in the list `certificates` of the databag."""
        asked = x509.load_pem_x509_csr(request.encode())
        names = names or asked.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        key = asked.public_key()
        assert isinstance(key, rsa.RSAPublicKey)
        begins = begins or datetime.datetime.now(datetime.UTC)
        own = self.issue(asked.subject, key, begins, lifetime, names)
        return {
            "certificate_signing_request": request,
            "certificate": pem(own),
            "ca": pem(self.certificate),
            "chain": [pem(own), *self.chain],
        }

    @property
    def chain(self) -> list[str]:
        return [pem(self.certificate), *(self.above.chain if self.above is not None else ())]


def pem(certificate: x509.Certificate) -> str:
    """Return it without the last line break, as the library does."""
    return certificate.public_bytes(serialization.Encoding.PEM).decode().strip()
