"""Resolves a member's address to the IP addresses to dial, without blocking an event loop or waiting long for DNS.

The resolver cannot be cancelled, and may take half a minute, so each name has at most one lookup at a time, on its own
thread. While DNS is slow or down, the name's last IP addresses are used; the handshake verifies who responds there. A
program that has just started has no cached addresses, and gets them from its member.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
import threading
import time
from collections.abc import Callable, Hashable, Mapping
from concurrent import futures
from dataclasses import dataclass, field
from typing import Final

from dbaccessor.support import fork_hooks
from dbaccessor.support.text import host_port
from dbaccessor.support.text.host_port import HostPort

# Dials within this time share one lookup. A search for the leader dials a stopped member fifty times a second.
_SHARED_SECONDS: Final = 0.1
# A dial waits this long for a lookup if the name has IP addresses from an earlier one.
_FRESH_SECONDS: Final = 0.1
_FALLBACK_SECONDS: Final = 0.5  # The fallbacks are asked at most this often.
_UNKNOWN_NAME: Final = (socket.EAI_NONAME, socket.EAI_NODATA)


class Unresolved(ConnectionError):
    """The address does not resolve to a usable IP address. The message includes the host."""


class NeedsTls(Unresolved):
    """Without TLS, only loopback addresses may be used, and the host has none."""


class Unfinished(Unresolved):
    """DNS has failed or not responded, so the name may well exist."""


@dataclass
class _Name:
    """The cached lookup state of one host name."""

    done: futures.Future[None] = field(default_factory=futures.Future)
    began_at: float = -math.inf
    ips: tuple[str, ...] = ()
    problem: str = "DNS has not responded"
    is_certain: bool = False  # Whether the last lookup was conclusive: the name was found, or does not exist.
    # When each IP address and port last led to no member, or to the wrong one.
    failed_at: dict[tuple[str, int], float] = field(default_factory=dict)


@dataclass(frozen=True)
class Endpoint:
    """One IP address of `host`, with the port."""

    host: str
    ip: str
    port: int

    @property
    def pair(self) -> tuple[str, int]:
        return self.ip, self.port

    @property
    def has_alternative(self) -> bool:
        return (name := _names.get(self.host)) is not None and len(name.ips) > 1

    def avoid(self) -> None:
        """Make later dials try the host's other IP addresses first."""
        if (name := _names.get(self.host)) is not None:
            failures = {pair: at for pair, at in name.failed_at.items() if pair[0] in name.ips}
            name.failed_at = {**failures, self.pair: time.monotonic()}


_names: dict[str, _Name] = {}
_fallbacks: dict[Hashable, Callable[[], Mapping[str, tuple[str, ...]]]] = {}
_fallbacks_asked_at = -math.inf
_lock = threading.Lock()


def known_ips() -> dict[str, tuple[str, ...]]:
    """Return the last IP addresses of each name that this process has looked up."""
    return {host: name.ips for host, name in _names.copy().items() if name.ips}


def add_fallback(key: Hashable, ask: Callable[[], Mapping[str, tuple[str, ...]]]) -> None:
    """Use another process's `known_ips` while DNS is failing. `ask` may block, and replaces any under the same key."""
    _fallbacks[key] = ask


async def resolve(address: str, common_port: int, seconds: float, *, local_only: bool) -> list[Endpoint]:
    """Resolve the address, and return its endpoints, most promising first. Raises Unresolved within `seconds`."""
    target = _parse(address, common_port)
    if target.is_name and (wait_seconds := _wait_seconds(name := _look_up(target.host, _SHARED_SECONDS), seconds)):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_seconds):
                await asyncio.wrap_future(name.done)
    return _endpoints(target, local_only)


async def resolve_anew(address: str, common_port: int, seconds: float, *, local_only: bool) -> list[Endpoint]:
    """Like `resolve`, but ignore earlier lookups. Raises Unfinished if DNS is not conclusive within `seconds`."""
    target = _parse(address, common_port)
    if target.is_name:
        name = _look_up(target.host, 0)
        try:
            async with asyncio.timeout(seconds):
                await asyncio.wrap_future(name.done)
        except TimeoutError:
            raise Unfinished(f"DNS did not respond for {target.host} within {seconds:g} s") from None
        if not name.is_certain:
            raise Unfinished(f"the lookup of {target.host} failed: {name.problem}")
    return _endpoints(target, local_only)


def resolve_blocking(address: str, common_port: int, seconds: float, *, local_only: bool) -> list[Endpoint]:
    """Like `resolve`, for a thread without an event loop."""
    target = _parse(address, common_port)
    if target.is_name and (wait_seconds := _wait_seconds(name := _look_up(target.host, _SHARED_SECONDS), seconds)):
        with contextlib.suppress(TimeoutError):
            name.done.result(wait_seconds)
    return _endpoints(target, local_only)


def recent(address: str, common_port: int, max_age_seconds: float, *, local_only: bool) -> list[Endpoint]:
    """Return the last lookup's result immediately, and start a new lookup if it is too old. Raises Unresolved."""
    target = _parse(address, common_port)
    if target.is_name:
        _look_up(target.host, max_age_seconds)
    return _endpoints(target, local_only)


def _parse(address: str, common_port: int) -> HostPort:
    try:
        return HostPort(*host_port.split(address, common_port))
    except host_port.BadAddress as error:
        raise Unresolved(str(error)) from None


def _wait_seconds(name: _Name, seconds: float) -> float:
    if name.done.done():
        return 0.0
    return max(0.0, name.began_at + _FRESH_SECONDS - time.monotonic()) if name.ips else seconds


def _endpoints(target: HostPort, local_only: bool) -> list[Endpoint]:
    host = target.host
    port = target.port or 0
    name = _names.get(host, _Name()) if target.is_name else _Name(ips=(host,))
    ips = name.ips
    failed_at = name.failed_at
    if not ips:
        if not name.is_certain:
            _start_fallback()
        raise Unresolved(f"the name {host} does not resolve: {name.problem}")
    usable = [Endpoint(host, ip, port) for ip in ips if not local_only or HostPort(ip).is_loopback]
    if not usable:
        subject = f"{host} resolves to {ips[0]}, which" if target.is_name else host
        raise NeedsTls(f"{subject} is not a loopback address, and data may not leave this machine without TLS")
    return sorted(usable, key=lambda endpoint: failed_at.get(endpoint.pair, -math.inf))


def _look_up(host: str, max_age_seconds: float) -> _Name:
    """Start a lookup, unless one is running or was started recently."""
    with _lock:
        name, now = _names.setdefault(host, _Name()), time.monotonic()
        if name.done.running() or now - name.began_at < max_age_seconds:
            return name
        name.done, name.began_at = futures.Future(), now
        future = name.done
        future.set_running_or_notify_cancel()
    try:
        threading.Thread(target=_ask_resolver, args=(host, name, future), name="dbaccessor-lookup", daemon=True).start()
    except RuntimeError as error:  # The interpreter is exiting, or cannot start another thread.
        name.problem = str(error)
        name.is_certain = False
        future.set_result(None)
    return name


def _ask_resolver(host: str, name: _Name, future: futures.Future[None]) -> None:
    try:
        ips = dict.fromkeys(str(entry[4][0]) for entry in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM))
        name.problem = "its address does not identify a machine"
        name.ips = tuple(ip for ip in ips if not HostPort(ip).is_wildcard)
        name.is_certain = True
    except OSError as error:
        name.problem = error.strerror or str(error)
        name.is_certain = error.errno in _UNKNOWN_NAME
        if name.is_certain:
            name.ips = ()
    finally:
        future.set_result(None)


def _start_fallback() -> None:
    """Ask the fallbacks in the background. The current dial fails, and its retry finds their addresses."""
    global _fallbacks_asked_at
    if _fallbacks and time.monotonic() - _fallbacks_asked_at >= _FALLBACK_SECONDS:
        _fallbacks_asked_at = time.monotonic()
        with contextlib.suppress(RuntimeError):  # As in `_look_up`.
            threading.Thread(target=_ask_fallbacks, name="dbaccessor-fallback", daemon=True).start()


def _ask_fallbacks() -> None:
    for ask in _fallbacks.copy().values():
        for host, ips in ask().items():
            name = _names.setdefault(host, _Name())
            if not name.ips and not name.is_certain:
                name.ips = ips


def _forget() -> None:
    """Reset the cache in a forked child. It has none of the threads, so their lookups would never finish."""
    global _lock
    _lock = threading.Lock()
    _names.clear()


fork_hooks.HOOKS.register(_forget)


def family(ip: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET
