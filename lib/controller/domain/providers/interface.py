"""The interface of a provider, which is a cloud that starts and stops instances for machines.

Each request identifies a machine by its uuid, and may be repeated: if a controller is killed before it records a
request's result, the next responsible controller sends the same request again. A provider guarantees the following:

- A uuid has at most one instance at a time, however often it is started, and by however many callers at once.
- A repeated start completes a half-made instance, and leaves the files of a complete one alone.
- An instance is listed from its creation until it is stopped, even while its host is down.
- Instances of other clusters or models are never touched.

A start may arrive after the stop of its uuid. A provider that remembers stops raises Gone. Any other provider creates
the instance, and the provisioner's sweep stops it again.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

import msgspec


class ProviderError(Exception):
    """Base class for the errors of a provider. Each one is named after what the caller can do about it."""


class TryAgain(ProviderError):
    """There was no response, or no capacity for an instance. The request may have been carried out. Retry later."""


class NotDone(TryAgain):
    """The request was definitely not carried out. Retry later, or use another provider."""


class Gone(ProviderError):
    """The machine's instance was stopped or has died. Its uuid can never be started again: add a new machine."""


class Refused(ProviderError):
    """The request is invalid and was not carried out. Retrying will not help."""


class File(msgspec.Struct, frozen=True):
    """A file to write on a new instance, under /var/lib or /etc/systemd/system."""

    path: str
    text: str
    mode: int = 0o600


class Archive(msgspec.Struct, frozen=True):
    """A tar archive that is unpacked into `folder` of a new instance."""

    folder: str
    content: bytes = msgspec.field(name="base64")


class Spec(msgspec.Struct, frozen=True):
    """The specification of a new instance: its host name, its files, and the services to start at every boot."""

    hostname: str
    files: tuple[File, ...] = ()
    archives: tuple[Archive, ...] = ()
    services: tuple[str, ...] = ()


class Instance(msgspec.Struct, frozen=True):
    """The instance that runs the machine with this `uuid`. `id` is the provider's own name for the instance.

    A listing may omit addresses. `is_unreachable` means that the instance exists but the provider cannot determine its
    state, for example because its host is down.
    """

    uuid: str
    id: str = msgspec.field(name="instance")
    address: str = ""
    is_unreachable: bool = msgspec.field(default=False, name="unreachable")


class Provider(Protocol):
    """One model's view of a cloud. The provider sets a deadline on every call.

    `name` identifies the cloud. It is stored in a machine's row, so that later requests go to the same cloud.
    """

    @property
    def name(self) -> str: ...

    async def start(self, uuid: str, spec: Spec) -> Instance:
        """Return the running instance of this uuid. Create it if there is none. Raises TryAgain, Gone or Refused."""
        ...

    async def stop(self, uuid: str) -> None:
        """Stop this uuid's instance, if any, and wait. Raises TryAgain or Refused.

        If the instance belongs to another cluster or model, do nothing.
        """
        ...

    async def list(self) -> tuple[Instance, ...]:
        """Return this model's instances, including those that are starting or stopping. Raises TryAgain or Refused."""
        ...

    async def list_by_model(self) -> Mapping[str, Sequence[Instance]]:
        """Return the instances of all models of this cluster, by the model's uuid. Raises TryAgain or Refused."""
        ...

    async def address(self, uuid: str) -> str:
        """Return the current address of this uuid's instance, "" if it has none. Raises TryAgain or Refused."""
        ...
