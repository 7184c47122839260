"""Writes the Juju client's configuration files, from which other clients discover localjuju.

The files go in the `JUJU_DATA` directory. This is never the user's own, which may list real controllers.
"""

from __future__ import annotations

import datetime
import ipaddress
import ssl
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from localjuju.models import CONTROLLER_NAME, USER


@dataclass(frozen=True)
class Identity:
    """The server's self-signed certificate, which clients trust as a CA, and the TLS context that presents it."""

    certificate: str
    context: ssl.SSLContext


def identity(host: str) -> Identity:
    """Generate a key and certificate for a server at this address. The key is not saved."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, CONTROLLER_NAME)])
    now = datetime.datetime.now(datetime.UTC)
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=True,
        crl_sign=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(days=1))
        .not_valid_after(now + datetime.timedelta(days=365))
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(host))]), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = certificate.public_bytes(serialization.Encoding.PEM)
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile() as file:  # The ssl module can only load keys from files.
        file.write(private + pem)
        file.flush()
        context.load_cert_chain(file.name)
    return Identity(pem.decode(), context)


def write(folder: Path, *, uuid: str, endpoint: str, certificate: str, password: str) -> None:
    """Write client files in which localjuju is the only controller."""
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    controller = {
        "uuid": uuid,
        "api-endpoints": [endpoint],
        "ca-cert": certificate,
        "cloud": CONTROLLER_NAME,
        "region": "default",
        "type": "lxd",
    }
    account = {"user": USER, "password": password, "last-known-access": "superuser"}
    files: dict[str, Any] = {
        "controllers.yaml": {"controllers": {CONTROLLER_NAME: controller}, "current-controller": CONTROLLER_NAME},
        "accounts.yaml": {"controllers": {CONTROLLER_NAME: account}},
        "models.yaml": {"controllers": {CONTROLLER_NAME: {"models": {}}}},
    }
    texts = {
        **{name: yaml.safe_dump(content, sort_keys=False) for name, content in files.items()},
        # python-libjuju also requires these two. It sends the first line of the key to each new model.
        f"cookies/{CONTROLLER_NAME}.json": "[]",
        "ssh/juju_id_rsa.pub": "# localjuju reaches its units without SSH\n",
    }
    for name, text in texts.items():
        path = folder / name
        path.parent.mkdir(exist_ok=True)
        path.touch(mode=0o600)
        path.write_text(text)
