"""The settings of a cluster's controllers, in the table controller_config. hactl and API clients read and write them.

To add a setting, add a line to KEYS.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from controller.domain.addresses import space_updater, tables
from controller.domain.addresses.tables import MANAGEMENT_SPACE
from controller.domain.models import store
from controller.domain.providers import local
from controller.transactor import Transactor, run_idempotent
from dbaccessor import conf, errors
from dbaccessor.client.aio.database import Transaction
from dbaccessor.client.aio.shared_query import SharedQuery

LOCAL_PROVIDER: Final = "local-provider"
LOCAL_PROVIDER_CA: Final = "local-provider-ca"


def _check_space(value: str) -> None:
    if problem := conf.space_problem(value):
        raise ValueError(problem)


# For each setting, the function that checks a value, and raises ValueError if the value is invalid.
KEYS: Final[Mapping[str, Callable[[str], object]]] = {
    LOCAL_PROVIDER: local.parse_url,  # The address of the service that starts machines.
    LOCAL_PROVIDER_CA: local.parse_ca,  # The authorities that signed the provider's certificate, as PEM.
    MANAGEMENT_SPACE: _check_space,  # The space whose addresses agents dial.
}


def _check(key: str, value: str) -> None:
    """Raise Refused if there is no such key, or if the value is not valid. The value "" unsets the key."""
    if key not in KEYS:
        raise errors.Refused(f"there is no setting {key}; valid settings: {', '.join(KEYS)}")
    try:
        if value:
            KEYS[key](value)
    except ValueError as error:
        raise errors.Refused(f"{key}: {error}") from None


class ControllerConfig:
    """Reads and writes the settings on any controller, for hactl, workers and API clients."""

    def __init__(self, database: Transactor) -> None:
        self._database = database
        # Concurrent callers share one query, because the provisioners of hundreds of models may ask at once.
        self._rows = SharedQuery(
            lambda: database.run(lambda tx: tx.query('SELECT "key", value FROM controller_config'), read_only=True)
        )

    async def all(self) -> dict[str, str]:
        """Return every known key with its value, "" if it is not set."""
        found = await self._rows.answer()
        kept = {str(key): str(value) for key, value in found.rows}
        # The table also has internal rows, such as the cluster's uuid. They are not settings, so leave them out.
        return {key: kept.get(key, "") for key in KEYS}

    async def config(self) -> Mapping[str, str]:
        return {key: value for key, value in (await self.all()).items() if value}

    async def set(self, changes: Mapping[str, str]) -> None:
        """Set each key, or unset it with "". Safe to retry. If it raises Refused, nothing has changed."""
        for key, value in changes.items():
            _check(key, value)

        async def change(tx: Transaction) -> None:
            if MANAGEMENT_SPACE in changes:
                await space_updater.refuse_setting(tx)
            for key, value in sorted(changes.items()):
                await tables.put_setting(tx, key, value)
            if changes.keys() & {LOCAL_PROVIDER, LOCAL_PROVIDER_CA}:
                await store.announce_machine_changes(tx)

        await run_idempotent(self._database, change)
