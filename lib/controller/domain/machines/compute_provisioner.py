"""Starts and stops instances for a model's machines. Only the responsible controller runs it.

When another controller becomes responsible, this controller's database writes fail (`controller.leases.fence`), but its
last requests may still reach the provider. docs/explanation/workers.md explains why they are harmless, and why the new
responsible controller may repeat them.

An instance is stopped only if its row shows that the machine was removed, never just because the row is missing.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import Any

from msgspec.structs import replace

from controller.domain.machines import enrolment, instance_addresses, lifecycle, tables
from controller.domain.machines.enrolment import Draft
from controller.domain.machines.lifecycle import Machine, NextAction, State
from controller.domain.machines.schedule import Pace, Schedule
from controller.domain.providers.interface import Instance, NotDone, Provider, ProviderError, Refused, Spec, TryAgain
from controller.domain.providers.lxd import provider as lxd
from controller.transactor import Transactor
from dbaccessor import errors
from dbaccessor.client.aio.transaction import Transaction

log = logging.getLogger(__name__)

NO_PROVIDER = (
    "no provider: set one with hactl controller-config local-provider=URL or the lxd-url option; if lxd-url is "
    "already set, juju status shows why it is not used"
)
ANOTHER_PROVIDER = "{0} may have an instance for this machine: run hactl controller-config local-provider={0}"
ANOTHER_LXD = "LXD may have an instance for this machine: set lxd-url={} lxd-project={}, and unset local-provider"
LOST = "the provider no longer lists instance {}: if it is gone for good, remove the machine and add another"
UNREACHABLE = "unreachable: the provider cannot tell the state of instance {}: check the host that it runs on"

_COUNTER_NAMES = ("started", "adopted", "failed-starts", "stopped", "failed-stops", "unknown-stopped", "lost")


class ComputeProvisioner:
    """The provisioner of one model. `check` raises an error if this controller is no longer responsible.

    `is_unused` is true if, according to the database, the model has never had a machine. The provisioner then only
    polls the provider, which may still have instances if a backup from before the first machine was restored.
    """

    def __init__(
        self,
        database: Transactor,
        check: Callable[[], None],
        find_provider: Callable[[], Awaitable[Provider | None]],  # Returns None if no provider is set.
        spec: Callable[[Machine], Spec],
        draft: Callable[[], Awaitable[Draft | None]],  # Returns the template for agent.conf, or None if TLS is off.
        wake: asyncio.Event,  # Set when machines or settings are about to change.
        is_unused: bool = False,
        pace: Pace | None = None,
        turns: asyncio.Semaphore | None = None,  # Limits how many provisioners open their databases at a time.
    ) -> None:
        self._database = database
        self._check = check
        self._find_provider = find_provider
        self._spec = spec
        self._pace = pace or Pace()
        self._draft = draft
        self._wake = wake
        self._turns = turns or asyncio.Semaphore()
        self._is_unused = is_unused
        self._schedule = Schedule(self._pace, wake)
        self._busy: dict[str, asyncio.Task[None]] = {}
        # For each machine awaiting a retry, the number of its last attempt and the time of the next one.
        self._due: dict[str, tuple[int, float]] = {}
        self._needs_sweep = False
        # Set to the provider when no work is pending and the last sweep found no missing or leftover instances.
        self._settled_provider: Provider | None = None
        self._seen_started: frozenset[str] = frozenset()
        self._fatal_error: Exception | None = None
        self._trouble = ""
        self._machines: dict[State, int] = dict.fromkeys(State, 0)
        self._waiting = 0
        # The uuids of the instances that the provider has listed or started. A start request for one of them creates
        # nothing new, so it is counted as "adopted" instead of "started".
        self._listed: set[str] = set()
        self._unreachable: set[str] = set()
        # The ids of the instances without a row, by uuid.
        self._unknown: dict[str, str] = {}
        self._counters = Counter(dict.fromkeys(_COUNTER_NAMES, 0))

    async def run(self) -> None:
        """Start and stop instances until cancelled. Raises Lost or Fenced if the model's lease is lost."""
        schedule = self._schedule
        if self._is_unused:
            await schedule.until_needed(self._find_provider)
        schedule.begin()
        try:
            while True:
                schedule.take_wake_up()
                seconds = 0.0
                try:
                    seconds = await self._poll()
                    self._trouble = ""
                except (errors.DbAccessorError, ProviderError) as error:
                    self._log_trouble(error)
                if self._fatal_error is not None:
                    raise self._fatal_error
                if self._trouble:
                    await asyncio.sleep(self._pace.trouble)
                elif self._settled_provider is not None:
                    await schedule.until_changed(self._settled_provider, self._listed, self._unreachable)
                else:
                    await schedule.rest(seconds)
        finally:
            await self._cancel_all()

    def report(self) -> dict[str, object]:
        return {
            "calls": len(self._busy),
            "waiting": self._waiting,
            "machines": {state.value: count for state, count in self._machines.items()},
            "counters": dict(self._counters),
            **({"spared": self._unknown} if self._unknown else {}),
            **({"trouble": self._trouble} if self._trouble else {}),
        }

    async def _poll(self) -> float:
        self._settled_provider = None
        # Hundreds of provisioners may wake at once, for example after a takeover. They take turns, so that agents'
        # logins do not wait behind them. This also spreads their requests to the provider, now and at later sweeps.
        async with self._turns:
            todo = await self._read_pending()
        provider = await self._find_provider()
        now = asyncio.get_running_loop().time()
        sweep_error = None
        is_in_sync = False
        if provider is None:
            self._unknown = {}
        elif now >= self._schedule.next_sweep or self._needs_sweep:
            self._needs_sweep = False
            self._schedule.plan_sweep()
            try:
                await self._sweep(provider)
                is_in_sync = self._listed - self._unknown.keys() == self._seen_started
            except ProviderError as error:
                sweep_error = error  # Raised below. First try the starts and stops, so that their rows show the error.
            todo = await self._read_pending()
        await self._record_missing_provider([m for m in todo if provider is None or not m.is_for(provider.name)])
        if provider is None:
            return min(self._pace.sweep, self._schedule.pause()) if todo else self._schedule.pause()
        if is_in_sync and not todo:
            self._settled_provider = provider
        todo = tuple(m for m in todo if m.is_for(provider.name))
        next_due = min(self._schedule.next_sweep, now + self._schedule.pause())
        to_start: list[Machine] = []
        for machine in todo:
            due = self._due_at(machine)
            if due > now:
                next_due = min(next_due, due)
            elif machine.next_action is NextAction.START and machine.uuid not in self._busy:
                to_start.append(machine)
            elif machine.next_action is NextAction.STOP:
                self._start_task(machine.uuid, lambda m=machine: self._stop(provider, m))  # type: ignore[misc]
        self._due = {m.uuid: self._due[m.uuid] for m in todo if m.uuid in self._due}
        # `_draft` fails until some controller has an address. Only starts need it, so the stops have already begun.
        draft = await self._draft() if to_start else None
        for machine in to_start:
            self._start_task(machine.uuid, lambda m=machine: self._start(provider, m, draft))  # type: ignore[misc]
        if sweep_error is not None:
            raise sweep_error
        return max(0.0, next_due - now)

    def _due_at(self, machine: Machine) -> float:
        """Return when to try the machine again. The delay counts from when this controller first sees the failure."""
        if machine.retry_seconds is None:
            return 0.0
        now = asyncio.get_running_loop().time()
        attempt, due = self._due.get(machine.uuid, (-1, 0.0))
        if attempt != machine.attempts:
            attempt = machine.attempts
            due = now + machine.retry_seconds
            self._due[machine.uuid] = attempt, due
        return due

    # Each machine has at most one request at a time. Requests for different machines run concurrently.

    def _start_task(self, uuid: str, step: Callable[[], Coroutine[Any, Any, None]]) -> bool:
        """Start a task for `step`. Return False if this uuid already has a task, or too many are running."""
        if uuid in self._busy or len(self._busy) >= self._pace.calls:
            return False
        self._busy[uuid] = asyncio.get_running_loop().create_task(self._execute(uuid, step))
        return True

    async def _execute(self, uuid: str, step: Callable[[], Coroutine[Any, Any, None]]) -> None:
        try:
            await step()
        except (errors.DbAccessorError, ProviderError) as error:
            # `run` retries the step as soon as this task ends. Pause, so that a persistent error can't cause a busy
            # loop.
            self._log_trouble(error)
            await asyncio.sleep(self._pace.trouble)
        except Exception as error:  # noqa: BLE001 - A lost lease or a bug. Keep the error for run() to raise.
            self._fatal_error = self._fatal_error or error
        finally:
            self._busy.pop(uuid, None)
            self._wake.set()

    async def _start(self, provider: Provider, machine: Machine, draft: Draft | None) -> None:
        starting = lifecycle.about_to_start(machine, provider.name)

        async def record_intent(tx: Transaction) -> str | None:
            """Record the start attempt. Return the agent's first secret, or None if the row has changed."""
            if not await tables.replace(tx, machine, starting):
                return None
            return "" if draft is None else await enrolment.secret_of(tx, starting)

        secret = await self._database.run(record_intent)
        if secret is None:
            return
        spec = self._spec(starting)
        if draft is not None:
            spec = replace(spec, files=(*spec.files, draft.file(machine, secret)))
        self._check()
        try:
            instance = await provider.start(machine.uuid, spec)
        except ProviderError as error:
            after = lifecycle.failed(starting, str(error), again=isinstance(error, TryAgain))
            if isinstance(error, (NotDone, Refused)):
                # The provider did not create an instance, so another provider may start the machine, for example after
                # an operator corrects the provider's address.
                after = replace(after, provider=machine.provider)
            self._counters["failed-starts"] += 1
            log.warning("machine %d failed to start: %s", machine.number, error)
        else:
            after = lifecycle.started(starting, instance.id, instance.address)
            adopted = machine.uuid in self._listed
            self._listed.add(machine.uuid)
            self._counters["adopted" if adopted else "started"] += 1
            outcome = "was already started" if adopted else "has started"
            log.info("machine %d %s: instance %s at %s", machine.number, outcome, instance.id, instance.address)
        await self._write(starting, after)

    async def _stop(self, provider: Provider, machine: Machine) -> None:
        self._check()
        try:
            await provider.stop(machine.uuid)
        except ProviderError as error:
            await self._write(machine, lifecycle.failed(machine, str(error), again=True))
            self._counters["failed-stops"] += 1
            log.warning("cannot stop machine %d yet: %s", machine.number, error)
            return
        if await self._write(machine, lifecycle.stopped(machine)):
            self._counters["stopped"] += 1
            log.info("machine %d is stopped", machine.number)

    async def _stop_late(self, provider: Provider, machine: Machine) -> None:
        """Stop an instance that a paused controller created after its machine was removed."""
        self._check()
        log.warning("machine %d was removed but still has an instance: deleting it", machine.number)
        await provider.stop(machine.uuid)
        self._counters["unknown-stopped"] += 1

    async def _write(self, before: Machine, after: Machine) -> bool:
        async def write(tx: Transaction) -> bool:
            is_written = await tables.replace(tx, before, after)
            # A started machine has its files, so the plaintext of its agent's first secret is no longer needed.
            if is_written and after.state is State.STARTED:
                await enrolment.forget_secret(tx, after)
            elif is_written and after.state is State.STOPPED:
                await enrolment.revoke_login(tx, after)
            return is_written

        return await self._database.run(write)

    async def _sweep(self, provider: Provider) -> None:
        async def read(tx: Transaction) -> tuple[dict[str, Machine], dict[str, Machine]]:
            provided = await tables.provided(tx)
            return provided, await tables.stopped_among(tx, listed.keys() - provided.keys())

        # List the instances before reading the rows. A row is always written before its instance is created, so an
        # instance in this list without a row belongs to no machine.
        listed = {instance.uuid: instance for instance in await provider.list()}
        self._listed = set(listed)
        self._unreachable = {uuid for uuid, instance in listed.items() if instance.is_unreachable}
        rows, removed = await self._database.run(read, read_only=True)
        self._schedule.has_instances = bool(rows or listed)
        self._note_unknown([listed[uuid] for uuid in listed.keys() - rows.keys() - removed.keys()])
        for uuid in removed.keys() - self._unreachable:
            if not self._start_task(uuid, lambda m=removed[uuid]: self._stop_late(provider, m)):  # type: ignore[misc]
                self._needs_sweep = True  # This stop can't start yet. Sweep again when a running request finishes.
        await self._sync_rows(provider, rows, listed)
        # A row is the only record of a removal, so it must stay until the instance is gone.
        if self._machines[State.STOPPED] > 2 * self._pace.keep and not removed:
            await self._database.run(lambda tx: tables.forget_stopped(tx, self._pace.keep))

    def _note_unknown(self, instances: Iterable[Instance]) -> None:
        unknown = {instance.uuid: instance.id for instance in instances}
        for uuid in unknown.keys() - self._unknown.keys():
            log.warning("instance %s (%s) does not belong to any machine: keeping it", unknown[uuid], uuid)
        self._unknown = unknown

    async def _sync_rows(self, provider: Provider, rows: Mapping[str, Machine], listed: Mapping[str, Instance]) -> None:
        """Update the rows of started and lost machines with the provider's current view of their instances."""
        running = [m for m in rows.values() if m.state in (State.STARTED, State.LOST) and m.is_for(provider.name)]
        present = [listed[machine.uuid] for machine in running if machine.uuid in listed]
        addresses = await instance_addresses.current(provider, present, self._pace.calls)
        for machine in running:
            if machine.uuid in listed:
                await self._record_report(machine, listed[machine.uuid], addresses.get(machine.uuid, machine.address))
            # The provider may have created an instance after it made the list. So an instance counts as missing only if
            # its machine was already started at the previous sweep.
            elif machine.state is State.STARTED and machine.uuid in self._seen_started:
                after = lifecycle.lost(machine, LOST.format(machine.instance))
                if await self._write(machine, after):
                    self._counters["lost"] += 1
                    log.warning("machine %d is lost: %s", machine.number, after.reason)
        self._seen_started = frozenset(uuid for uuid, machine in rows.items() if machine.state is State.STARTED)

    async def _record_report(self, machine: Machine, instance: Instance, address: str) -> None:
        reason = UNREACHABLE.format(machine.instance) if instance.is_unreachable else ""
        after = lifecycle.reported(machine, address, reason)
        if after != machine and await self._write(machine, after):
            level = logging.WARNING if reason else logging.INFO
            log.log(level, "machine %d: %s", machine.number, reason or f"{machine.instance} is running at {address}")
            self._wake.set()  # Check again soon, because a booting instance gets its addresses one at a time.

    async def _read_pending(self) -> tuple[Machine, ...]:
        async def read(tx: Transaction) -> tuple[tuple[Machine, ...], dict[State, int]]:
            return await tables.to_do(tx), await tables.counted(tx)

        todo, self._machines = await self._database.run(read, read_only=True)
        self._waiting = len(todo)
        return todo

    async def _record_missing_provider(self, waiting: Iterable[Machine]) -> None:
        """Record in each machine's row that its provider is not set. Skip machines with a request in progress."""
        after = {m: lifecycle.waits(m, _describe_missing_provider(m)) for m in waiting if m.uuid not in self._busy}

        async def record_reason(tx: Transaction) -> None:
            for machine in outdated:
                await tables.replace(tx, machine, after[machine])

        if outdated := [machine for machine in after if after[machine] != machine]:
            await self._database.run(record_reason)

    def _log_trouble(self, error: Exception) -> None:
        reason = f"{type(error).__name__}: {error}"
        if reason != self._trouble:
            self._trouble = reason
            log.warning("%s", reason)

    async def _cancel_all(self) -> None:
        """Cancel all requests to the provider when the provisioner stops. The provider may still carry them out."""
        tasks = list(self._busy.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _describe_missing_provider(machine: Machine) -> str:
    """Return a message that names the provider the machine is waiting for, and explains how to set it."""
    if machine.provider.startswith(lxd.NAME_PREFIX):
        url, _, project = machine.provider.removeprefix(lxd.NAME_PREFIX).rpartition("/")
        return ANOTHER_LXD.format(url, project)
    return ANOTHER_PROVIDER.format(machine.provider) if machine.provider else NO_PROVIDER
