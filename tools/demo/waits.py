"""What the demo waits for: states of the units, the cluster, the agents and the cloud."""

from __future__ import annotations

import time
from collections.abc import Callable

from demo import history, machine_log
from demo.stage import Stage

# Deadlines. They are generous, because they only end a failed wait.
HOOKS_SECONDS = 600.0
RECOVER_SECONDS = 120.0


class Waits:
    """Waits, and conditions for `Stage.until`. A condition returns whether it holds, and the present state."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage

    def until_active(self, count: int) -> None:
        def fact() -> tuple[bool, str]:
            units = self._stage.units()
            states = {name: unit["workload-status"]["current"] for name, unit in units.items()}
            active = [s for s in states.values() if s == "active"]
            return len(units) == len(active) == count, ", ".join(f"{n} {s}" for n, s in sorted(states.items()))

        plural = "unit" if count == 1 else "units"
        self._stage.until(f"{count} active {plural}", fact, HOOKS_SECONDS)

    def until_roles(self, what: str, wanted: dict[str, int]) -> None:
        self._stage.until(
            what,
            lambda: (
                bool(self._stage.units()) and _counted(self._stage.roles()) == wanted,
                describe_roles(self._stage.roles()),
            ),
            HOOKS_SECONDS,
        )

    def roles_since(self, wanted: dict[str, int]) -> float:
        """Return when the outsider first saw these roles, after it had last seen others."""
        since = time.monotonic()
        for event in reversed(self._stage.events("members")):
            if _counted(event["roles"]) != wanted:
                break
            since = event["at"]
        return since

    def until_written_after(self, moment: float) -> float:
        """Wait until a row that was sent after `moment` is acknowledged. Return the time of the acknowledgement."""
        written: list[float] = []

        def fact() -> tuple[bool, str]:
            self._stage.units()  # This also keeps the outsider's addresses up to date.
            attempts = self._stage.attempts()
            first = history.first_acknowledged(attempts, moment)
            if first is not None:
                written.append(first)
            return first is not None, attempts[-1].reason if attempts else "nothing tried yet"

        self._stage.until("a row to be acknowledged", fact, RECOVER_SECONDS)
        return written[-1]

    def settled_leader(self) -> str:
        """Wait until the outsider sees a leader. Return the name of that unit."""
        leaders: list[str] = []

        def fact() -> tuple[bool, str]:
            leader = self._stage.leader()
            if leader is None:
                return False, "no controller is the leader"
            leaders.append(self._stage.unit_of(leader))
            return True, ""

        self._stage.until("a leader", fact, RECOVER_SECONDS)
        return leaders[-1]

    def until_healthy(self, unit: str) -> None:
        """Wait until `unit` is back, and itself reports a healthy cluster."""

        def fact() -> tuple[bool, str]:
            status = self._stage.hactl(unit)
            if status is None:
                return False, f"controllerd of {unit} does not answer yet"
            if status.cluster is None or status.cluster.health != "healthy" or status.state != "serving":
                return False, f"{unit} is {status.state}: {status.cluster.advice if status.cluster else status.reason}"
            return True, ""

        self._stage.until(f"{unit} to be back in a healthy cluster", fact, RECOVER_SECONDS)

    def has_status(self, unit: str, wanted: str) -> Callable[[], tuple[bool, str]]:
        def fact() -> tuple[bool, str]:
            workload = self._stage.units()[unit]["workload-status"]
            return workload["current"] == wanted, f"{workload['current']}: {workload.get('message', '')}"

        return fact

    def message(self, unit: str) -> str:
        return str(self._stage.units()[unit]["workload-status"].get("message", ""))

    def gone(self, unit: str) -> Callable[[], tuple[bool, str]]:
        def fact() -> tuple[bool, str]:
            units = self._stage.units()
            return unit not in units, f"{unit} is still there"

        return fact

    def reaches(self, unit: str, index: int) -> Callable[[], tuple[bool, str]]:
        def fact() -> tuple[bool, str]:
            have = self._stage.last_index(unit)
            return have >= index, f"index {have} of {index}"

        return fact

    def members(self, count: int) -> tuple[bool, str]:
        roles = self._stage.roles()
        return len(roles) == count and self._stage.leader() is not None, describe_roles(roles)

    def until_logged_in(self) -> str:
        """Wait until the client can log in. Return the id of the controller that accepted it."""
        accepted: list[str] = []

        def fact() -> tuple[bool, str]:
            accepted.append(self._stage.visitors.client())
            return bool(accepted[-1]), "no controller accepts it"

        self._stage.until("the client to log in", fact, RECOVER_SECONDS)
        return accepted[-1]

    def all_connected(self) -> tuple[bool, str]:
        there = controllers_of(self._stage.visitors.agents())
        return all(there), f"{sum(map(bool, there))} of {len(there)} agents are connected"

    def until_taken_over(self, moment: float) -> machine_log.Takeover:
        """Wait until another controller sends a request to the cloud."""
        found: list[machine_log.Takeover] = []

        def fact() -> tuple[bool, str]:
            if (taken := machine_log.takeover(self._stage.cloud_log(), moment)) is not None:
                found.append(taken)
            return bool(found), "no other controller has called the cloud yet"

        self._stage.until("another controller to take over", fact, RECOVER_SECONDS)
        return found[-1]

    def started(self, unit: str, count: int) -> tuple[bool, str]:
        states = [machine["state"] for machine in self._stage.machines(unit)]
        return states.count("started") >= count, f"{states.count('started')} of {len(states)} machines started"

    def no_instance(self) -> tuple[bool, str]:
        there = sum(life.ended is None for life in machine_log.lives(self._stage.cloud_log()))
        return there == 0, f"{there} are still there"


def controllers_of(agents: list[tuple[str, int]]) -> list[str]:
    return [controller for controller, _ in agents]


def _counted(roles: dict[str, str]) -> dict[str, int]:
    counts: dict[str, int] = {}
    for role in roles.values():
        counts[role] = counts.get(role, 0) + 1
    return counts


def describe_roles(roles: dict[str, str]) -> str:
    return ", ".join(f"controller {i} {role}" for i, role in roles.items()) or "no roles seen yet"
