"""The worker that supplies provisioners with their provider, and reports whether this controller can use LXD.

`local-provider` takes precedence over LXD.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from pathlib import Path
from typing import Final

from controller.domain import paused_copy
from controller.domain.addresses.controller_config import LOCAL_PROVIDER, LOCAL_PROVIDER_CA, ControllerConfig
from controller.domain.machines import agent_files, unknown_instances
from controller.domain.models import store
from controller.domain.providers.interface import Instance, NotDone, Provider, ProviderError
from controller.domain.providers.local import LocalProvider
from controller.domain.providers.lxd.project import Project
from controller.domain.providers.lxd.provider import LxdProvider
from controller.domain.providers.lxd.rest import Rest
from controller.node import Databases
from controller.transactor import until_done
from controller.unit import lxd_settings
from controller.unit.lxd_settings import LxdSettings
from dbaccessor import errors
from dbaccessor.client.aio.namespaces import CONTROLLER
from dbaccessor.support import ticks

log = logging.getLogger(__name__)

NAME: Final = "provider-tracker"
OVERRIDDEN: Final = "LXD is not used while local-provider is set: run hactl controller-config local-provider="

_FILE_POLL_SECONDS = 1.0
_CHECK_SECONDS = 15.0


class ProviderTracker:
    """Watches lxd.json and checks LXD. It runs on every controller, because any of them may become responsible."""

    def __init__(self, state_dir: Path, databases: Databases, config: ControllerConfig) -> None:
        self.note: str | None = None
        self._state_dir = state_dir
        self._databases = databases
        self._config = config
        self._settings: LxdSettings | None = None
        self._project: Project | None = None
        self._file_problem: str | None = None
        self._lxd_problem: str | None = None
        self._loaded = asyncio.Event()
        self._changed = asyncio.Event()
        self._packing = asyncio.Lock()
        self._is_packed = False

    @property
    def problem(self) -> str | None:
        """Why this controller cannot use the configured LXD, or None."""
        return self._file_problem or self._lxd_problem

    def report(self) -> dict[str, str]:
        return {"lxd": self._project.url if self._project else "", "problem": self.problem or ""}

    async def find(self, model: str, asker: str) -> Provider | None:
        """Return the provider of the model with this uuid, or None if none is set. Raises NotDone while paused."""
        cluster = self._databases.identity.cluster_uuid
        config = await self._config.all()
        if config[paused_copy.KEY]:
            raise NotDone(paused_copy.REASON)
        if url := config[LOCAL_PROVIDER]:
            await self._pack_agent()
            return LocalProvider(url, {"controller": cluster, "model": model}, asker, config[LOCAL_PROVIDER_CA])
        await self._loaded.wait()
        if self._project is None or self._settings is None:
            return None
        return LxdProvider(self._project, self._settings.image, cluster, model, agent_files.SELF_TEST)

    async def unknown_instances(self, model: str) -> list[Instance]:
        """Return the instances that belong to no machine. `model` is a name or a uuid. Raises NotReady and Refused."""
        return await unknown_instances.find(self._databases, lambda uuid: self.find(uuid, "hactl"), model)

    async def run(self) -> None:
        await self._load()
        self._loaded.set()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_checking())
            while True:
                await ticks.next_tick(_FILE_POLL_SECONDS)
                if await self._load():
                    self._changed.set()
                    await until_done(lambda: self._databases.database(CONTROLLER).run(store.announce_machine_changes))

    async def _pack_agent(self) -> None:
        """Pack the agent's code in a thread. On the event loop, this could take long enough to lose the leases."""
        async with self._packing:
            if not self._is_packed:
                await asyncio.to_thread(agent_files.code)
                self._is_packed = True

    async def _load(self) -> bool:
        """Read the file, and return whether the settings have changed. A bad file leaves the previous ones in use."""
        previous = self._settings
        try:
            settings = lxd_settings.read(self._state_dir)
            if settings is None:
                self._project = None
            elif settings != previous:
                settings.check()
                # Packing takes about a second, and the event loop must keep renewing leases in the meantime.
                await asyncio.to_thread(agent_files.prepare)
                self._project = Project(Rest(settings))
            self._settings = settings
            self._file_problem = None
        except (lxd_settings.Invalid, OSError) as error:
            self._file_problem = _log_if_new(error, self._file_problem)
        return self._settings != previous

    async def _keep_checking(self) -> None:
        while True:
            self._changed.clear()
            try:
                await self._check()
                self._lxd_problem = None
            except ProviderError as error:
                self._lxd_problem = _log_if_new(error, self._lxd_problem)
            except errors.DbAccessorError as error:
                log.debug("cannot check LXD: %s", error)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_CHECK_SECONDS if self._project else None):
                    await self._changed.wait()

    async def _check(self) -> None:
        project = self._project
        settings = self._settings
        if project is None or settings is None:
            self.note = None
        elif (await self._config.all())[LOCAL_PROVIDER]:
            self.note = OVERRIDDEN
        else:
            self.note = None
            await project.containers()  # A credential may be able to list images without having access to the project.
            await project.fingerprint(settings.image)


def _log_if_new(error: Exception, previous: str | None) -> str:
    if str(error) != previous:
        log.warning("%s", error)
    return str(error)
