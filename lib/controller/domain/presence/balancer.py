"""Decides when a controller hands some of its agents over to one that has fewer. Pure: the caller passes the time."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final, NamedTuple

from controller.domain.presence.tables import Heartbeat

_ROUND_SECONDS: Final = 5
# A controller gets agents only if its heartbeat has changed within this time.
_ALIVE_SECONDS: Final = 7
# Two controllers count as even if they differ by at most this many agents, or by this part of the mean.
_TOLERATED_AGENTS: Final = 2
_TOLERATED_PART: Final = 0.2
# One round moves at most this part of a controller's agents, and at most this many. Each costs a TLS handshake.
_MAX_PART: Final = 0.05
_MAX_AGENTS: Final = 50
_MAX_PAUSE_SECONDS: Final = 900


class Move(NamedTuple):
    """The decision to send this number of agents to that controller."""

    agents: int
    controller_id: str


class _Attempt(NamedTuple):
    """The last move to a controller: when it was, how many agents the controller had, and the pause after it."""

    at: float
    agents: int
    pause_seconds: float


class Balancer:
    """The decisions of one controller. Each controller moves only its own agents."""

    def __init__(self, controller_id: str) -> None:
        self._controller_id = controller_id
        self._heartbeats: Mapping[str, Heartbeat] = {}
        self._changed_at: dict[str, float] = {}
        self._attempts: dict[str, _Attempt] = {}
        self._round_due = 0.0

    def decide(self, heartbeats: Mapping[str, Heartbeat], now: float) -> Move | None:
        """Return the move to make now, if any. Call this about once a second."""
        loads = self._living(heartbeats, now)
        own = loads.get(self._controller_id)
        if own is None or now < self._round_due:
            return None
        mean = sum(loads.values()) / len(loads)
        tolerated = max(_TOLERATED_AGENTS, _TOLERATED_PART * mean)
        lighter = [i for i, agents in loads.items() if own - agents > tolerated]
        self._attempts = {i: attempt for i, attempt in self._attempts.items() if i in lighter}
        ready = [i for i in lighter if (last := self._attempts.get(i)) is None or now >= last.at + last.pause_seconds]
        if own <= mean or not ready:
            return None
        target = min(ready, key=loads.__getitem__)
        self._attempts[target] = _Attempt(now, loads[target], self._pause_seconds(target, loads[target]))
        self._round_due = now + _ROUND_SECONDS
        return Move(math.ceil(min(own - mean, _MAX_PART * own, _MAX_AGENTS)), target)

    def _living(self, heartbeats: Mapping[str, Heartbeat], now: float) -> dict[str, int]:
        """Return the number of agents of each controller whose heartbeat was seen to change recently."""
        self._changed_at = {i: at for i, at in self._changed_at.items() if now - at < _ALIVE_SECONDS}
        self._changed_at |= {i: now for i, new in heartbeats.items() if self._heartbeats.get(i, new) != new}
        self._heartbeats = heartbeats
        return {i: heartbeat.agents for i, heartbeat in heartbeats.items() if i in self._changed_at}

    def _pause_seconds(self, target: str, agents: int) -> float:
        """Return the pause after this move. It doubles while the target gains no agents, as behind a firewall."""
        last = self._attempts.get(target)
        if last is None or agents > last.agents:
            return _ROUND_SECONDS
        return min(2 * last.pause_seconds, _MAX_PAUSE_SECONDS)
