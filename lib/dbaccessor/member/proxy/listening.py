"""Keeps the proxy listening on the configured address, and tracks whether other members can reach this one."""

from __future__ import annotations

import logging

from dbaccessor.conf import ControllerConf
from dbaccessor.member.proxy import listener
from dbaccessor.member.proxy.listener import CannotListen
from dbaccessor.member.proxy.proxy import Proxy
from dbaccessor.network.dial import Dialer
from dbaccessor.network.tls.cert_files import BadCredentials
from dbaccessor.support.text import host_port

log = logging.getLogger(__name__)


class Listening:
    """Moves the proxy's listener when the address changes. Use it on the worker's loop.

    `problem` is the reason why the proxy is not listening on the configured address, or None.
    """

    def __init__(self, dialer: Dialer, proxy: Proxy) -> None:
        self.problem: CannotListen | None = None
        self._dialer = dialer
        self._proxy = proxy
        self._listen_address = ""

    @property
    def _has_credentials(self) -> bool:
        """Return whether this controller can open connections: it has a valid certificate, or TLS is off."""
        keyring = self._dialer.keyring
        try:
            return keyring is None or keyring.current() is not None
        except BadCredentials:
            return False

    @property
    def unreachable(self) -> bool:
        """Return whether this controller cannot listen on its address, or has no valid certificate.

        Other controllers may then appear to be silent even though they are running.
        """
        return self.problem is not None or not self._has_credentials

    async def listen(self, conf: ControllerConf | None) -> None:
        """Listen on the configured address. On failure, set `problem`.

        After a failure, the proxy keeps listening on the previous address, unless that address now belongs to another
        controller. Without a certificate, this method does nothing.
        """
        if conf is None or (address := conf.listen_address) is None or not self._has_credentials:
            return
        own_address = host_port.split(address, conf.dqlite_port)
        current_address = self._proxy.listening
        if current_address not in (None, own_address) and current_address in (
            host_port.split(a, conf.dqlite_port) for a in conf.others.values()
        ):
            await self._proxy.stop_listening()
        try:
            await self._listen(address, conf)
            self.problem = None
        except CannotListen as error:
            if str(self.problem) != str(error):
                log.error("%s", error)
            self.problem = error

    async def _listen(self, address: str, conf: ControllerConf) -> None:
        try:
            ips = listener.local_ips(address, local_only=conf.tls == "off")
        except listener.UnusableName:
            if self._proxy.listening is None or address != self._listen_address:
                raise
            # Kubernetes withdraws the name of a pod that is not ready, but the listener still works.
            listener.check_address(*self._proxy.listening)
            return
        endpoint = ips[0], host_port.split(address, conf.dqlite_port)[1]
        if self._conflicts_with(endpoint):
            await self._proxy.stop_listening()
        await self._proxy.listen(*endpoint, *ips[1:])
        self._listen_address = address
        if conf.listen is None and conf.tls != "off" and not self._proxy.facts.running:
            listener.check_reachable(address, ips, conf.others.values())

    def _conflicts_with(self, endpoint: tuple[str, int]) -> bool:
        """Return whether the current listener would block a new one, because either uses the wildcard address."""
        current = self._proxy.listening
        if current is None or current == endpoint or current[1] != endpoint[1]:
            return False
        return any(host_port.HostPort(ip).is_wildcard for ip, _ in (current, endpoint))
