"""Keeps this unit's key, its request and the published certificates in `<state dir>/tls/`.

`dbaccessor.network.tls.cert_files` defines the format of these files, and checks new files before they replace the old
ones. The key is created here and never leaves this machine.
"""

from __future__ import annotations

import datetime
import logging
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path

from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.support import files
from tls import certificates
from tls.certificates import PublishedCertificates

logger = logging.getLogger(__name__)

# These names are copied from `dbaccessor.network.tls.cert_files`, which is too slow to import in every hook.
DIRECTORY = "tls"
KEY = "key.pem"
_REQUEST = "request.pem"


@dataclass(frozen=True)
class Installed:
    """The result of `install`. `certificate_digest` is that of the certificate in use."""

    certificate_digest: str = ""
    changed: bool = False
    problem: Problem | None = None


def request(state_dir: Path) -> str:
    """Return this unit's certificate request, which changes only with the key. Create the key if it is missing."""
    directory = state_dir / DIRECTORY
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    key = _read(directory / KEY)
    request_file = _read(directory / _REQUEST)
    # The request file starts with a digest of the key, so that most hooks need not parse the key or the request.
    header, _, text = request_file.partition("\n")
    if key and header == _request_header(key):
        return text
    from dbaccessor.network.tls import signing

    try:
        text = signing.request(key)
    except (ValueError, TypeError):
        if key:
            logger.warning("%s does not contain a private key: generating a new one", directory / KEY)
        key = signing.new_key()
        text = signing.request(key)
    files.replace(directory / KEY, key.encode())
    files.replace(directory / _REQUEST, f"{_request_header(key)}\n{text}".encode())
    return text


def has_certificate(state_dir: Path) -> bool:
    return (state_dir / DIRECTORY / "cert.pem").exists()


def install(state_dir: Path, pki: PublishedCertificates, controller_id: str, now: datetime.datetime) -> Installed:
    """Write the certificate files from `pki`, which must come from an earlier, successful hook.

    The old files are kept if the new ones are inconsistent, or if the new certificate is not currently valid.
    Otherwise, the unit would report an unusable certificate as in use, and the leader could retire the old CA that
    still works.
    """
    directory = state_dir / DIRECTORY
    current_digest = (
        certificates.digest(_first_certificate(_read(directory / "cert.pem"))) if has_certificate(state_dir) else ""
    )
    issued = pki.issued.get(controller_id)
    own_request = _read(directory / _REQUEST).partition("\n")[2]
    if issued is None or issued.request != certificates.digest(own_request):
        return Installed(current_digest, problem=None if current_digest else Code.CERTIFICATE_NOT_SIGNED())
    # Write the CA certificates first, because controllerd accepts cert.pem only if it already knows the signing CA.
    new_files = {
        "ca.pem": "".join(pki.trusted),
        "retired.pem": "".join(pki.retired),
        "cert.pem": issued.certificate + "".join(pki.chain),
    }
    if all(_read(directory / name) == text for name, text in new_files.items()):
        return Installed(current_digest)
    from dbaccessor.network.tls import cert_files

    try:
        contents = {name: text.encode() for name, text in {**new_files, KEY: _read(directory / KEY)}.items()}
        cert_files.check(contents, controller_id).at(now)
    except cert_files.BadCredentials as error:
        logger.warning("cannot use the published certificate: %s", error)
        return Installed(current_digest, problem=Code.CERTIFICATE_NOT_INSTALLED(detail=error))
    for name, text in new_files.items():
        files.replace(directory / name, text.encode())
    logger.info("installed certificate %s, signed by CA %s", certificates.digest(issued.certificate), issued.authority)
    return Installed(certificates.digest(issued.certificate), changed=True)


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except FileNotFoundError:
        return ""


def _first_certificate(text: str) -> str:
    """Return the first certificate in a PEM bundle."""
    end = "-----END CERTIFICATE-----\n"
    return text[: text.index(end) + len(end)] if end in text else ""


def _request_header(key: str) -> str:
    return f"# for the key {sha256(key.encode()).hexdigest()}"
