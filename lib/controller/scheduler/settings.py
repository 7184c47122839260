"""Joins a job's settings from the charm and from hactl. The charm's win. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Literal

from controller.jobs import setting_text
from controller.jobs.definition import Definition, hyphenated
from controller.scheduler.store import Catalogue
from controller.unit.charm_settings import CharmSettings

Source = Literal["hactl", "job-settings", "job-secrets"]


@dataclass(frozen=True, repr=False)
class Given:
    """The value of a setting, and where the operator has given it."""

    text: str
    source: Source
    is_secret: bool


def given(name: str, definition: Definition, catalogue: Catalogue, charm: CharmSettings) -> dict[str, Given]:
    """Return the values that an operator has given for the job's declared keys."""
    stored = _by_hyphens(catalogue.settings.get(name, {}))
    options = _options_of(name, charm)
    found = {}
    for key in definition.keys:
        spelling = hyphenated(key)
        is_secret = key in definition.secrets
        if (text := charm.secrets.get(f"{name}-{spelling}")) is not None:
            found[key] = Given(setting_text.normalized(text), "job-secrets", True)
        elif (text := options.get(spelling)) is not None:
            found[key] = Given(setting_text.normalized(text), "job-settings", is_secret)
        elif (text := stored.get(spelling)) is not None:
            found[key] = Given(setting_text.normalized(text), "hactl", is_secret)
    return found


def unused(catalogue: Catalogue, charm: CharmSettings) -> Iterator[str]:
    """Yield a sentence for each of the charm's keys that no installed job declares. It may be misspelled."""
    keys = {name: {*map(hyphenated, package.definitions[name].keys)} for name, package in catalogue.jobs.items()}
    for name, options in charm.settings.items():
        if hyphenated(name) not in keys:
            yield f"job-settings names {name}, which is no installed job"
        else:
            extra = (key for key in options if hyphenated(key) not in keys[hyphenated(name)])
            yield from (f"job-settings has {key}, which job {name} does not declare" for key in extra)
    known = {f"{name}-{key}" for name, declared in keys.items() for key in declared}
    yield from (f"job-secrets has {key}, which is no JOB-KEY of a job" for key in charm.secrets if key not in known)


def _options_of(name: str, charm: CharmSettings) -> dict[str, str]:
    return _by_hyphens(next((values for job, values in charm.settings.items() if hyphenated(job) == name), {}))


def _by_hyphens(values: Mapping[str, str]) -> dict[str, str]:
    return {hyphenated(key): value for key, value in values.items()}
