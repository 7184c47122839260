"""Dials addresses in a given order, and returns the first connection that succeeds.

Agents get the order from `controller.api.agent.order`. Clients begin with the address of their last login, which
`controller.api.client.entries` stores as the first one.

The dials overlap ("happy eyeballs"): the next one starts after an interval, or as soon as a dial has failed. So an
address that does not answer delays the next dial by one interval, not by its whole timeout. The first connection that
succeeds wins. `dial` cancels the other dials, and closes a connection that succeeded too late.

After a certificate error, `dial` does not dial the address again, because the certificate would be the same. The error
message begins with certificate errors, because they say more than "connection refused".
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import enum
import os
import ssl
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass
from typing import TypeVar

from controller.api.scopes import HostPort
from dbaccessor.network.tls import tls_contexts

_T = TypeVar("_T")

_DISCARD_SECONDS = 1.0


@dataclass(frozen=True)
class Pace:
    """The durations for one call of `dial`, in seconds.

    - `interval`: the pause between the starts of two dials
    - `attempt`: the timeout for one address
    - `total`: the timeout for the whole call
    - `retry`: the pause before a failed address is dialled again, None for never
    """

    interval: float
    attempt: float
    total: float
    retry: float | None = None

    def slower(self, times: float) -> Pace:
        """Return this pace with the interval between dials, and the timeout for each address, multiplied by `times`."""
        return dataclasses.replace(self, interval=times * self.interval, attempt=times * self.attempt)


# A client retries failed addresses within one call of `dial`, because a person waits for the result. An agent does not:
# it soon calls `dial` again, in a new order. An agent's interval is longer: when a controller dies, all its agents dial
# the other controllers at once, which then answer slowly. With a short interval, each agent would start handshakes with
# all controllers.
AGENT = Pace(interval=0.5, attempt=5.0, total=60.0)
CLIENT = Pace(interval=0.25, attempt=5.0, total=30.0, retry=2.0)


class Kind(enum.IntEnum):
    """What went wrong. The most informative kind comes first."""

    CERTIFICATE = 0
    ANSWER = 1  # The other side answered, but not as a controller does.
    SILENCE = 2
    CLOSED = 3  # The other side accepted the connection, and closed it. A controller does so if it is too busy.
    NETWORK = 4


@dataclass(frozen=True)
class Failure:
    """An address, and in a few words why there is no connection to it."""

    address: HostPort
    kind: Kind
    reason: str

    def __str__(self) -> str:
        return f"{self.address}: {self.reason}"


class PeerError(Exception):
    """`connect` raises this if the other side answers, but cannot be used. The message says why in a few words."""

    def __init__(self, kind: Kind, reason: str) -> None:
        super().__init__(reason)
        self.kind = kind


class DialError(Exception):
    """There is no connection. The message names every address.

    `failures` has the last failure of each address. The most informative ones come first.
    """

    def __init__(self, what: str, failures: Iterable[Failure]) -> None:
        self.failures = tuple(sorted(failures, key=lambda f: f.kind))
        super().__init__(f"{what}: {'; '.join(map(str, self.failures))}" if self.failures else what)


class Untrusted(DialError):
    """A server presented an untrusted certificate. Before retrying, find out which server is at that address."""


async def dial(
    addresses: Iterable[HostPort],
    connect: Callable[[HostPort], Awaitable[_T]],
    *,
    discard: Callable[[_T], Awaitable[None]],
    pace: Pace,
    on_failure: Callable[[Failure], None] = lambda _: None,
) -> tuple[HostPort, _T]:
    """Return the first connection that succeeds, and its address. Raises a DialError if there is none.

    `connect` may raise OSError, TimeoutError, EOFError or PeerError: then `dial` goes on with the other addresses.
    After any other exception, `dial` ends and raises it. `discard` closes a connection that succeeded too late. No dial
    is still running when this function returns or raises.
    """
    made: list[tuple[HostPort, _T]] = []
    failures: dict[HostPort, Failure] = {}
    news = asyncio.Event()  # Set whenever a dial succeeds or fails.

    async def attempt(address: HostPort) -> None:
        while True:
            try:
                async with asyncio.timeout(pace.attempt):
                    made.append((address, await connect(address)))
                return
            except (OSError, EOFError, PeerError) as error:  # TimeoutError and ssl.SSLError are OSErrors.
                failure = failures[address] = failure_of(address, error, pace.attempt)
                on_failure(failure)
                if pace.retry is None or failure.kind is Kind.CERTIFICATE:
                    return
            finally:
                news.set()
            await asyncio.sleep(pace.retry)

    waiting = deque(dict.fromkeys(addresses))
    running: dict[HostPort, asyncio.Task[None]] = {}

    async def close_all_but(kept: tuple[HostPort, _T] | None) -> None:
        for task in running.values():
            task.cancel()
        await asyncio.gather(*running.values(), return_exceptions=True)
        unused = [each for each in made if each is not kept]
        await asyncio.gather(*map(close, unused), return_exceptions=True)

    async def close(unused: tuple[HostPort, _T]) -> None:
        made.remove(unused)
        async with asyncio.timeout(_DISCARD_SECONDS):
            await discard(unused[1])

    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(pace.total):
                while not made and (waiting or any(not task.done() for task in running.values())):
                    if waiting:
                        address = waiting.popleft()
                        running[address] = asyncio.create_task(attempt(address), name=f"dial {address}")
                    news.clear()
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(pace.interval if waiting else None):
                            await news.wait()
                    for task in running.values():
                        if task.done():
                            task.result()  # Re-raise any unexpected exception from `connect`.
        winner = made[0] if made else None
        await close_all_but(winner)
    except BaseException:
        await close_all_but(None)  # A cancelled caller does not get the winner either.
        raise
    if winner is None:
        silent = {
            address: Failure(address, Kind.SILENCE, f"no response within {pace.total:g} s") for address in running
        }
        raise _error({**silent, **failures}.values())
    return winner


def failure_of(address: HostPort, error: Exception, attempt_seconds: float) -> Failure:
    match error:
        case PeerError():
            return Failure(address, error.kind, str(error))
        case TimeoutError():
            return Failure(address, Kind.SILENCE, f"no response within {attempt_seconds:g} s")
        case ssl.SSLCertVerificationError():
            return Failure(address, Kind.CERTIFICATE, tls_contexts.explain(error))
        case ssl.SSLError() | EOFError():
            return Failure(address, Kind.ANSWER, tls_contexts.explain(error))
        case ConnectionResetError() | BrokenPipeError():
            return Failure(address, Kind.CLOSED, tls_contexts.explain(error))
        case OSError() if error.errno is not None and error.errno > 0:
            # Use the system's text. asyncio's own ("Connect call failed …") does not give the reason.
            return Failure(address, Kind.NETWORK, os.strerror(error.errno).lower())
        case OSError() if error.strerror:  # The host name cannot be resolved. The errno is a code of the resolver.
            return Failure(address, Kind.NETWORK, error.strerror.lower())
        case _:
            return Failure(address, Kind.NETWORK, str(error) or type(error).__name__)


def _error(failures: Collection[Failure]) -> DialError:
    match min((failure.kind for failure in failures), default=None):
        case Kind.CERTIFICATE:
            return Untrusted("no controller can be trusted", failures)
        case Kind.ANSWER:
            return DialError("no controller responded at any address", failures)
        case None:
            return DialError("no addresses to dial", ())
        case _:
            return DialError("no controller can be reached", failures)
