"""The conditions that the demo waits for: states of the units, the cluster and the agents."""

from __future__ import annotations

import time
from collections.abc import Callable

from dbaccessor.state.identity import DbState
from demo import history
from demo.deployment import Failed
from demo.stage import Stage

# These timeouts are generous, because they only matter when something has failed.
HOOKS_SECONDS = 600.0
RECOVER_SECONDS = 120.0


class Waits:
    """Wait methods, and conditions for `Stage.until`. A condition returns whether it holds, and the current state."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage

    def until_active(self, count: int, *, are_new: bool = True) -> None:
        """Wait until there are exactly `count` units, all active.

        If the units are new, a failed hook or service aborts the wait. After a fault, Juju and systemd may repair
        those.
        """

        def condition() -> tuple[bool, str]:
            if are_new:
                self._require_no_failed_start()
            units = self._stage.units()
            states = {name: unit.status for name, unit in units.items()}
            active = [s for s in states.values() if s == "active"]
            return len(units) == len(active) == count, ", ".join(f"{n} {s}" for n, s in sorted(states.items()))

        plural = "unit" if count == 1 else "units"
        self._stage.until(f"{count} active {plural}", condition, HOOKS_SECONDS)

    def until_waiting_for_address(self, unit: str) -> str:
        """Wait until the unit's worker reports that it has no address to bind. Return its message."""
        reasons: list[str] = []

        def condition() -> tuple[bool, str]:
            self._require_no_failed_start()
            if (status := self._stage.hactl(unit)) is None:
                return False, f"controllerd on {unit} is not responding yet"
            reasons.extend(wait.reason for wait in status.waits if wait.for_ == "bind-address")
            return bool(reasons), status.reason

        self._stage.until(f"{unit} to wait for its address", condition, HOOKS_SECONDS)
        return reasons[0]

    def _require_no_failed_start(self) -> None:
        if problem := self._stage.deployment.start_problem():
            raise Failed(f"the deployment failed: {problem}")

    def until_roles(self, what: str, wanted: dict[str, int]) -> None:
        self._stage.until(
            what,
            lambda: (
                bool(self._stage.units()) and _count_roles(self._stage.roles()) == wanted,
                describe_roles(self._stage.roles()),
            ),
            HOOKS_SECONDS,
        )

    def until_published_as_voter(self, unit: str) -> None:
        """Wait until the databag lists `unit` as a voter.

        A controller only continues alone if it is listed as one, and a killed controller loses that role.
        """

        def condition() -> tuple[bool, str]:
            state = DbState.parse(self._stage.deployment.db_state())
            units = self._stage.deployment.published("units")
            voters = [units.get(voter, voter) for voter in state.voters] if state else []
            return unit in voters, f"it lists {', '.join(voters) or 'none'}"

        self._stage.until(f"the databag to list {unit} as a voter", condition, HOOKS_SECONDS)

    def roles_since(self, wanted: dict[str, int]) -> float:
        """Return when the outsider's current, unbroken observation of these roles began."""
        since = time.monotonic()
        for event in reversed(self._stage.events("members")):
            if _count_roles(event["roles"]) != wanted:
                break
            since = event["at"]
        return since

    def until_written_after(self, moment: float) -> float:
        """Wait until a row that was sent after `moment` is acknowledged. Return the time of the acknowledgement."""
        written: list[float] = []

        def condition() -> tuple[bool, str]:
            self._stage.units()  # This also keeps the outsider's addresses up to date.
            attempts = self._stage.attempts()
            first = history.first_acknowledged(attempts, moment)
            if first is not None:
                written.append(first)
            return first is not None, attempts[-1].reason if attempts else "no write attempted yet"

        self._stage.until("a row to be acknowledged", condition, RECOVER_SECONDS)
        return written[-1]

    def no_hook_runs(self) -> tuple[bool, str]:
        busy = [name for name, unit in self._stage.units().items() if unit.runs_hook]
        return not busy, f"hooks are running on {', '.join(busy)}"

    def settled_leader(self) -> str:
        """Wait until the outsider sees a leader. Return the name of that unit."""
        leaders: list[str] = []

        def condition() -> tuple[bool, str]:
            leader = self._stage.leader()
            if leader is None:
                return False, "no leader yet"
            leaders.append(self._stage.unit_of(leader))
            return True, ""

        self._stage.until("a leader", condition, RECOVER_SECONDS)
        return leaders[-1]

    def until_healthy(self, unit: str) -> None:
        """Wait until `unit` is back, and itself reports a healthy cluster."""

        def condition() -> tuple[bool, str]:
            status = self._stage.hactl(unit)
            if status is None:
                return False, f"controllerd on {unit} is not responding yet"
            if status.cluster is None or status.cluster.health != "healthy" or status.state != "serving":
                return False, f"{unit} is {status.state}: {status.cluster.advice if status.cluster else status.reason}"
            return True, ""

        self._stage.until(f"{unit} to report a healthy cluster", condition, RECOVER_SECONDS)

    def has_status(self, unit: str, wanted: str) -> Callable[[], tuple[bool, str]]:
        def condition() -> tuple[bool, str]:
            unit_status = self._stage.units()[unit]
            return unit_status.status == wanted, f"{unit_status.status}: {unit_status.message}"

        return condition

    def gone(self, unit: str) -> Callable[[], tuple[bool, str]]:
        def condition() -> tuple[bool, str]:
            units = self._stage.units()
            return unit not in units, f"{unit} still exists"

        return condition

    def reaches(self, unit: str, index: int) -> Callable[[], tuple[bool, str]]:
        def condition() -> tuple[bool, str]:
            last_index = self._stage.last_index(unit)
            return last_index >= index, f"index {last_index} of {index}"

        return condition

    def members(self, count: int) -> tuple[bool, str]:
        roles = self._stage.roles()
        return len(roles) == count and self._stage.leader() is not None, describe_roles(roles)

    def until_logged_in(self) -> str:
        """Wait until the client can log in. Return the id of the controller that accepted it."""
        accepted: list[str] = []

        def condition() -> tuple[bool, str]:
            accepted.append(self._stage.visitors.client())
            return bool(accepted[-1]), "no controller has accepted the login"

        self._stage.until("the client to log in", condition, RECOVER_SECONDS)
        return accepted[-1]

    def all_connected(self) -> tuple[bool, str]:
        controller_ids = controllers_of(self._stage.visitors.agents())
        return all(controller_ids), f"{sum(map(bool, controller_ids))} of {len(controller_ids)} agents are connected"

    def all_known(self) -> tuple[bool, str]:
        """Check that the agents and the client know every controller's address. The client learns them on login."""
        self._stage.visitors.client()
        addresses = self._stage.deployment.published("db-bind-addresses").values()
        unknown = [address for address in addresses if not self._stage.visitors.know(address)]
        return not unknown, f"not stored yet: {', '.join(unknown)}"

    def until_one_unit(self, what: str, find: Callable[[], list[str]], other_than: str | None = None) -> str:
        """Wait until `find` returns exactly one unit, which is not `other_than`. Return that unit."""
        units: list[str] = []

        def condition() -> tuple[bool, str]:
            units[:] = find()
            return len(units) == 1 and other_than not in units, f"currently on {', '.join(units) or 'no controller'}"

        self._stage.until(what, condition, RECOVER_SECONDS)
        return units[0]

    def started(self, unit: str, count: int) -> tuple[bool, str]:
        states = [machine["state"] for machine in self._stage.machines(unit)]
        return states.count("started") >= count, f"{states.count('started')} of {len(states)} machines started"


def controllers_of(agents: list[tuple[str, int]]) -> list[str]:
    return [controller for controller, _ in agents]


def _count_roles(roles: dict[str, str]) -> dict[str, int]:
    counts: dict[str, int] = {}
    for role in roles.values():
        counts[role] = counts.get(role, 0) + 1
    return counts


def describe_roles(roles: dict[str, str]) -> str:
    return ", ".join(f"controller {i} {role}" for i, role in roles.items()) or "no roles seen yet"
