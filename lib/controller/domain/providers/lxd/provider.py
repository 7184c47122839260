"""Starts, stops and lists the containers of one model.

A start takes several requests: create, boot and install. Each step first checks what already exists, so a retried start
completes a partly created container. LXD rejects a second container with the same name.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import re
import secrets
import sysconfig
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from controller.domain.providers.interface import Instance, NotDone, Refused, Spec, TryAgain
from controller.domain.providers.lxd import guest, tags
from controller.domain.providers.lxd.project import Container, Project
from controller.domain.providers.lxd.tags import Tags

PYTHON: Final = "/usr/bin/python3"
NAME_PREFIX: Final = "lxd+"
STEP_SECONDS = 180.0
# The compiled modules that we push load only into a Python with this version, architecture and C library.
ABI = str(sysconfig.get_config_var("SOABI"))

_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_GUEST: Final = inspect.getsource(guest)
# Checks the image, and then runs `guest`. The arguments are ABI and Python's arguments.
_INSTALL: Final = f"""
unfit() {{ echo "$1"; exit {guest.UNFIT}; }}
if [ ! -e {guest.FOLDER}/{guest.DONE} ]; then
    [ -x {PYTHON} ] || unfit "it has no {PYTHON}"
    command -v systemctl >/dev/null || unfit "it has no systemd"
    abi=$({PYTHON} -c 'import sysconfig; print(sysconfig.get_config_var("SOABI"))') || exit 1
    [ "$abi" = "$1" ] || unfit "its Python is $abi, but the agent needs $1"
fi
shift
exec {PYTHON} "$@"
"""


@dataclass(frozen=True)
class LxdProvider:
    """The provider of one model. `self_test` is a command that fails if the image cannot run the unpacked archives."""

    project: Project
    image: str
    cluster: str
    model: str
    self_test: tuple[str, ...] = ("true",)

    @property
    def name(self) -> str:
        return NAME_PREFIX + self.project.url

    async def start(self, uuid: str, spec: Spec) -> Instance:
        if not _UUID.fullmatch(uuid):
            raise Refused(f"{uuid!r} is not a valid UUID: remove the machine and add another")
        name = self._tags(uuid).name
        async with _step(f"LXD did not create and start {name}", "see `lxc operation list`"):
            container = await self._find_or_create(uuid, spec)
            await self.project.boot(container)
        async with _step(f"the agent was not installed in {name}", "see `lxc operation list`"):
            await self._install(container, spec)
        async with _step(f"{name} did not get an address", "check the network in the project's `default` profile"):
            return Instance(uuid, name, await self.project.await_address(name))

    async def stop(self, uuid: str) -> None:
        if not _UUID.fullmatch(uuid):
            return
        name = self._tags(uuid).name
        async with _step(f"LXD did not delete {name}", "see `lxc operation list`"):
            container = await self._find(name)
            if container is not None and self._machine_from_tags(container) == uuid:
                await self.project.delete(container)

    async def list(self) -> tuple[Instance, ...]:
        pairs = (
            (self._machine_from_tags(container) or self._machine_from_name(container), container)
            for container in await self.project.containers()
        )
        return tuple(
            Instance(uuid, container.name, is_unreachable=container.is_unreachable) for uuid, container in pairs if uuid
        )

    async def list_by_model(self) -> Mapping[str, Sequence[Instance]]:
        by_model = defaultdict(list)
        for container in await self.project.containers():
            if own_tags := tags.of_own(container, self.cluster):
                by_model[own_tags.model].append(
                    Instance(own_tags.machine, container.name, is_unreachable=container.is_unreachable)
                )
        return by_model

    async def address(self, uuid: str) -> str:
        return await self.project.address(self._tags(uuid).name) or ""

    def _tags(self, uuid: str) -> Tags:
        return Tags(self.cluster, self.model, uuid)

    def _machine_from_name(self, container: Container) -> str | None:
        """Return the machine uuid from the name of a container whose tags are unreadable. Never use it to delete."""
        uuid = container.name.removeprefix(self._tags("").name)
        return uuid if container.is_unreachable and uuid != container.name and _UUID.fullmatch(uuid) else None

    async def _find(self, name: str) -> Container | None:
        """Return the container with its tags, or None if there is none. Raises TryAgain."""
        container = await self.project.find(name)
        if container is not None and container.is_unreachable and not container.config:
            raise TryAgain(f"LXD cannot determine the state of {name}: check its host with `lxc cluster list`")
        return container

    def _machine_from_tags(self, container: Container) -> str | None:
        own_tags = tags.of_own(container, self.cluster)
        return own_tags.machine if own_tags is not None and own_tags.model == self.model else None

    async def _find_or_create(self, uuid: str, spec: Spec) -> Container:
        expected = self._tags(uuid)
        try:
            container = await self._find(expected.name)
            fingerprint = await self.project.fingerprint(self.image) if container is None else None
        except TryAgain as error:
            raise NotDone(str(error)) from None
        if fingerprint is not None:
            await self.project.create(expected.name, fingerprint, spec.hostname, expected.config)
            container = await self._find(expected.name)
        if container is None:
            raise TryAgain(f"the new container {expected.name} was deleted")
        if self._machine_from_tags(container) != uuid:
            raise Refused(
                f"container {expected.name} exists without HA Controller's tags: rename it, then run hactl "
                "retry-provisioning"
            )
        return container

    async def _install(self, container: Container, spec: Spec) -> None:
        name = container.name
        upload = f"{guest.FOLDER}/{guest.UPLOAD.format(secrets.token_hex(8))}"
        # The spec contains the agent's secret, so send it as a file: LXD logs command arguments.
        await self.project.push(name, upload, msgspec.json.encode(spec))
        arguments = json.dumps([upload, self.self_test, spec.services])
        status, reason = await self.project.run(name, "sh", "-c", _INSTALL, "sh", ABI, "-I", "-c", _GUEST, arguments)
        if status == guest.UNFIT:
            await self._discard(container)
            remedy = "change lxd-image, then run hactl retry-provisioning"
            raise Refused(f"the image {self.image} is not suitable: {reason}; {remedy}")
        if status != 0:
            await self.project.run(name, "rm", "-f", upload)  # Otherwise retries would fill the disk.
            raise TryAgain(f"cannot install the agent in {name}: {reason or f'exit status {status}'}")

    async def _discard(self, unfit: Container) -> None:
        """Delete this container, but not one with the same name that another controller has since created."""
        current = await self.project.find(unfit.name)
        if current is not None and current.created_at == unfit.created_at:
            await self.project.delete(current)


@contextlib.asynccontextmanager
async def _step(failure: str, remedy: str) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(STEP_SECONDS):
            yield
    except TimeoutError:
        raise TryAgain(f"{failure} within {STEP_SECONDS:g} s: {remedy}") from None
