"""Creates the TLS contexts for controller connections, which reject peers without a valid cluster certificate.

Both sides present a certificate. OpenSSL checks the chain up to a trusted authority. `Contexts.identify` then returns
the controller that owns the peer's certificate. `dbaccessor.member.proxy.proxy` and `dbaccessor.network.dial` check
that this is the right controller. Replaced files apply to new connections only.

Before Python 3.13, no public method returns the verified chain, so `_verified_chain` uses the private `_sslobj`.
"""

from __future__ import annotations

import datetime
import errno
import functools
import logging
import os
import shlex
import ssl
import stat
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from dbaccessor.network.tls import cert_files, client_limits, grants, openssl
from dbaccessor.network.tls.cert_files import BadCredentials, Credentials
from dbaccessor.network.tls.client_limits import Access, ClientLimits
from dbaccessor.network.tls.grants import Grant
from dbaccessor.support import files
from dbaccessor.support.text import pem, reader

log = logging.getLogger(__name__)

_DER = 2  # _ssl.ENCODING_DER

UNKNOWN_AUTHORITY = "TLSV1_ALERT_UNKNOWN_CA"
# OpenSSL's names for the alerts that the other side sends before it disconnects, and their meaning.
_ALERTS = {
    UNKNOWN_AUTHORITY: "it does not trust the authority of this member's certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it reports that this member's certificate has expired: compare the clocks",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it does not accept this member's certificate",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "it does not accept this member's certificate",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "it requires a certificate",
    "TLSV1_ALERT_PROTOCOL_VERSION": "it uses a different TLS version",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it did not present a certificate",
}
# OpenSSL's error codes for problems with the other side's certificate.
_VERIFY_ERRORS = {9: "its certificate is not valid yet: compare the clocks", 10: "its certificate has expired"}


@dataclass(frozen=True)
class Peer:
    """The owner of the other side's certificate. `controller_id` is "" for a program that is not a controller.

    `retired` means that the certificate's authority was replaced. Such a certificate identifies its owner, but permits
    nothing. `access` is set for an application's certificate or a limited one, which permits nothing else.
    """

    controller_id: str
    retired: bool = False
    access: Access | None = None

    def __str__(self) -> str:
        if isinstance(self.access, ClientLimits):
            return f"a client with {self.access}"
        if self.access is not None:
            return f"the application using {self.access.database}"
        return f"member {self.controller_id}" if self.controller_id else "a client"


@dataclass(frozen=True)
class Contexts:
    credentials: Credentials
    server: ssl.SSLContext
    client: ssl.SSLContext
    _trusted: frozenset[bytes]
    _grants: Mapping[bytes, Grant] = field(default_factory=dict)

    def identify(self, connection: Any) -> Peer:
        """Return the owner of the certificate that the finished handshake has verified. Raises OSError."""
        chain = _verified_chain(connection)
        if (grant := self._grants.get(chain[-1])) is not None:
            return Peer("", access=grant)
        try:
            fields = connection.getpeercert()
            limits = client_limits.parse(cert_files.uris_of(fields))
        except (UnicodeDecodeError, client_limits.UnknownLimits) as error:
            raise ConnectionRefusedError(f"its certificate cannot be read: {error}") from error
        return Peer(cert_files.controller_of(fields), retired=chain[-1] not in self._trusted, access=limits)


class Keyring:
    """Builds the contexts from the files in one directory, and rebuilds them when the files change. Thread-safe.

    The certificate must belong to `controller_id`, which is None for a program that is not a controller. Such a program
    may use any of the cluster's certificates, and rejects peers with certificates from retired authorities.
    """

    def __init__(
        self,
        directory: str | os.PathLike[str],
        controller_id: str | None = None,
        *,
        now: Callable[[], datetime.datetime] | None = None,
    ) -> None:
        self.directory = Path(directory)
        self.controller_id = controller_id
        self._now = now or (lambda: datetime.datetime.now(datetime.UTC))
        self._lock = threading.Lock()
        self._contexts: Contexts | None = None
        self._grants: tuple[Grant, ...] = ()
        self._error: BadCredentials | None = None
        self._last_rejection: tuple[object, str, str] = (None, "", "")
        self._signature: tuple[tuple[int, ...], ...] = ()

    def current(self) -> Contexts:
        """Return the contexts for a new connection. Raises BadCredentials.

        If the current files cannot be used, the last valid ones stay in use until they expire.
        """
        with self._lock:
            self._reload()
            if self._contexts is None:
                assert self._error is not None
                raise self._error
            self._contexts.credentials.at(self._now())
            return self._contexts

    def grants(self) -> tuple[Grant, ...]:
        """Return the applications' current grants, even while older certificates are still in use."""
        with self._lock:
            self._reload()
            return self._grants

    @property
    def is_application(self) -> bool:
        """Whether the certificate is an application's, which opens only one database. False if there is none."""
        with self._lock:
            if self._contexts is None:
                self._reload()
            return self._contexts is not None and self._contexts.credentials.is_application

    @property
    def limits(self) -> ClientLimits | None:
        """The limits in the certificate. None if it has none, or if there is no certificate."""
        with self._lock:
            if self._contexts is None:
                self._reload()
            return None if self._contexts is None else self._contexts.credentials.limits

    def problem(self) -> BadCredentials | None:
        """Return what is wrong with the current files, even if the last valid ones are still in use."""
        try:
            self.current()
        except BadCredentials as error:
            return error
        return self._error

    def expiry(self) -> datetime.datetime | None:
        """Return the expiry time of the certificate in use, or None if there is no certificate."""
        contexts = self._contexts
        return None if contexts is None else contexts.credentials.ends

    def _reload(self) -> None:
        """Load the files if they have changed or were last rejected: a certificate may have become valid since."""
        signature = tuple(files.stamp(path) for path in _paths(self.directory))
        if signature == self._signature and self._error is None:
            return
        if self.controller_id is not None and signature != self._signature:
            self._grants = grants.read(self.directory)
        try:
            credentials = self._check(self._read())
            contexts = _contexts(credentials, self._grants, also_retired=self.controller_id is not None)
            if self._contexts is not None and self._contexts.credentials.holds(self._now()):
                contexts.credentials.at(self._now())
        except BadCredentials as error:
            if str(error) != str(self._error):
                level = logging.WARNING if self._contexts is not None else logging.INFO
                log.log(level, "%s: %s", self.directory, error)
            self._error = error
        else:
            log.info("certificate of %s, valid until %s", Peer(credentials.controller_id), credentials.ends.isoformat())
            self._contexts, self._error = contexts, None
        # `signature` was taken before reading, so if the files were replaced since, the next call reads them again.
        self._signature = signature

    def _check(self, contents: dict[str, bytes]) -> Credentials:
        """Validate the files. The last rejection is cached, as a check takes milliseconds and runs per connection."""
        rejected_input, problem, remedy = self._last_rejection
        if rejected_input == (contents, self.controller_id):
            raise BadCredentials(problem, remedy)
        try:
            return cert_files.check(contents, self.controller_id)
        except BadCredentials as error:
            self._last_rejection = (contents, self.controller_id), str(error), error.remedy
            raise

    def _read(self) -> dict[str, bytes]:
        contents = {}
        for name in cert_files.FILES:
            path = self.directory / name
            try:
                with path.open("rb") as file:
                    if name == cert_files.KEY and stat.S_IMODE(os.fstat(file.fileno()).st_mode) & 0o077:
                        remedy = shlex.join(["chmod", "600", str(path)])
                        raise BadCredentials(f"{path} is accessible to users other than its owner", remedy)
                    contents[name] = pem.clean(reader.decode(file.read(reader.MAX_BYTES + 1), str(path))).encode()
            except FileNotFoundError:
                continue
            except reader.Unreadable as error:
                raise BadCredentials(str(error), "replace the file") from None
            except OSError as error:
                problem = f"{path} cannot be read: {error.strerror}"
                raise BadCredentials(problem, "check the directory's owner and permissions") from error
        return contents


@functools.lru_cache
def _paths(directory: Path) -> tuple[Path, ...]:
    return tuple(directory / name for name in (*cert_files.FILES, grants.FILE_NAME))


def explain(error: OSError | EOFError) -> str:
    """Briefly describe why a handshake, or the first exchange after it, failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _VERIFY_ERRORS.get(
            error.verify_code, f"its certificate is not signed by a trusted authority ({error.verify_message})"
        )
    is_closed = isinstance(error, ssl.SSLEOFError | EOFError | ConnectionResetError | BrokenPipeError)
    # The error from an interrupted handshake depends on its stage, and on the Python and OpenSSL versions.
    is_closed |= isinstance(error, ssl.SSLZeroReturnError | ssl.SSLSyscallError)
    is_closed |= getattr(error, "reason", None) == "UNEXPECTED_EOF_WHILE_READING"
    # The ssl module raises ENOTCONN if the connection was reset before the handshake began.
    if is_closed or (isinstance(error, OSError) and error.errno == errno.ENOTCONN):
        return "it closed the connection during the handshake"
    if isinstance(error, ssl.SSLError):
        reason = getattr(error, "reason", None) or ""
        if not reason:
            return f"the TLS handshake failed ({error})"
        return _ALERTS.get(reason, f"it does not support TLS 1.3 ({reason.replace('_', ' ').lower() or error})")
    return str(error) or type(error).__name__


def _contexts(credentials: Credentials, application_grants: Iterable[Grant] = (), *, also_retired: bool) -> Contexts:
    trusted = frozenset(ssl.PEM_cert_to_DER_cert(c) for c in credentials.authorities)
    # Controllers with a retired authority must complete the handshake, so they can learn that their epoch has ended.
    authorities = (*credentials.authorities, *(credentials.retired if also_retired else ()))
    anchors = "".join(authorities)
    try:
        server, client = (openssl.verifying(p, anchors) for p in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT))
        openssl.load_chain(server, credentials.pem)
        openssl.load_chain(client, credentials.pem)
    except ssl.SSLError as error:
        raise BadCredentials(f"{cert_files.CERTIFICATE} cannot be used: {error.reason}", "replace the files") from error
    server.verify_flags |= openssl.ACCEPT_LIMITS
    server.num_tickets = 0  # Disable session resumption, because a resumed session skips the certificate checks.
    return Contexts(credentials, server, client, trusted, _trust_applications(server, application_grants))


def _trust_applications(server: ssl.SSLContext, application_grants: Iterable[Grant]) -> dict[bytes, Grant]:
    """Make the server trust the applications' authorities. Return the grants, keyed by authority (DER)."""
    by_authority = {}
    for grant in application_grants:
        try:
            # Only the first certificate: the server must trust no authority that `identify` does not know.
            first, footer, _ = grant.authority.partition(ssl.PEM_FOOTER)
            authority = ssl.PEM_cert_to_DER_cert(first + footer)
            server.load_verify_locations(cadata=authority)
        except (ssl.SSLError, ValueError) as error:
            log.warning("the authority for %s in %s is damaged: %s", grant.database, grants.FILE_NAME, error)
        else:
            by_authority[authority] = grant
    return by_authority


def _verified_chain(connection: Any) -> list[bytes]:
    """Return the chain from the peer's certificate to the authority, as DER."""
    if hasattr(connection, "get_verified_chain"):  # Python 3.13
        return list(connection.get_verified_chain())
    return [c.public_bytes(_DER) for c in connection._sslobj.get_verified_chain()]
