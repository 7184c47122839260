"""Reads and writes the cluster-wide settings in the controller_config table, for hactl and API clients.

To add a setting, add a line to KEYS.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from controller import changes as change_counters
from controller.domain import paused_copy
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


# Maps each setting to its validator, which raises ValueError for an invalid value.
KEYS: Final[Mapping[str, Callable[[str], object]]] = {
    LOCAL_PROVIDER: local.parse_url,  # The address of the service that starts machines.
    LOCAL_PROVIDER_CA: local.parse_ca,  # The CAs that signed the provider's certificate, in PEM format.
    MANAGEMENT_SPACE: _check_space,  # The space whose addresses agents dial.
    paused_copy.KEY: paused_copy.refuse_value,
}


def _check_setting(key: str, value: str) -> None:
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
        # Concurrent callers share one query, because the provisioners of hundreds of models may all ask together.
        self._rows = SharedQuery(
            lambda: database.run(lambda tx: tx.query('SELECT "key", value FROM controller_config'), read_only=True)
        )

    async def all(self) -> dict[str, str]:
        """Return every known key with its value, "" if it is not set."""
        result = await self._rows.answer()
        stored = {str(key): str(value) for key, value in result.rows}
        # The table also has internal rows, such as the cluster's uuid. They are not settings, so leave them out.
        return {key: stored.get(key, "") for key in KEYS}

    async def config(self) -> Mapping[str, str]:
        return {key: value for key, value in (await self.all()).items() if value}

    async def set(self, changes: Mapping[str, str]) -> None:
        """Set each key, or unset it with "". Safe to retry. If it raises Refused, nothing has changed."""
        for key, value in changes.items():
            _check_setting(key, value)

        async def change(tx: Transaction) -> None:
            if MANAGEMENT_SPACE in changes:
                await space_updater.refuse_setting(tx)
            for key, value in sorted(changes.items()):
                await tables.put_setting(tx, key, value)
            if changes.keys() & {LOCAL_PROVIDER, LOCAL_PROVIDER_CA, paused_copy.KEY}:
                await store.announce_machine_changes(tx)
            if paused_copy.KEY in changes:
                await change_counters.bump(tx, change_counters.JOBS)

        await run_idempotent(self._database, change)
