"""Makes the TLS contexts for controllers' connections. They refuse peers without a valid certificate of the cluster.

Both sides show a certificate. OpenSSL checks the chain up to a trusted authority. `Contexts.identify` then returns the
controller that owns the peer's certificate. `dbaccessor.member.proxy.proxy` and `dbaccessor.network.dial` check that
this is the right controller. Replaced files apply to new connections only.

Before Python 3.13, no public method returns the verified chain, so `_verified_chain` uses the private `_sslobj`.
"""

from __future__ import annotations

import datetime
import errno
import functools
import logging
import os
import ssl
import stat
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from dbaccessor.network.tls import cert_files, grants, openssl
from dbaccessor.network.tls.cert_files import BadCredentials, Credentials
from dbaccessor.network.tls.grants import Grant
from dbaccessor.support import files
from dbaccessor.support.text import pem, reader

log = logging.getLogger(__name__)

_DER = 2  # _ssl.ENCODING_DER

UNKNOWN_AUTHORITY = "it does not trust the authority of this member's certificate"
# OpenSSL's names for the alerts that the other side sends before it disconnects, and their meaning.
_ALERTS = {
    "TLSV1_ALERT_UNKNOWN_CA": UNKNOWN_AUTHORITY,
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it reports that this member's certificate has expired: compare the clocks",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it does not accept this member's certificate",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "it does not accept this member's certificate",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "it requires a certificate",
    "TLSV1_ALERT_PROTOCOL_VERSION": "it uses a different TLS version",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it did not present a certificate",
}
# OpenSSL's numbers for errors in the other side's certificate.
_FAULTS = {9: "its certificate is not valid yet: compare the clocks", 10: "its certificate has expired"}


@dataclass(frozen=True)
class Peer:
    """The owner of the other side's certificate, "" for a program that is no controller.

    `retired`: the certificate's authority was replaced. Such a certificate identifies its owner, but permits nothing.
    `grant`: the certificate is an application's, and permits only this.
    """

    controller_id: str
    retired: bool = False
    grant: Grant | None = None

    def __str__(self) -> str:
        if self.grant is not None:
            return f"the application using {self.grant.database}"
        return f"member {self.controller_id}" if self.controller_id else "a client"


@dataclass(frozen=True)
class Contexts:
    credentials: Credentials
    server: ssl.SSLContext
    client: ssl.SSLContext
    _trusted: frozenset[bytes]
    _grants: Mapping[bytes, Grant] = field(default_factory=dict)

    def identify(self, connection: Any) -> Peer:
        """Return the owner of the certificate that the finished handshake has verified."""
        chain = _verified_chain(connection)
        if (grant := self._grants.get(chain[-1])) is not None:
            return Peer("", grant=grant)
        try:
            owner = cert_files.controller_of(connection.getpeercert())
        except UnicodeDecodeError:
            owner = ""
        return Peer(owner, retired=chain[-1] not in self._trusted)


class Keyring:
    """Makes the contexts from the files of one folder, and makes them again when the files change. Thread-safe.

    The certificate must name `controller_id`. For a program that is no controller, `controller_id` is None. Such a
    program may use any certificate of the cluster, and refuses peers with certificates of retired authorities.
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
        self._bad: BadCredentials | None = None
        self._refused: tuple[object, str, str] = (None, "", "")
        self._signature: tuple[tuple[int, ...], ...] = ()

    def current(self) -> Contexts:
        """Return the contexts for a new connection. Raises BadCredentials.

        If the present files cannot be used, the last good ones stay in use until they expire.
        """
        with self._lock:
            self._reload()
            if self._contexts is None:
                assert self._bad is not None
                raise self._bad
            self._contexts.credentials.at(self._now())
            return self._contexts

    def grants(self) -> tuple[Grant, ...]:
        """Return the applications' grants as they are now, even while the last good certificates stay in use."""
        with self._lock:
            self._reload()
            return self._grants

    @property
    def is_application(self) -> bool:
        """Whether the certificate says that it opens only one database. False while there is no certificate."""
        with self._lock:
            if self._contexts is None:
                self._reload()
            return self._contexts is not None and self._contexts.credentials.is_application

    def problem(self) -> BadCredentials | None:
        """Return what is wrong with the current files, even if the last good ones are still in use."""
        try:
            self.current()
        except BadCredentials as error:
            return error
        return self._bad

    def expiry(self) -> datetime.datetime | None:
        """Return when the certificate in force expires, or has expired. None without a certificate."""
        contexts = self._contexts
        return None if contexts is None else contexts.credentials.ends

    def _reload(self) -> None:
        """Load the files if they have changed or were last rejected: a certificate may have become valid since."""
        signature = tuple(files.stamp(path) for path in _paths(self.directory))
        if signature == self._signature and self._bad is None:
            return
        if self.controller_id is not None and signature != self._signature:
            self._grants = grants.read(self.directory)
        try:
            credentials = self._check(self._read())
            fresh = _contexts(credentials, self._grants, also_retired=self.controller_id is not None)
            if self._contexts is not None and self._contexts.credentials.holds(self._now()):
                fresh.credentials.at(self._now())
        except BadCredentials as error:
            if str(error) != str(self._bad):
                level = logging.WARNING if self._contexts is not None else logging.INFO
                log.log(level, "%s: %s", self.directory, error)
            self._bad = error
        else:
            log.info("certificate of %s, valid until %s", Peer(credentials.controller_id), credentials.ends.isoformat())
            self._contexts, self._bad = fresh, None
        # `signature` was taken before the reading. If the files were replaced since, the next call reads them again.
        self._signature = signature

    def _check(self, contents: dict[str, bytes]) -> Credentials:
        """Remember the last refusal, because a check takes milliseconds, and each connection asks again."""
        refused, problem, remedy = self._refused
        if refused == (contents, self.controller_id):
            raise BadCredentials(problem, remedy)
        try:
            return cert_files.check(contents, self.controller_id)
        except BadCredentials as error:
            self._refused = (contents, self.controller_id), str(error), error.remedy
            raise

    def _read(self) -> dict[str, bytes]:
        found = {}
        for name in cert_files.FILES:
            path = self.directory / name
            try:
                with path.open("rb") as file:
                    if name == cert_files.KEY and stat.S_IMODE(os.fstat(file.fileno()).st_mode) & 0o077:
                        raise BadCredentials(f"{path} is accessible to users other than its owner", f"chmod 600 {path}")
                    found[name] = pem.clean(reader.decode(file.read(reader.MAX_BYTES + 1), str(path))).encode()
            except FileNotFoundError:
                continue
            except reader.Unreadable as error:
                raise BadCredentials(str(error), "replace the file") from None
            except OSError as error:
                problem = f"{path} cannot be read: {error.strerror}"
                raise BadCredentials(problem, "check the directory's owner and permissions") from error
        return found


@functools.lru_cache
def _paths(directory: Path) -> tuple[Path, ...]:
    return tuple(directory / name for name in (*cert_files.FILES, grants.FILE_NAME))


def explain(error: OSError | EOFError) -> str:
    """Say in a few words why a handshake, or the first exchange after it, failed."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _FAULTS.get(
            error.verify_code, f"its certificate is not signed by a trusted authority ({error.verify_message})"
        )
    gone = isinstance(error, ssl.SSLEOFError | EOFError | ConnectionResetError | BrokenPipeError)
    # Which error a cut handshake gives depends on its step, and on the versions of Python and OpenSSL.
    gone |= isinstance(error, ssl.SSLZeroReturnError | ssl.SSLSyscallError)
    gone |= getattr(error, "reason", None) == "UNEXPECTED_EOF_WHILE_READING"
    # The ssl module raises ENOTCONN if the connection was reset before the handshake began.
    if gone or (isinstance(error, OSError) and error.errno == errno.ENOTCONN):
        return "it closed the connection during the handshake"
    if isinstance(error, ssl.SSLError):
        reason = getattr(error, "reason", None) or ""
        if not reason:
            return f"the TLS handshake failed ({error})"
        return _ALERTS.get(reason, f"it does not support TLS 1.3 ({reason.replace('_', ' ').lower() or error})")
    return str(error) or type(error).__name__


def _contexts(credentials: Credentials, granted: Iterable[Grant] = (), *, also_retired: bool) -> Contexts:
    trusted = frozenset(ssl.PEM_cert_to_DER_cert(c) for c in credentials.authorities)
    # Controllers of a retired authority must get through the handshake, to learn that their epoch has ended.
    known = (*credentials.authorities, *(credentials.retired if also_retired else ()))
    anchors = "".join(known)
    try:
        server, client = (openssl.verifying(p, anchors) for p in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT))
        openssl.load_chain(server, credentials.pem)
        openssl.load_chain(client, credentials.pem)
    except ssl.SSLError as error:
        raise BadCredentials(f"{cert_files.CERTIFICATE} cannot be used: {error.reason}", "replace the files") from error
    server.num_tickets = 0  # Disable session resumption, because a resumed session skips the certificate checks.
    return Contexts(credentials, server, client, trusted, _trust_applications(server, granted))


def _trust_applications(server: ssl.SSLContext, granted: Iterable[Grant]) -> dict[bytes, Grant]:
    """Let the applications through the server's handshake. Return each grant by its authority, as DER."""
    by_authority = {}
    for grant in granted:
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
