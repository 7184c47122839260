"""Machine states and the transitions between them, as pure functions.

docs/explanation/workers.md describes each state. Each function returns the machine after one transition, and raises
NotNow if its current state does not allow that transition.

Before the provisioner asks a provider to start a machine, it writes the provider's name into the machine's row. From
then on, it asks only this provider about the machine, because any other provider would report the machine as gone.

An operator can also add a manual machine, which needs no provider. It counts as started when its agent has logged in.
"""

from __future__ import annotations

import enum
from typing import assert_never

import msgspec
from msgspec.structs import replace

# Seconds before a retry, after the first, second, … failure. The last value repeats.
BACK_OFF = (1, 2, 4, 8, 15, 30)
MANUAL = "manual: waiting for its agent"


class State(enum.StrEnum):
    PENDING = "pending"
    STARTING = "starting"
    STARTED = "started"
    STOPPING = "stopping"
    STOPPED = "stopped"
    ERROR = "error"
    LOST = "lost"


class Machine(msgspec.Struct, frozen=True, rename="kebab"):
    """A row of the `machine` table. hactl also receives machines in this form.

    `provider` is the only provider that may have an instance of the machine. It is "" if no provider has one. It is
    also "" in rows from earlier releases, whose machines belong to the currently configured provider.
    """

    uuid: str
    number: int
    state: State = State.PENDING
    reason: str = ""
    manual: bool = False
    attempts: int = 0
    retry_seconds: int | None = None
    instance: str = ""
    address: str = ""
    provider: str = ""

    def is_for(self, provider: str) -> bool:
        """Return whether the provider with this name may be asked about the machine."""
        return self.provider in ("", provider)

    @property
    def next_action(self) -> NextAction:
        """The action that a provider must take for the machine, either now or after the retry delay."""
        if self.manual:
            return NextAction.NOTHING
        match self.state:
            case State.PENDING | State.STARTING:
                return NextAction.START
            case State.ERROR:
                return NextAction.NOTHING if self.retry_seconds is None else NextAction.START
            case State.STOPPING:
                return NextAction.STOP
            case State.STARTED | State.LOST | State.STOPPED:
                return NextAction.NOTHING
            case _:
                assert_never(self.state)


class ListedMachine(Machine, frozen=True, rename="kebab"):
    """A machine with its agent's presence ("" if no agent is expected) and the controller the agent is connected to."""

    agent: str = ""
    agent_controller: str = ""


class NextAction(enum.Enum):
    NOTHING = "nothing"
    START = "start"
    STOP = "stop"


class NotNow(Exception):
    """The machine's state does not allow this change, for example because another change came first."""


def new(uuid: str, number: int, *, manual: bool = False) -> Machine:
    return Machine(uuid, number, manual=manual, reason=MANUAL if manual else "")


def about_to_start(machine: Machine, provider: str = "") -> Machine:
    """Return the machine in the state `starting`. Commit this before you ask the provider to start the machine."""
    _require(machine, machine.next_action is NextAction.START and machine.is_for(provider), "start")
    return replace(machine, state=State.STARTING, attempts=machine.attempts + 1, retry_seconds=None, provider=provider)


def started(machine: Machine, instance: str, address: str) -> Machine:
    _require(machine, machine.state is State.STARTING, "be marked as started")
    return replace(machine, state=State.STARTED, reason="", instance=instance, address=address, attempts=0)


def agent_logged_in(machine: Machine, address: str) -> Machine:
    """Return a manual machine in the state `started`. It may have that state already, if it was enrolled again."""
    _require(machine, machine.manual and machine.state in (State.PENDING, State.STARTED), "be started by a login")
    return replace(machine, state=State.STARTED, reason="", instance=f"manual:{address}", address=address)


def why_no_new_file(machine: Machine) -> str | None:
    """Return why the agent of this machine cannot get a new agent.conf now, or None if it can.

    Until the machine has started, its agent's first secret must stay valid. If the start is repeated, the provider
    keeps the files of the first request, and they contain this secret.
    """
    if machine.state in (State.STOPPING, State.STOPPED):
        return f"machine {machine.number} was removed: add another with `hactl add-machine`"
    if machine.manual or machine.state in (State.STARTED, State.LOST):
        return None
    return f"machine {machine.number} gets its agent.conf when it starts: wait until `hactl machines` shows `started`"


def failed(machine: Machine, reason: str, *, again: bool) -> Machine:
    """Return the machine with a failure recorded, after a provider rejected a request or did not respond.

    If `again` is true, the request is retried after a delay that grows with each attempt. A stop is always retried,
    because the instance may still be running.
    """
    _require(machine, machine.state in (State.STARTING, State.STOPPING), "fail")
    seconds = BACK_OFF[min(max(machine.attempts, 1), len(BACK_OFF)) - 1]
    if machine.state is State.STOPPING:
        return replace(machine, reason=reason, retry_seconds=seconds, attempts=machine.attempts + 1)
    return replace(machine, state=State.ERROR, reason=reason, retry_seconds=seconds if again else None)


def retried(machine: Machine) -> Machine:
    """Return the machine moved from `error` to `pending`. A machine that is pending or starting does not change.

    `attempts` is not reset: it tells `removed` that a provider may have an instance, which must be stopped.
    """
    if machine.next_action is NextAction.START and machine.state is not State.ERROR:
        return machine
    _require(machine, machine.state is State.ERROR, "be retried")
    return replace(machine, state=State.PENDING, reason="", retry_seconds=None)


def lost(machine: Machine, reason: str) -> Machine:
    """Return the machine marked `lost`: its instance is gone. Providers never restart one, so an operator must act."""
    _require(machine, machine.state is State.STARTED and not machine.manual, "be marked as lost")
    return replace(machine, state=State.LOST, reason=reason)


def reported(machine: Machine, address: str, reason: str) -> Machine:
    """Return the machine updated from the provider's listing. It becomes `started`, even if it was lost.

    Being unreachable is recorded in `reason` rather than as a state, because earlier releases also read the row.
    """
    _require(
        machine,
        machine.state in (State.STARTED, State.LOST) and not machine.manual,
        "be updated from a provider report",
    )
    return replace(machine, state=State.STARTED, reason=reason, address=address)


def waits(machine: Machine, reason: str) -> Machine:
    """Return the machine with the `reason` why its start or stop has to wait."""
    _require(machine, machine.next_action is not NextAction.NOTHING, "wait")
    return replace(machine, reason=reason)


def removed(machine: Machine) -> Machine:
    """Return the machine marked `stopping`, or `stopped` if no provider can have an instance of it. Idempotent."""
    if machine.state in (State.STOPPING, State.STOPPED):
        return machine
    if machine.manual or (machine.state is State.PENDING and machine.attempts == 0):
        return replace(machine, state=State.STOPPED, reason="", retry_seconds=None)
    return replace(machine, state=State.STOPPING, reason="", attempts=0, retry_seconds=None)


def stopped(machine: Machine) -> Machine:
    """Return the machine marked `stopped`. Call this once its provider has confirmed that no instance is left."""
    _require(machine, machine.state is State.STOPPING, "be marked as stopped")
    return replace(machine, state=State.STOPPED, reason="", retry_seconds=None)


def _require(machine: Machine, condition: bool, action: str) -> None:
    if not condition:
        raise NotNow(f"machine {machine.number} is {machine.state} and cannot {action}")
