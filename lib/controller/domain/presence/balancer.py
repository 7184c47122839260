"""Decides when a controller hands agents over to a less loaded one. The caller supplies the time."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Final, NamedTuple

from controller.domain.presence.tables import Heartbeat

_ROUND_SECONDS: Final = 5
# A controller receives agents only if its heartbeat has changed within this time.
_ALIVE_SECONDS: Final = 7
# Two controllers count as balanced if they differ by at most this many agents, or by this fraction of the mean.
_TOLERATED_AGENTS: Final = 2
_TOLERATED_FRACTION: Final = 0.2
# One round moves at most this fraction of a controller's agents, up to a fixed limit. Each costs a TLS handshake.
_MAX_FRACTION: Final = 0.05
_MAX_AGENTS: Final = 50
_MAX_PAUSE_SECONDS: Final = 900


class Move(NamedTuple):
    """A decision to send `agents` agents to another controller."""

    agents: int
    controller_id: str


class _Attempt(NamedTuple):
    """The last move to a controller: when it was, how many agents the controller had, and the pause after it."""

    at: float
    agents: int
    pause_seconds: float


class Balancer:
    """Makes the balancing decisions for one controller, which moves only its own agents."""

    def __init__(self, controller_id: str) -> None:
        self._controller_id = controller_id
        self._heartbeats: Mapping[str, Heartbeat] = {}
        self._changed_at: dict[str, float] = {}
        self._attempts: dict[str, _Attempt] = {}
        self._round_due = 0.0

    def decide(self, heartbeats: Mapping[str, Heartbeat], now: float) -> Move | None:
        """Return the move to make now, if any. Call this about once a second."""
        loads = self._update_live_loads(heartbeats, now)
        own_load = loads.get(self._controller_id)
        if own_load is None or now < self._round_due:
            return None
        mean = sum(loads.values()) / len(loads)
        tolerance = max(_TOLERATED_AGENTS, _TOLERATED_FRACTION * mean)
        lighter = [i for i, agents in loads.items() if own_load - agents > tolerance]
        self._attempts = {i: attempt for i, attempt in self._attempts.items() if i in lighter}
        ready = [i for i in lighter if (last := self._attempts.get(i)) is None or now >= last.at + last.pause_seconds]
        if own_load <= mean or not ready:
            return None
        target = min(ready, key=loads.__getitem__)
        self._attempts[target] = _Attempt(now, loads[target], self._pause_seconds(target, loads[target]))
        self._round_due = now + _ROUND_SECONDS
        return Move(math.ceil(min(own_load - mean, _MAX_FRACTION * own_load, _MAX_AGENTS)), target)

    def _update_live_loads(self, heartbeats: Mapping[str, Heartbeat], now: float) -> dict[str, int]:
        """Return the agent count of each controller whose heartbeat was recently seen to change."""
        self._changed_at = {i: at for i, at in self._changed_at.items() if now - at < _ALIVE_SECONDS}
        self._changed_at |= {i: now for i, new in heartbeats.items() if self._heartbeats.get(i, new) != new}
        self._heartbeats = heartbeats
        return {i: heartbeat.agents for i, heartbeat in heartbeats.items() if i in self._changed_at}

    def _pause_seconds(self, target: str, agents: int) -> float:
        """Return the pause after this move. It doubles while the target gains no agents (behind a firewall, say)."""
        last = self._attempts.get(target)
        if last is None or agents > last.agents:
            return _ROUND_SECONDS
        return min(2 * last.pause_seconds, _MAX_PAUSE_SECONDS)
