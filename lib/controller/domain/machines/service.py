"""Lists, adds, removes, retries and enrols machines, on any controller. Every call is safe to retry."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from controller.api import passwords
from controller.domain.machines import enrolment, lifecycle, tables
from controller.domain.machines.enrolment import Enrolment
from controller.domain.machines.lifecycle import ListedMachine, Machine, State
from controller.domain.models import store
from controller.domain.models.model import Model, check_uuid
from controller.domain.models.service import Models
from controller.domain.presence import tables as presence
from dbaccessor import errors
from dbaccessor.client import retry
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.namespaces import CONTROLLER

# The maximum number of machines that one request may add, so that a typo cannot create a thousand.
MAX_MACHINES_AT_ONCE = 100
_DEADLINE_SECONDS = 10.0


class Machines:
    def __init__(self, models: Models, enrolment: Enrolment) -> None:
        self._models = models
        self._enrolment = enrolment

    async def all(self, model: str) -> tuple[Machine, ...]:
        """Return the model's machines, even stopped ones, in order. `model` is a name or a uuid. Raises Refused."""
        return await self._run(model, tables.listed)

    async def with_agents(self, model: str) -> tuple[ListedMachine, ...]:
        """Return the same machines as `all`, each with the presence of its agent. Raises Refused."""
        model_row = await self._find(model, asyncio.get_running_loop().time() + _DEADLINE_SECONDS)

        async def read(tx: Transaction) -> tuple[tuple[Machine, ...], frozenset[str]]:
            return await tables.listed(tx), await tables.expected_agents(tx)

        machines, expected = await self._run(model_row.uuid, read)
        database = self._models.databases.database(CONTROLLER)
        sightings = await database.run(lambda tx: presence.sightings(tx, model_row.uuid), read_only=True)

        def with_presence(machine: Machine) -> ListedMachine:
            fields = msgspec.structs.asdict(machine)
            agent = presence.Agent(model_row.uuid, enrolment.tag_of(machine))
            if agent.tag not in expected:
                return ListedMachine(**fields)
            controller_id = sightings.controllers.get(agent, "")
            return ListedMachine(**fields, agent=sightings.presence(agent), agent_controller=controller_id)

        return tuple(map(with_presence, machines))

    async def add(self, model: str, uuids: Sequence[str], *, manual: bool = False) -> tuple[Machine, ...]:
        """Return the machines with these uuids, and add those that do not exist. Raises Refused."""
        if len(set(uuids)) < len(uuids):
            raise errors.Refused("duplicate UUID: each new machine needs its own")
        if not 0 < len(uuids) <= MAX_MACHINES_AT_ONCE:
            raise errors.Refused(
                f"the number of machines to add must be between 1 and {MAX_MACHINES_AT_ONCE}, not {len(uuids)}"
            )
        for uuid in uuids:
            check_uuid(uuid)

        async def add(tx: Transaction) -> tuple[Machine, ...]:
            await store.require_alive(tx)
            return await tables.add(tx, uuids, manual=manual)

        return await self._run(model, add, provisions=True)

    async def remove(self, model: str, numbers: Sequence[int]) -> tuple[Machine, ...]:
        """Remove the machines with these numbers, and return them. If this raises Refused, no machine has changed."""

        async def remove(tx: Transaction) -> tuple[Machine, ...]:
            removed = await tables.remove(tx, numbers)
            for machine in removed:
                await enrolment.revoke_login(tx, machine)
            return removed

        return await self._run(model, remove, provisions=True, revokes=True)

    async def retry(self, model: str, numbers: Sequence[int]) -> tuple[Machine, ...]:
        """Retry the start of these machines now, and return them. If this raises Refused, no machine has changed."""

        async def retry(tx: Transaction) -> tuple[Machine, ...]:
            await store.require_alive(tx)
            return await tables.retry(tx, numbers)

        return await self._run(model, retry, provisions=True)

    async def enrol(self, model: str, number: int) -> str:
        """Return a new agent.conf for a machine. All earlier secrets of its agent become invalid. Raises Refused."""
        model_row = await self._find(model, asyncio.get_running_loop().time() + _DEADLINE_SECONDS)
        draft = await self._enrolment.draft(model_row.uuid)
        if draft is None:
            raise errors.Refused("agents cannot log in: the API is disabled because TLS is off")
        secret = passwords.new_secret()

        async def enrol(tx: Transaction) -> Machine:
            return await enrolment.replace_secret(tx, number, passwords.hash_secret(secret))

        return draft.text(await self._run(model_row.uuid, enrol, revokes=True), secret)

    async def _run[T](
        self,
        model: str,
        fn: Callable[[Transaction], Awaitable[T]],
        *,
        provisions: bool = False,
        revokes: bool = False,
    ) -> T:
        """Run `fn` on the model's database. It may write only if it `provisions` machines or `revokes` logins."""
        deadline = asyncio.get_running_loop().time() + _DEADLINE_SECONDS
        read_only = not (provisions or revokes)

        async def attempt() -> T:
            model_row = await self._find(model, deadline, announce=provisions)
            database = self._models.database(model_row)
            try:
                result = await database.run(fn, read_only=read_only, deadline_seconds=retry.left(deadline))
            except errors.NoDatabase:  # The model is new, and its workers have not created the database yet.
                await self._models.make_database(model_row, deadline_seconds=retry.left(deadline))
                result = await database.run(fn, read_only=read_only, deadline_seconds=retry.left(deadline))
            if revokes:
                await self._models.announce_revoked_login(model_row)
            return result

        return await retry.run_idempotent(attempt, deadline)

    async def _find(self, model: str, deadline: float, *, announce: bool = False) -> Model:
        """Return the model. With `announce`, also tell its provisioner that machines are about to change.

        The announcement goes in the `controller` database and the machines are in the model's own, so one transaction
        cannot write both. The announcement comes first: if this process wrote the machines first and was then killed,
        the provisioner would not notice them for a long time.
        """

        async def find(tx: Transaction) -> Model | None:
            model_row = await store.find(tx, model)
            if model_row is not None and announce:
                await store.announce_machine_changes(tx, model_row.uuid)
            return model_row

        database = self._models.databases.database(CONTROLLER)
        model_row = await database.run(find, read_only=not announce, deadline_seconds=retry.left(deadline))
        if model_row is None:
            raise errors.Refused(f"there is no model {model}")
        return model_row


async def remove_all(tx: Transaction) -> int:
    """Remove all machines of a model. Return how many are not stopped yet. Idempotent."""
    for machine in await tables.listed(tx):
        after = lifecycle.removed(machine)
        if after != machine:
            await tables.replace(tx, machine, after)
            await enrolment.revoke_login(tx, machine)
    return sum(machine.state is not State.STOPPED for machine in await tables.listed(tx))
