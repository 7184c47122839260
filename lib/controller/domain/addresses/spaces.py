"""Lists, sets and removes spaces for hactl, on any controller. Every call is safe to retry."""

from __future__ import annotations

from controller.domain.addresses import space_updater, tables
from controller.domain.addresses.space_messages import Answer, Space
from controller.domain.addresses.tables import MANAGEMENT_SPACE, BadSpace, Published
from controller.transactor import Transactor, run_idempotent
from dbaccessor import errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.conf import DEFAULT_SPACE


class SpaceService:
    def __init__(self, database: Transactor) -> None:
        self._database = database

    async def all(self) -> Answer:
        return await self._database.run(_read_spaces, read_only=True)

    async def set(self, name: str, subnets: tuple[str, ...]) -> Answer:
        """Create or update a space with these subnets, moving them out of any other space. Raises Refused."""

        async def change(tx: Transaction) -> Answer:
            try:
                await space_updater.refuse_space(tx, name, subnets)
                await tables.set_space(tx, name, subnets)
            except BadSpace as error:
                raise errors.Refused(str(error)) from error
            return await _read_spaces(tx)

        return await run_idempotent(self._database, change)

    async def remove(self, name: str) -> Answer:
        """Remove a space, if it exists. Raises Refused if it is the default, the management or the charm's space."""

        async def change(tx: Transaction) -> Answer:
            if name == DEFAULT_SPACE:
                raise errors.Refused(
                    f"space {name} cannot be removed: it contains all subnets that are not in another space"
                )
            await space_updater.refuse_space(tx, name)
            if await tables.setting(tx, MANAGEMENT_SPACE) == name:
                raise errors.Refused(f"agents use space {name}: run `hactl controller-config juju-mgmt-space=` first")
            await tables.remove_space(tx, name)
            return await _read_spaces(tx)

        return await run_idempotent(self._database, change)


async def _read_spaces(tx: Transaction) -> Answer:
    spaces = await tables.spaces(tx)
    names = sorted({DEFAULT_SPACE, *spaces.names})
    agents = await tables.published(tx, tables.AGENTS)
    clients = await tables.published(tx, tables.CLIENTS)
    return Answer(
        spaces=tuple(Space(name, tuple(sorted(map(str, spaces.subnets(name))))) for name in names),
        management_space=await tables.setting(tx, MANAGEMENT_SPACE),
        charm_space=(await space_updater.charm_space(tx)).space,
        agents=_format_servers(agents),
        clients=_format_servers(clients),
        notes=() if agents is None else agents.notes,
    )


def _format_servers(published: Published | None) -> dict[str, tuple[str, ...]]:
    return {} if published is None else {i: tuple(map(str, s)) for i, s in published.servers.items()}
