"""Computes the setup for a job's next run on this controller, or the reason why the job cannot run here yet."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from controller.domain import paused_copy
from controller.jobs import redactor
from controller.jobs.definition import Definition, Setting
from controller.scheduler import settings
from controller.scheduler.store import Catalogue
from controller.scheduler.unpacking import Unpacker
from controller.unit.charm_settings import CharmSettings

_PROXY_VARIABLES: Final = ("http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY")


@dataclass(frozen=True, repr=False)
class Setup:
    """The code and the settings for a run. It has no `repr`, because it contains secrets.

    If the setup changes, a job without a schedule is restarted. A scheduled run finishes with its old setup.

    - `digest` identifies the job's wheels, and `folder` is where they are unpacked.
    - `hidden` has the strings that must not appear in any log.
    - `revision` is that of the catalogue from which the setup was made. A comparison ignores it, because it also rises
      with the changes of other jobs.
    """

    definition: Definition
    digest: str
    folder: Path
    entry_point: str
    settings: dict[str, Setting]
    hidden: list[str]
    environment: dict[str, str]
    revision: int = field(compare=False)


@dataclass(frozen=True)
class Obstacle:
    """Why a job cannot run on this controller. `is_temporary` is True if the operator need not do anything."""

    reason: str
    is_temporary: bool = False


def make_setup(name: str, catalogue: Catalogue, charm: CharmSettings, unpacker: Unpacker) -> Setup | Obstacle:
    """Return the setup of an installed job, unless a setting is missing or wrong, or its wheels are not unpacked."""
    if catalogue.is_paused_copy:
        return Obstacle(paused_copy.REASON)
    package = catalogue.package_of(name)
    definition = package.definitions[name]
    provided = settings.given(name, definition, catalogue, charm)
    try:
        settings.check_secrets(name, catalogue, charm)
        values = definition.resolve({key: setting.text for key, setting in provided.items()})
    except ValueError as error:
        return Obstacle(str(error))
    digest = package.digest
    directory = unpacker.find(digest)
    if directory is None:
        if digest in unpacker.problems:
            return Obstacle(unpacker.problems[digest])
        return Obstacle("its package is being unpacked", is_temporary=True)
    proxy = charm.proxy or {key: os.environ[key] for key in _PROXY_VARIABLES if key in os.environ}
    hidden = [setting.text for setting in provided.values() if setting.is_secret]
    for url in proxy.values():
        hidden += redactor.passwords_in(url)
    return Setup(
        definition=definition,
        digest=digest,
        folder=directory,
        entry_point=package.entry_points[name],
        settings=values,
        hidden=hidden,
        environment=proxy,
        revision=catalogue.revision,
    )
