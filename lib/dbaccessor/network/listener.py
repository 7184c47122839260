"""Opens the listening socket on this controller's address. If that fails, says what is wrong with the address."""

from __future__ import annotations

import errno
import socket


class CannotListen(OSError):
    """This machine has lost the address, or cannot listen on it. `remedy` says what to do."""

    def __init__(self, ip: str, port: int, error: OSError) -> None:
        self.cause = error.strerror or str(error)
        if error.errno == errno.EADDRNOTAVAIL:
            super().__init__(f"the address {ip} is not on this machine")
            self.remedy = "give this machine the address again; a new address is used once the configuration names it"
        else:
            super().__init__(f"cannot listen on {ip} port {port}: {self.cause}")
            self.remedy = "check this machine's addresses, and what uses this port; the controller retries by itself"


def open_listener(ip: str, port: int) -> socket.socket:
    """Return a non-blocking socket that listens on this address. Raises CannotListen."""
    listener = socket.socket(family(ip), socket.SOCK_STREAM)
    try:
        listener.setblocking(False)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if listener.family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        listener.bind((ip, port))
        listener.listen(128)
    except OSError as error:
        listener.close()
        raise CannotListen(ip, port, error) from error
    return listener


def check_address(ip: str, port: int) -> None:
    """Raise CannotListen if this machine does not have the address any more. Sends no packet."""
    with socket.socket(family(ip), socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((ip, 0))
        except OSError as error:
            if error.errno == errno.EADDRNOTAVAIL:
                raise CannotListen(ip, port, error) from error


def family(ip: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET
