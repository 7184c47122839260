"""The containers and images of one LXD project. This module does not know which containers are ours."""

from __future__ import annotations

import asyncio
import contextlib
import platform
import urllib.parse
from collections.abc import Mapping
from typing import Final

import msgspec

from controller.domain.providers.interface import TryAgain
from controller.domain.providers.lxd.rest import BadRequest, NotFound, Rest
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

_POLL_SECONDS: Final = 0.5
_INSTANCES: Final = "/1.0/instances"
# A running container's status becomes "Ready" once a program inside it notifies LXD.
_RUNNING: Final = ("Running", "Ready")


class Container(msgspec.Struct, frozen=True):
    """An LXD instance. `config` contains only its own keys, not those inherited from its profiles."""

    name: str
    status: str
    created_at: str
    config: dict[str, str] | None = None

    @property
    def is_unreachable(self) -> bool:
        """Whether LXD cannot determine the state. LXD also omits `config` while the hosting cluster member is down."""
        return self.status == "Error"


class _Alias(msgspec.Struct, frozen=True):
    target: str


class _Image(msgspec.Struct, frozen=True):
    fingerprint: str
    architecture: str
    type: str


class _Address(msgspec.Struct, frozen=True):
    family: str
    address: str
    scope: str


class _Interface(msgspec.Struct, frozen=True):
    addresses: list[_Address] | None = None


class _State(msgspec.Struct, frozen=True):
    status: str
    network: dict[str, _Interface] | None = None


class Project:
    """The LXD calls that the provider needs.

    They raise TryAgain, and the caller sets the deadline for any that wait.
    """

    def __init__(self, rest: Rest) -> None:
        self._rest = rest
        self.url = f"{rest.url}/{rest.project}"

    async def containers(self) -> list[Container]:
        return await self._rest.get(f"{_INSTANCES}?recursion=1", list[Container])

    async def find(self, name: str) -> Container | None:
        """Return the container, or None.

        LXD may still be changing it, perhaps for a dead controller. It then refuses another change as "busy".
        """
        try:
            return await self._rest.get(f"{_INSTANCES}/{name}", Container)
        except NotFound:
            return None

    async def fingerprint(self, image: str) -> str:
        """Return the fingerprint of this image. Raises TryAgain unless it is for containers of our architecture."""
        target = urllib.parse.quote(image, safe="")
        with contextlib.suppress(NotFound):
            target = (await self._rest.get(f"/1.0/images/aliases/{target}", _Alias)).target
        try:
            image_info = await self._rest.get(f"/1.0/images/{target}", _Image)
        except (NotFound, BadRequest):  # Since 5.21.4, LXD rejects a string that cannot be a fingerprint.
            remedy = "copy it there with `lxc image copy`, or change lxd-image"
            raise TryAgain(f"LXD project {self._rest.project} has no image {image}: {remedy}") from None
        actual = plain(f"{image_info.type} on {image_info.architecture}", MAX_REASON_CHARACTERS)
        required = f"container on {platform.machine()}"
        if actual != required:
            raise TryAgain(f"the image {image} is for a {actual}, but the agent needs a {required}: change lxd-image")
        return image_info.fingerprint

    async def create(self, name: str, fingerprint: str, description: str, config: Mapping[str, str]) -> None:
        source = {"type": "image", "fingerprint": fingerprint}
        document = {"name": name, "type": "container", "description": description, "config": config, "source": source}
        await self._rest.operate("POST", _INSTANCES, document)

    async def boot(self, container: Container) -> None:
        if container.status not in _RUNNING:
            action = "unfreeze" if container.status == "Frozen" else "start"
            await self._rest.operate("PUT", f"{_INSTANCES}/{container.name}/state", {"action": action})

    async def delete(self, container: Container) -> None:
        if container.status != "Stopped":
            await self._rest.operate("PUT", f"{_INSTANCES}/{container.name}/state", {"action": "stop", "force": True})
        await self._rest.operate("DELETE", f"{_INSTANCES}/{container.name}")

    async def push(self, name: str, path: str, content: bytes) -> None:
        await self._rest.upload(f"{_INSTANCES}/{name}/files?path={urllib.parse.quote(path)}", content)

    async def run(self, name: str, *command: str) -> tuple[int, str]:
        """Run a command in the container as root. Return its exit status, and the last line of its output."""
        document = {"command": ["sh", "-c", 'exec "$@" 2>&1', "sh", *command], "record-output": True}
        operation = await self._rest.operate("POST", f"{_INSTANCES}/{name}/exec", document)
        match operation.metadata:
            case {"return": int(status), "output": {"1": str(log)}}:
                output = await self._rest.download(urllib.parse.urlsplit(log).path)
                last_line = output.decode(errors="replace").strip().rpartition("\n")[2]
                return status, plain(last_line, MAX_REASON_CHARACTERS)
            case _:
                raise TryAgain(f"LXD did not record the exit status of a command in {name}")

    async def address(self, name: str) -> str | None:
        """Return the container's address (preferably IPv4), "" if it has none yet, or None if it is not running."""
        state = await self._rest.get(f"{_INSTANCES}/{name}/state", _State)
        if state.status not in _RUNNING:
            return None
        addresses = (address for interface in (state.network or {}).values() for address in interface.addresses or ())
        if usable := [address for address in addresses if address.scope == "global"]:
            return plain(min(usable, key=lambda address: address.family != "inet").address, MAX_REASON_CHARACTERS)
        return ""

    async def await_address(self, name: str) -> str:
        while (address := await self.address(name)) == "":  # noqa: ASYNC110 - This polls a server.
            await asyncio.sleep(_POLL_SECONDS)
        if address is None:
            raise TryAgain(f"the container {name} has stopped: see `lxc info --show-log {name}`")
        return address
