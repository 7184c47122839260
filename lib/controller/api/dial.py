"""Dials addresses in a given order, and returns the first connection that succeeds.

Agents get the order from `controller.api.agent.order`. Clients begin with the address of their last login, which
`controller.api.client.entries` stores as the first one.

The dials overlap ("happy eyeballs"): the next one starts after an interval, or as soon as a dial has failed. So an
address that does not respond delays the next dial by one interval, not by its whole timeout. The first connection that
succeeds wins. `dial` cancels the other dials, and closes a connection that succeeded too late.

After a certificate error, `dial` does not retry the address, because the certificate would be the same. Certificate
errors come first in the error message, because they are more informative than "connection refused".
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

from controller.api.scopes import HostPort
from dbaccessor.network.tls import tls_contexts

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


# A client retries failed addresses within one call of `dial`, because a user is waiting for the result. An agent does
# not: it soon calls `dial` again, in a new order. An agent's interval is longer: when a controller dies, all its agents
# dial the other controllers simultaneously, and those then respond slowly. With a short interval, each agent would
# start handshakes with all controllers.
AGENT = Pace(interval=0.5, attempt=5.0, total=60.0)
CLIENT = Pace(interval=0.25, attempt=5.0, total=30.0, retry=2.0)


class Kind(enum.IntEnum):
    """What went wrong. The most informative kind comes first."""

    CERTIFICATE = 0
    ANSWER = 1  # The peer responded, but not like a controller.
    SILENCE = 2
    CLOSED = 3  # The peer accepted the connection and then closed it, as a controller does when it is too busy.
    NETWORK = 4


@dataclass(frozen=True)
class Failure:
    """A failed dial: the address and a brief reason."""

    address: HostPort
    kind: Kind
    reason: str

    def __str__(self) -> str:
        return f"{self.address}: {self.reason}"


class PeerError(Exception):
    """Raised by `connect` if the peer responds but cannot be used. The message gives a brief reason."""

    def __init__(self, kind: Kind, reason: str) -> None:
        super().__init__(reason)
        self.kind = kind


class DialError(Exception):
    """No connection could be established. The message lists every address.

    `failures` has the last failure of each address. The most informative ones come first.
    """

    def __init__(self, what: str, failures: Iterable[Failure]) -> None:
        self.failures = tuple(sorted(failures, key=lambda f: f.kind))
        super().__init__(f"{what}: {'; '.join(map(str, self.failures))}" if self.failures else what)


class Untrusted(DialError):
    """A server presented an untrusted certificate. Before retrying, find out which server is at that address."""


async def dial[T](
    addresses: Iterable[HostPort],
    connect: Callable[[HostPort], Awaitable[T]],
    *,
    discard: Callable[[T], Awaitable[None]],
    pace: Pace,
    on_failure: Callable[[Failure], None] = lambda _: None,
) -> tuple[HostPort, T]:
    """Return the first connection that succeeds, and its address. Raises a DialError if there is none.

    `connect` may raise OSError, TimeoutError, EOFError or PeerError, in which case `dial` continues with the other
    addresses. Any other exception propagates. `discard` closes a connection that succeeded too late. No dial is still
    running when this function returns or raises.
    """
    connections: list[tuple[HostPort, T]] = []
    failures: dict[HostPort, Failure] = {}
    progress = asyncio.Event()  # Set whenever a dial succeeds or fails.

    async def attempt(address: HostPort) -> None:
        while True:
            try:
                async with asyncio.timeout(pace.attempt):
                    connections.append((address, await connect(address)))
                return
            except (OSError, EOFError, PeerError) as error:  # TimeoutError and ssl.SSLError are OSErrors.
                failure = failures[address] = failure_of(address, error, pace.attempt)
                on_failure(failure)
                if pace.retry is None or failure.kind is Kind.CERTIFICATE:
                    return
            finally:
                progress.set()
            await asyncio.sleep(pace.retry)

    queue = deque(dict.fromkeys(addresses))
    running: dict[HostPort, asyncio.Task[None]] = {}

    async def close_all_but(survivor: tuple[HostPort, T] | None) -> None:
        for task in running.values():
            task.cancel()
        await asyncio.gather(*running.values(), return_exceptions=True)
        unused = [pair for pair in connections if pair is not survivor]
        await asyncio.gather(*map(close, unused), return_exceptions=True)

    async def close(unused: tuple[HostPort, T]) -> None:
        connections.remove(unused)
        async with asyncio.timeout(_DISCARD_SECONDS):
            await discard(unused[1])

    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(pace.total):
                while not connections and (queue or any(not task.done() for task in running.values())):
                    if queue:
                        address = queue.popleft()
                        running[address] = asyncio.create_task(attempt(address), name=f"dial {address}")
                    progress.clear()
                    with contextlib.suppress(TimeoutError):
                        async with asyncio.timeout(pace.interval if queue else None):
                            await progress.wait()
                    for task in running.values():
                        if task.done():
                            task.result()  # Re-raise any unexpected exception from `connect`.
        winner = connections[0] if connections else None
        await close_all_but(winner)
    except BaseException:
        await close_all_but(None)  # A cancelled caller does not get the winner either.
        raise
    if winner is None:
        timeouts = {
            address: Failure(address, Kind.SILENCE, f"no response within {pace.total:g} s") for address in running
        }
        raise _dial_error({**timeouts, **failures}.values())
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


def _dial_error(failures: Collection[Failure]) -> DialError:
    match min((failure.kind for failure in failures), default=None):
        case Kind.CERTIFICATE:
            return Untrusted("no controller can be trusted", failures)
        case Kind.ANSWER:
            return DialError("no controller responded at any address", failures)
        case None:
            return DialError("no addresses to dial", ())
        case _:
            return DialError("no controller can be reached", failures)
