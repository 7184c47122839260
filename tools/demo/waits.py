"""What the demo waits for: states of the units, the cluster and the agents."""

from __future__ import annotations

import time
from collections.abc import Callable

from dbaccessor.state.identity import DbState
from demo import history
from demo.deployment import Failed
from demo.stage import Stage

# Deadlines. They are generous, because they only end a failed wait.
HOOKS_SECONDS = 600.0
RECOVER_SECONDS = 120.0


class Waits:
    """Waits, and conditions for `Stage.until`. A condition returns whether it holds, and the present state."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage

    def until_active(self, count: int, *, are_new: bool = True) -> None:
        """A failed hook or service of new units ends the wait. After a fault, Juju and systemd may repair those."""

        def fact() -> tuple[bool, str]:
            if are_new:
                self._require_no_failed_start()
            units = self._stage.units()
            states = {name: unit.status for name, unit in units.items()}
            active = [s for s in states.values() if s == "active"]
            return len(units) == len(active) == count, ", ".join(f"{n} {s}" for n, s in sorted(states.items()))

        plural = "unit" if count == 1 else "units"
        self._stage.until(f"{count} active {plural}", fact, HOOKS_SECONDS)

    def until_waiting_for_address(self, unit: str) -> str:
        """Wait until the unit's worker says that it has no address to bind. Return its words."""
        reasons: list[str] = []

        def fact() -> tuple[bool, str]:
            self._require_no_failed_start()
            if (status := self._stage.hactl(unit)) is None:
                return False, f"controllerd on {unit} is not responding yet"
            reasons.extend(wait.reason for wait in status.waits if wait.for_ == "bind-address")
            return bool(reasons), status.reason

        self._stage.until(f"{unit} to wait for its address", fact, HOOKS_SECONDS)
        return reasons[0]

    def _require_no_failed_start(self) -> None:
        if problem := self._stage.deployment.start_problem():
            raise Failed(f"the deployment failed: {problem}")

    def until_roles(self, what: str, wanted: dict[str, int]) -> None:
        self._stage.until(
            what,
            lambda: (
                bool(self._stage.units()) and _counted(self._stage.roles()) == wanted,
                describe_roles(self._stage.roles()),
            ),
            HOOKS_SECONDS,
        )

    def until_published_as_voter(self, unit: str) -> None:
        """A controller goes on alone only if the databag names it as a voter. A killed one loses that role."""

        def fact() -> tuple[bool, str]:
            state = DbState.parse(self._stage.deployment.db_state())
            units = self._stage.deployment.published("units")
            voters = [units.get(voter, voter) for voter in state.voters] if state else []
            return unit in voters, f"it lists {', '.join(voters) or 'none'}"

        self._stage.until(f"the databag to list {unit} as a voter", fact, HOOKS_SECONDS)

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
            return first is not None, attempts[-1].reason if attempts else "no write attempted yet"

        self._stage.until("a row to be acknowledged", fact, RECOVER_SECONDS)
        return written[-1]

    def no_hook_runs(self) -> tuple[bool, str]:
        busy = [name for name, unit in self._stage.units().items() if unit.runs_hook]
        return not busy, f"hooks are running on {', '.join(busy)}"

    def settled_leader(self) -> str:
        """Wait until the outsider sees a leader. Return the name of that unit."""
        leaders: list[str] = []

        def fact() -> tuple[bool, str]:
            leader = self._stage.leader()
            if leader is None:
                return False, "no leader yet"
            leaders.append(self._stage.unit_of(leader))
            return True, ""

        self._stage.until("a leader", fact, RECOVER_SECONDS)
        return leaders[-1]

    def until_healthy(self, unit: str) -> None:
        """Wait until `unit` is back, and itself reports a healthy cluster."""

        def fact() -> tuple[bool, str]:
            status = self._stage.hactl(unit)
            if status is None:
                return False, f"controllerd on {unit} is not responding yet"
            if status.cluster is None or status.cluster.health != "healthy" or status.state != "serving":
                return False, f"{unit} is {status.state}: {status.cluster.advice if status.cluster else status.reason}"
            return True, ""

        self._stage.until(f"{unit} to report a healthy cluster", fact, RECOVER_SECONDS)

    def has_status(self, unit: str, wanted: str) -> Callable[[], tuple[bool, str]]:
        def fact() -> tuple[bool, str]:
            shown = self._stage.units()[unit]
            return shown.status == wanted, f"{shown.status}: {shown.message}"

        return fact

    def gone(self, unit: str) -> Callable[[], tuple[bool, str]]:
        def fact() -> tuple[bool, str]:
            units = self._stage.units()
            return unit not in units, f"{unit} still exists"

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
            return bool(accepted[-1]), "no controller has accepted the login"

        self._stage.until("the client to log in", fact, RECOVER_SECONDS)
        return accepted[-1]

    def all_connected(self) -> tuple[bool, str]:
        there = controllers_of(self._stage.visitors.agents())
        return all(there), f"{sum(map(bool, there))} of {len(there)} agents are connected"

    def all_known(self) -> tuple[bool, str]:
        """An agent hears of new controllers by itself, and a client when it logs in."""
        self._stage.visitors.client()
        addresses = self._stage.deployment.published("db-bind-addresses").values()
        unknown = [address for address in addresses if not self._stage.visitors.know(address)]
        return not unknown, f"not stored yet: {', '.join(unknown)}"

    def until_one_unit(self, what: str, find: Callable[[], list[str]], other_than: str | None = None) -> str:
        """Wait until `find` returns exactly one unit, which is not `other_than`. Return that unit."""
        found: list[str] = []

        def fact() -> tuple[bool, str]:
            found[:] = find()
            return len(found) == 1 and other_than not in found, f"currently on {', '.join(found) or 'no controller'}"

        self._stage.until(what, fact, RECOVER_SECONDS)
        return found[0]

    def started(self, unit: str, count: int) -> tuple[bool, str]:
        states = [machine["state"] for machine in self._stage.machines(unit)]
        return states.count("started") >= count, f"{states.count('started')} of {len(states)} machines started"


def controllers_of(agents: list[tuple[str, int]]) -> list[str]:
    return [controller for controller, _ in agents]


def _counted(roles: dict[str, str]) -> dict[str, int]:
    counts: dict[str, int] = {}
    for role in roles.values():
        counts[role] = counts.get(role, 0) + 1
    return counts


def describe_roles(roles: dict[str, str]) -> str:
    return ", ".join(f"controller {i} {role}" for i, role in roles.items()) or "no roles seen yet"
