"""Opens the listening socket on this controller's address, and explains what is wrong with the address on failure."""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Iterable

from dbaccessor import errors
from dbaccessor.conf import ControllerConf
from dbaccessor.network import lookup
from dbaccessor.network.lookup import family
from dbaccessor.problems.catalogue import Code
from dbaccessor.support.text import host_port

# A member notices within this time that its own host name resolves to a different IP address.
_OWN_NAME_SECONDS = 1.0


class CannotListen(OSError):
    """This machine has lost the address, or cannot listen on it."""

    def __init__(self, ip: str, port: int, error: OSError) -> None:
        self.cause = error.strerror or str(error)
        code = Code.ADDRESS_LOST if error.errno == errno.EADDRNOTAVAIL else Code.CANNOT_LISTEN
        self.problem = code(ip=ip, port=port, detail=self.cause)
        super().__init__(self.problem.text)


class UnusableName(CannotListen):
    """The host name does not resolve to an address that the other members could reach. DNS may still change."""

    def __init__(self, cause: str, code: Code = Code.NAME_UNUSABLE) -> None:
        self.cause = cause
        self.problem = code(detail=cause)
        OSError.__init__(self, self.problem.text)


def local_ips(address: str, *, local_only: bool) -> list[str]:
    """Return the IP addresses to listen on for this HOST:PORT, without waiting for DNS. Raises UnusableName."""
    parsed = host_port.parse(address)
    if not parsed.is_name:
        return [parsed.host]
    try:
        ips = sorted(endpoint.ip for endpoint in lookup.recent(address, 0, _OWN_NAME_SECONDS, local_only=local_only))
    except lookup.NeedsTls as error:
        raise UnusableName(str(error), Code.NAME_NEEDS_TLS) from error
    except lookup.Unresolved as error:
        raise UnusableName(str(error)) from error
    if not (own_ips := [ip for ip in ips if _is_own(ip)]):
        raise UnusableName(f"{parsed.host} resolves to {', '.join(ips)}, which is not on this machine")
    return own_ips


def check_reachable(address: str, ips: Iterable[str], others: Iterable[str]) -> None:
    """Raise UnusableName if only this member's name resolves to loopback, as Debian's /etc/hosts does by default."""
    parsed = host_port.parse(address)
    is_remote = []
    if not parsed.is_name or not all(host_port.HostPort(ip).is_loopback for ip in ips):
        return
    for other in others:
        with contextlib.suppress(lookup.Unresolved):
            is_remote += [
                not _is_own(endpoint.ip) for endpoint in lookup.recent(other, 0, _OWN_NAME_SECONDS, local_only=False)
            ]
    if is_remote and all(is_remote):
        cause = f"{parsed.host} resolves to a loopback address here, but the other members are on other machines"
        raise UnusableName(cause, Code.NAME_IS_LOOPBACK)


def loopback_problem(
    conf: ControllerConf, listening: tuple[str, int] | None, others: Iterable[str]
) -> UnusableName | None:
    """Return the error that `check_reachable` raises for a member that is already listening, or None."""
    if listening is None or not host_port.HostPort(listening[0]).is_loopback:
        return None
    if conf.listen is None and conf.tls != "off" and (address := conf.listen_address):
        try:
            check_reachable(address, local_ips(address, local_only=False), others)
        except UnusableName as error:
            return error
    return None


async def check_can_listen(address: str, *, local_only: bool) -> None:
    """Raise CannotListen if this HOST:PORT is in use, or is another machine's IP address.

    A name that does not resolve to this machine yet is not an error: the member waits for it, and reports that in its
    status. Raises Refused if the name requires TLS.
    """
    port = host_port.split(address, 0)[1]
    try:
        await lookup.resolve(address, port, _OWN_NAME_SECONDS, local_only=local_only)
        ips = local_ips(address, local_only=local_only)
    except lookup.NeedsTls as error:
        raise errors.Refused(f"{error}: give the members a `secret`") from error
    except (lookup.Unresolved, UnusableName):
        return
    for ip in ips[:-1]:
        with contextlib.suppress(CannotListen):
            open_listener(ip, port).close()
            return
    open_listener(ips[-1], port).close()


def open_listener(ip: str, port: int) -> socket.socket:
    """Return a non-blocking socket that listens on this address. Raises CannotListen."""
    listener = socket.socket(family(ip), socket.SOCK_STREAM)
    try:
        listener.setblocking(False)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if listener.family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not host_port.HostPort(ip).is_wildcard)
        listener.bind((ip, port))
        listener.listen(128)
    except OSError as error:
        listener.close()
        raise CannotListen(ip, port, error) from error
    return listener


def check_address(ip: str, port: int) -> None:
    """Raise CannotListen if this machine no longer has the address. Sends no packets."""
    with socket.socket(family(ip), socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((ip, 0))
        except OSError as error:
            if error.errno == errno.EADDRNOTAVAIL:
                raise CannotListen(ip, port, error) from error


def _is_own(ip: str) -> bool:
    try:
        check_address(ip, 0)
    except OSError:  # This includes a machine without IPv6.
        return False
    return True
