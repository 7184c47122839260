"""Reads and writes machines as rows of a model's database, inside the caller's transaction."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any

import msgspec

from controller.domain.machines import lifecycle
from controller.domain.machines.lifecycle import Machine, NextAction, NotNow, State
from dbaccessor import errors
from dbaccessor.client.aio.transaction import Transaction

# The fields of Machine, in the same order.
_COLUMNS = "uuid, number, state, reason, manual, attempts, retry_seconds, instance, address, provider"
# The tag of a machine's agent is this prefix and the machine's number.
MACHINE_TAG = "machine-"


async def listed(tx: Transaction) -> tuple[Machine, ...]:
    """Return all machines, ordered by number."""
    return await _select(tx, "ORDER BY number")


async def to_do(tx: Transaction) -> tuple[Machine, ...]:
    """Return the machines that a provider must start or stop, now or after a delay."""
    return await _select(
        tx,
        "WHERE state IN ('pending', 'starting', 'stopping', 'error') AND manual = 0"
        " AND (state != 'error' OR retry_seconds IS NOT NULL) ORDER BY number",
    )


async def of_uuid(tx: Transaction, uuid: str) -> Machine | None:
    return next(iter(await _select(tx, "WHERE uuid = ?", uuid)), None)


async def of_numbers(tx: Transaction, numbers: Sequence[int]) -> dict[int, Machine]:
    """Return the machines with these numbers, by number. Unknown numbers are left out."""
    machines = await _select(
        tx, "WHERE number IN (SELECT value FROM json_each(?))", msgspec.json.encode(numbers).decode()
    )
    return {machine.number: machine for machine in machines}


async def provided(tx: Transaction) -> dict[str, Machine]:
    """Return the machines that may have an instance at a provider, by uuid."""
    return {machine.uuid: machine for machine in await _select(tx, "WHERE state != 'stopped' AND manual = 0")}


async def stopped_among(tx: Transaction, uuids: Collection[str]) -> dict[str, Machine]:
    """Return the stopped machines among `uuids`, by uuid."""
    where = "WHERE state = 'stopped' AND uuid IN (SELECT value FROM json_each(?))"
    machines = await _select(tx, where, msgspec.json.encode(list(uuids)).decode()) if uuids else ()
    return {machine.uuid: machine for machine in machines}


async def counted(tx: Transaction) -> dict[State, int]:
    """Return the number of machines in each state, 0 for a state without machines."""
    rows = (await tx.query("SELECT state, count(*) FROM machine GROUP BY state")).rows
    return dict.fromkeys(State, 0) | {State(state): count for state, count in rows}


async def expected_agents(tx: Transaction) -> frozenset[str]:
    """Return the tags of the agents that should be connected: those with a secret and a machine that should be up."""
    result = await tx.query(
        "SELECT tag FROM machine JOIN agent_secret ON tag = ? || number"
        " WHERE state IN ('started', 'lost') OR (state = 'pending' AND manual)",
        (MACHINE_TAG,),
    )
    return frozenset(tag for (tag,) in result.rows)


async def forget_stopped(tx: Transaction, keep: int) -> None:
    """Delete the rows of stopped machines, except the latest `keep`. A stopped machine never changes again."""
    await tx.execute(
        "DELETE FROM machine WHERE state = 'stopped' AND number NOT IN "
        "(SELECT number FROM machine WHERE state = 'stopped' ORDER BY number DESC LIMIT ?)",
        (keep,),
    )


async def add(tx: Transaction, uuids: Sequence[str], *, manual: bool = False) -> tuple[Machine, ...]:
    """Return the machines with these uuids, adding any that do not exist. Idempotent."""
    existing = [await of_uuid(tx, uuid) for uuid in uuids]
    missing = [uuid for uuid, machine in zip(uuids, existing, strict=True) if machine is None]
    (first,) = (await tx.query("SELECT numbers_used FROM machine_count WHERE id = 1")).one()
    added = {uuid: lifecycle.new(uuid, first + i, manual=manual) for i, uuid in enumerate(missing)}
    for machine in added.values():
        values = (*msgspec.to_builtins(machine).values(),)
        await tx.execute(f"INSERT INTO machine ({_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", values)
    if added:
        # A number is never reused, even after its machine was removed.
        await tx.execute("UPDATE machine_count SET numbers_used = ? WHERE id = 1", (first + len(added),))
    return tuple(machine or added[uuid] for uuid, machine in zip(uuids, existing, strict=True))


async def remove(tx: Transaction, numbers: Sequence[int]) -> tuple[Machine, ...]:
    """Mark these machines as stopping or stopped, and return them. Raises Refused, which names any unknown numbers."""
    return await _apply_transition(tx, await _require_machines(tx, numbers), lifecycle.removed)


async def retry(tx: Transaction, numbers: Sequence[int]) -> tuple[Machine, ...]:
    """Mark these machines for an immediate retry, and return them. Raises Refused if one cannot be retried."""
    machines = await _require_machines(tx, numbers)
    try:
        return await _apply_transition(tx, machines, lifecycle.retried)
    except NotNow:
        ineligible = [m for m in machines if m.state is not State.ERROR and m.next_action is not NextAction.START]
        states = ", ".join(f"machine {m.number} is {'manual' if m.manual else m.state}" for m in ineligible)
        raise errors.Refused(f"only machines in the error state can be retried: {states}") from None


async def _require_machines(tx: Transaction, numbers: Sequence[int]) -> list[Machine]:
    by_number = await of_numbers(tx, numbers)
    unknown = [number for number in numbers if number not in by_number]
    if unknown:
        raise errors.Refused(f"there is no machine {', '.join(map(str, unknown))}")
    return [by_number[number] for number in dict.fromkeys(numbers)]


async def _apply_transition(
    tx: Transaction, machines: Sequence[Machine], transition: Callable[[Machine], Machine]
) -> tuple[Machine, ...]:
    updated = [transition(before) for before in machines]
    for before, after in zip(machines, updated, strict=True):
        if after != before:
            await replace(tx, before, after)
    return tuple(updated)


async def agent_logged_in(tx: Transaction, tag: str, address: str) -> None:
    """Record that the agent with this tag has logged in from `address`, and has a secret of its own."""
    number = tag.removeprefix(MACHINE_TAG)
    if number == tag or not number.isdecimal():
        return
    # Keep the row, but empty its secret. Without the row, a repeated start would create a new secret, and the agent's
    # own secret would become invalid.
    await tx.execute(
        "UPDATE machine_enrolment SET secret = '' WHERE uuid IN (SELECT uuid FROM machine WHERE number = ?)",
        (int(number),),
    )
    for machine in await _select(tx, "WHERE number = ?", int(number)):
        if machine.manual and machine.state is not State.STOPPED:
            await replace(tx, machine, lifecycle.agent_logged_in(machine, address))


async def replace(tx: Transaction, before: Machine, after: Machine) -> bool:
    """Write `after` if the row still has the state and attempts of `before`. Return whether it was written."""
    result = await tx.execute(
        "UPDATE machine SET state = ?, reason = ?, attempts = ?, retry_seconds = ?, instance = ?, address = ?, "
        "provider = ? "
        "WHERE uuid = ? AND state = ? AND attempts = ?",
        (
            *(after.state.value, after.reason, after.attempts, after.retry_seconds, after.instance, after.address),
            after.provider,
            *(before.uuid, before.state.value, before.attempts),
        ),
    )
    return result.rows_affected > 0


async def _select(tx: Transaction, clauses: str, *params: str | int) -> tuple[Machine, ...]:
    rows: Sequence[Sequence[Any]] = (await tx.query(f"SELECT {_COLUMNS} FROM machine {clauses}", params)).rows
    return tuple(
        Machine(uuid, number, State(state), reason, bool(manual), *others)
        for uuid, number, state, reason, manual, *others in rows
    )
