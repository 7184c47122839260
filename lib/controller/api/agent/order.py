"""Decides the order in which an agent dials the addresses. Pure: the caller supplies the random number generator.

Agents spread evenly over the *controllers*: each controller comes first equally often, however many addresses it has.
The second address in the order belongs to another controller, and so on. Clients do not use this module: they dial in
the order kept in their store, which lists the last working address first.
"""

from __future__ import annotations

import random
from collections.abc import Container, Iterable, Sequence

from controller.api.scopes import HostPort

# How long an address counts as failed: longer than an agent needs to try all controllers, shorter than a reboot.
_RECENT_SECONDS = 30.0


class Failures:
    """The addresses that have failed recently. The methods take the time, `now`, from any monotonic clock."""

    def __init__(self) -> None:
        self._failed_at: dict[HostPort, float] = {}

    def record(self, address: HostPort, now: float) -> None:
        self._failed_at[address] = now

    def clear(self, address: HostPort) -> None:
        self._failed_at.pop(address, None)

    def recent(self, now: float) -> frozenset[HostPort]:
        """Return the addresses that failed within the last 30 seconds, and forget the others."""
        self._failed_at = {a: at for a, at in self._failed_at.items() if now - at < _RECENT_SECONDS}
        return frozenset(self._failed_at)


def for_agent(
    controllers: Iterable[Sequence[HostPort]], rng: random.Random, failed: Container[HostPort] = ()
) -> tuple[HostPort, ...]:
    """Return the first address of each controller, then the second of each, and so on. No address is repeated.

    The order of the controllers is random. Addresses in `failed` come last, sorted in the same way.
    """
    shuffled = [list(addresses) for addresses in controllers]
    rng.shuffle(shuffled)
    healthy = _interleave([[a for a in addresses if a not in failed] for addresses in shuffled])
    failing = _interleave([[a for a in addresses if a in failed] for addresses in shuffled])
    return tuple(dict.fromkeys([*healthy, *failing]))


def with_suggestion(
    ordered: Sequence[HostPort], controllers: Iterable[Sequence[HostPort]], suggested: str
) -> tuple[HostPort, ...]:
    """Return `ordered` with the suggested address's controller moved to the front. Unknown addresses are ignored."""
    first = next((addresses for addresses in controllers if suggested in map(str, addresses)), ())
    return tuple(sorted(ordered, key=lambda address: address not in first))


def _interleave(groups: Sequence[Sequence[HostPort]]) -> list[HostPort]:
    longest = max(map(len, groups), default=0)
    return [group[turn] for turn in range(longest) for group in groups if turn < len(group)]
