"""A cloud beside the model. It creates instances by uuid, each on a host of its own, and logs everything that it does.

Callers can rely on three promises. A uuid has one instance at a time. Starting and stopping may be repeated. A uuid
that was stopped never starts again, even if it had not been started yet.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from localjuju.provider.cloud_log import CloudLog

# On two cores, this many hosts start at once about as fast as one after another, and the units keep running.
_LAUNCHES = 4
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class CloudError(Exception):
    """The request was not carried out. The text says why."""


class Gone(CloudError):
    """This uuid was stopped. It never starts again."""


class Full(CloudError):
    """There is no room until another instance is stopped."""


class BadSpec(CloudError):
    """The request is not valid."""


class LaunchFailed(CloudError):
    """The host did not start. Another attempt may succeed."""


class Launcher(Protocol):
    """Creates hosts. If `launch` raises or is cancelled, it leaves nothing behind."""

    async def launch(self, instance: str, spec: Mapping[str, Any]) -> str:
        """Return the new host's address. Raises Full, BadSpec or LaunchFailed."""
        ...

    async def wait_down(self, instance: str) -> None:
        """Return when the host is down, for any reason."""
        ...

    async def destroy(self, instance: str) -> None:
        """Return when nothing of the host is left. It may be gone already."""
        ...


@dataclass
class Instance:
    """One host. `life` is the task that runs from the decision to create it until nothing of it is left."""

    uuid: str
    id: str
    spec: Mapping[str, Any]
    life: asyncio.Task[None] | None = None
    state: str = "starting"
    address: str = ""
    trouble: CloudError | None = None
    up: asyncio.Event = field(default_factory=asyncio.Event)
    stop_wanted: asyncio.Event = field(default_factory=asyncio.Event)

    def has(self, tags: Mapping[str, str]) -> bool:
        return tags.items() <= dict(self.spec.get("tags", {})).items()

    def shown(self) -> dict[str, Any]:
        return {
            "uuid": self.uuid,
            "instance": self.id,
            "state": self.state,
            "address": self.address,
            "hostname": self.spec["hostname"],
            "tags": self.spec.get("tags", {}),
        }


class Cloud:
    """All instances. `asker` names the caller in the log, and has no other use."""

    def __init__(self, launcher: Launcher, log: CloudLog) -> None:
        self._launcher = launcher
        self._log = log
        self._instances: dict[str, Instance] = {}
        self._stopped: set[str] = set()
        self._count = 0
        self._turns = asyncio.Semaphore(_LAUNCHES)

    async def start(self, uuid: str, spec: Mapping[str, Any], asker: str) -> dict[str, Any]:
        """Return the uuid's instance when it runs. Create it if there is none. Raises CloudError.

        If the caller stops waiting, the start continues. Only `stop` ends it.
        """
        self._log.add("asked-start", uuid, by=asker)
        if not _UUID.fullmatch(uuid):
            raise BadSpec(f"{uuid!r} is not a valid UUID")
        if not re.fullmatch(r"[a-z0-9][a-z0-9-]{0,62}", str(spec.get("hostname", ""))):
            raise BadSpec(
                f"{spec.get('hostname')!r} is not a valid hostname: use lowercase letters, digits and hyphens"
            )
        if uuid in self._stopped:
            raise Gone(f"{uuid} was stopped and cannot be started again")
        instance = self._instances.get(uuid)
        if instance is None:
            self._count += 1
            instance = self._instances[uuid] = Instance(uuid, f"i-{self._count}", spec)
            self._log.add("start", uuid, instance=instance.id, by=asker, tags=spec.get("tags", {}))
            instance.life = asyncio.create_task(self._live(instance))
        await instance.up.wait()
        if instance.trouble is not None:
            raise instance.trouble
        if instance.state != "running":
            raise Gone(f"{uuid} is shutting down")
        return instance.shown()

    async def stop(self, uuid: str, asker: str, tags: Mapping[str, str]) -> None:
        """Return when nothing of the uuid's instance is left, if there was one. Spare one that lacks any of `tags`."""
        self._log.add("asked-stop", uuid, by=asker)
        instance = self._instances.get(uuid)
        if instance is not None and not instance.has(tags):
            return
        self._stopped.add(uuid)
        if instance is None or instance.life is None:
            return
        if not instance.stop_wanted.is_set():
            self._log.add("stop", uuid, instance=instance.id, by=asker)
            instance.stop_wanted.set()
        await asyncio.shield(instance.life)

    def list(self, tags: Mapping[str, str]) -> list[dict[str, Any]]:
        """Return the instances that have all of these tags, including those that are starting."""
        return [instance.shown() for instance in self._instances.values() if instance.has(tags)]

    async def _live(self, instance: Instance) -> None:
        """Run an instance from its start to its end. Never raises: `start` and the log report the errors."""
        launching = asyncio.create_task(self._launch(instance))
        stopping = asyncio.create_task(instance.stop_wanted.wait())
        watching: asyncio.Task[None] | None = None
        try:
            await asyncio.wait({launching, stopping}, return_when=asyncio.FIRST_COMPLETED)
            if launching.done() and launching.exception() is None and not stopping.done():
                instance.state = "running"
                self._log.add("running", instance.uuid, instance=instance.id, address=instance.address)
                instance.up.set()
                watching = asyncio.create_task(self._launcher.wait_down(instance.id))
                await asyncio.wait({watching, stopping}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in (launching, stopping, watching):
                if task is not None:
                    task.cancel()
                    with contextlib.suppress(asyncio.CancelledError, CloudError):
                        await task
        await self._bury(instance, wanted=instance.stop_wanted.is_set())

    async def _launch(self, instance: Instance) -> None:
        async with self._turns:
            try:
                instance.address = await self._launcher.launch(instance.id, instance.spec)
            except CloudError as error:
                instance.trouble = error
                raise
            except Exception as error:
                instance.trouble = LaunchFailed(repr(error))
                raise instance.trouble from error

    async def _bury(self, instance: Instance, *, wanted: bool) -> None:
        instance.state = "stopping"
        if instance.trouble is None:
            await self._launcher.destroy(instance.id)
        if wanted:
            instance.trouble = Gone(f"{instance.uuid} was stopped while it was starting")
        elif instance.trouble is None:
            # The host went down by itself. As in other clouds, it does not come back.
            self._stopped.add(instance.uuid)
            instance.trouble = Gone(f"{instance.uuid} went down")
        event = "stopped" if wanted else "failed" if not instance.up.is_set() else "lost"
        self._log.add(event, instance.uuid, instance=instance.id, reason=str(instance.trouble))
        del self._instances[instance.uuid]
        instance.up.set()
