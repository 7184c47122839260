"""A simulated cloud. It creates instances by UUID, each on its own host, and logs everything that it does.

It makes three guarantees: a UUID has at most one instance at a time; start and stop are idempotent; and a UUID that has
been stopped never starts again, even if it was stopped before it had started.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from localjuju.provider.cloud_log import CloudLog

# On two cores, this many concurrent launches take about as long as sequential ones, and the units keep running.
_MAX_CONCURRENT_LAUNCHES = 4
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class CloudError(Exception):
    """The request failed. The message explains why."""


class Gone(CloudError):
    """This UUID was stopped and can never be started again."""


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
        """Wait until the host goes down, for any reason."""
        ...

    async def destroy(self, instance: str) -> None:
        """Remove the host completely. It may already be gone."""
        ...


@dataclass
class Instance:
    """One cloud instance. `life` is the task that manages it from creation until it has been removed."""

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
        """Return whether the instance has all of these tags."""
        return tags.items() <= dict(self.spec.get("tags", {})).items()

    def shown(self) -> dict[str, Any]:
        """Return the instance as the HTTP API reports it."""
        return {
            "uuid": self.uuid,
            "instance": self.id,
            "state": self.state,
            "address": self.address,
            "hostname": self.spec["hostname"],
            "tags": self.spec.get("tags", {}),
        }


class Cloud:
    """Manages all instances. The `asker` parameter only identifies the caller in the log."""

    def __init__(self, launcher: Launcher, log: CloudLog) -> None:
        self._launcher = launcher
        self._log = log
        self._instances: dict[str, Instance] = {}
        self._stopped: set[str] = set()
        self._count = 0
        self._launch_slots = asyncio.Semaphore(_MAX_CONCURRENT_LAUNCHES)

    async def start(self, uuid: str, spec: Mapping[str, Any], asker: str) -> dict[str, Any]:
        """Create the UUID's instance if necessary, and return it once it is running. Raises CloudError.

        The launch continues if the caller is cancelled. Only `stop` aborts it.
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
            instance.life = asyncio.create_task(self._run_instance(instance))
        await instance.up.wait()
        if instance.trouble is not None:
            raise instance.trouble
        if instance.state != "running":
            raise Gone(f"{uuid} is shutting down")
        return instance.shown()

    async def stop(self, uuid: str, asker: str, tags: Mapping[str, str]) -> None:
        """Remove the UUID's instance, if any, and wait until it is gone. An instance without all `tags` is kept."""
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

    async def _run_instance(self, instance: Instance) -> None:
        """Manage an instance's whole lifecycle. Never raises: errors are reported by `start` and in the log."""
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
        await self._clean_up(instance, wanted=instance.stop_wanted.is_set())

    async def _launch(self, instance: Instance) -> None:
        async with self._launch_slots:
            try:
                instance.address = await self._launcher.launch(instance.id, instance.spec)
            except CloudError as error:
                instance.trouble = error
                raise
            except Exception as error:
                instance.trouble = LaunchFailed(repr(error))
                raise instance.trouble from error

    async def _clean_up(self, instance: Instance, *, wanted: bool) -> None:
        instance.state = "stopping"
        if instance.trouble is None:
            await self._launcher.destroy(instance.id)
        if wanted:
            instance.trouble = Gone(f"{instance.uuid} was stopped while it was starting")
        elif instance.trouble is None:
            # The host went down unexpectedly. As in other clouds, it does not come back.
            self._stopped.add(instance.uuid)
            instance.trouble = Gone(f"{instance.uuid} went down")
        event = "stopped" if wanted else "failed" if not instance.up.is_set() else "lost"
        self._log.add(event, instance.uuid, instance=instance.id, reason=str(instance.trouble))
        del self._instances[instance.uuid]
        instance.up.set()
