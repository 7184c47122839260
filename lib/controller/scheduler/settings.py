"""Merges the three sources of a job's settings.

The charm's `job-secrets` option takes precedence over its `job-settings` option, and both take precedence over `hactl
job-config`. In job names and keys, hyphens and underscores are interchangeable.

A key in `job-secrets` has the form JOB-KEY. Both parts may contain hyphens, so it can match the settings of several
jobs. None of them then gets its value.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Literal

from controller.jobs import setting_text
from controller.jobs.definition import Definition, hyphenated
from controller.scheduler.listing import SettingStatus
from controller.scheduler.store import Catalogue
from controller.unit.charm_settings import CharmSettings
from dbaccessor import errors

MAX_VALUE_BYTES: Final = 1 << 16

Source = Literal["hactl", "job-settings", "job-secrets"]


@dataclass(frozen=True, repr=False)
class GivenSetting:
    """A setting's text and its source. It has no `repr`, because it may be a secret."""

    text: str
    source: Source
    is_secret: bool


def given(name: str, definition: Definition, catalogue: Catalogue, charm: CharmSettings) -> dict[str, GivenSetting]:
    """Return the value that the operator has given for each of the job's keys. Keys without one are left out."""
    from_hactl = _with_hyphenated_keys(catalogue.settings.get(name, {}))
    from_charm = _charm_options_of(name, charm)
    values = {}
    for key in definition.keys:
        spelling = hyphenated(key)
        is_secret = key in definition.secrets
        secret_key = _secret_key(name, key)
        if (text := charm.secrets.get(secret_key)) is not None:
            if len(_owners(catalogue.definitions)[secret_key]) > 1:
                continue
            values[key] = GivenSetting(setting_text.normalized(text), source="job-secrets", is_secret=True)
        elif (text := from_charm.get(spelling)) is not None:
            values[key] = GivenSetting(setting_text.normalized(text), source="job-settings", is_secret=is_secret)
        elif (text := from_hactl.get(spelling)) is not None:
            values[key] = GivenSetting(setting_text.normalized(text), source="hactl", is_secret=is_secret)
    return values


def describe(name: str, catalogue: Catalogue, charm: CharmSettings) -> list[SettingStatus]:
    """Return all settings of a job for `hactl job-config`, without the values of secrets. Raises Refused."""
    definition = catalogue.definition_of(name)
    values = given(name, definition, catalogue, charm)
    statuses = []
    for key in definition.keys:
        setting = values.get(key)
        default = definition.settings.get(key)
        if setting is not None:
            visible_value = None if setting.is_secret else setting.text
            statuses.append(
                SettingStatus(key=key, value=visible_value, source=setting.source, is_secret=setting.is_secret)
            )
        elif default is not None:
            statuses.append(SettingStatus(key=key, value=str(default), source="default", is_secret=False))
        else:
            statuses.append(SettingStatus(key=key, value=None, source="", is_secret=key in definition.secrets))
    return statuses


def check_change(name: str, catalogue: Catalogue, charm: CharmSettings, *, key: str, text: str) -> None:
    """Raise ValueError unless hactl may set this key to `text`, or unset it with ""."""
    definition = catalogue.definition_of(name)
    if not text and hyphenated(key) in catalogue.settings.get(name, {}):
        return  # A stored value can always be removed, even if the job no longer declares its key.
    key = definition.key_for(key)
    current = given(name, definition, catalogue, charm).get(key)
    if current is not None and current.source != "hactl":
        raise ValueError(f"{key} is set by the charm's option {current.source}: change it there")
    if len(text.encode()) > MAX_VALUE_BYTES:
        raise ValueError(f"{key} is larger than {MAX_VALUE_BYTES >> 10} KiB")
    if text:
        definition.convert(key, text)


def unused(catalogue: Catalogue, charm: CharmSettings) -> Iterator[str]:
    """Yield a sentence for each key in the charm's options that no installed job declares. It may be misspelled."""
    declared_keys = {
        name: {hyphenated(key) for key in definition.keys} for name, definition in catalogue.definitions.items()
    }
    for name, options in charm.settings.items():
        if hyphenated(name) not in declared_keys:
            yield f"job-settings refers to {name}, which is not an installed job"
            continue
        for key in options:
            if hyphenated(key) not in declared_keys[hyphenated(name)]:
                yield f"job-settings contains {key}, which job {name} does not declare"
    secret_keys = _owners(catalogue.definitions)
    for key in charm.secrets:
        if key not in secret_keys:
            yield f"job-secrets contains {key}, which does not match any job's JOB-KEY"


def check_secrets(name: str, catalogue: Catalogue, charm: CharmSettings) -> None:
    """Raise ValueError if `job-secrets` has a value that could be meant for either this job or another one."""
    for secret_key, owners in _owners(catalogue.definitions).items():
        if len(owners) > 1 and name in owners and secret_key in charm.secrets:
            raise ValueError(_describe_ambiguity(secret_key, owners))


def check_installation(old: Mapping[str, Definition], new: Mapping[str, Definition]) -> None:
    """Raise Refused if the new jobs add an ambiguous key. One that exists already does not block other changes."""
    old_owners = _owners(old)
    for secret_key, owners in _owners(new).items():
        if len(owners) > 1 and owners.keys() - old_owners.get(secret_key, {}).keys():
            raise errors.Refused(_describe_ambiguity(secret_key, owners))


def _secret_key(name: str, key: str) -> str:
    return f"{name}-{hyphenated(key)}"


def _owners(definitions: Mapping[str, Definition]) -> dict[str, dict[str, str]]:
    """Map each possible key in `job-secrets` to the jobs that it matches, each with the name of its setting."""
    owners: dict[str, dict[str, str]] = {}
    for name, definition in definitions.items():
        for key in definition.keys:
            owners.setdefault(_secret_key(name, key), {})[name] = key
    return owners


def _describe_ambiguity(secret_key: str, owners: Mapping[str, str]) -> str:
    matches = " and ".join(f"{key} of job {name}" for name, key in sorted(owners.items()))
    # Once only one job matches, it gets the value, even if that was meant for the other.
    return (
        f"the job-secrets key {secret_key} matches {matches}: rename the setting or the job that the key is not meant"
        " for"
    )


def _charm_options_of(name: str, charm: CharmSettings) -> dict[str, str]:
    for spelling, options in charm.settings.items():
        if hyphenated(spelling) == name:
            return _with_hyphenated_keys(options)
    return {}


def _with_hyphenated_keys(values: Mapping[str, str]) -> dict[str, str]:
    return {hyphenated(key): value for key, value in values.items()}
