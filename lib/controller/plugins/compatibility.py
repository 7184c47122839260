"""Checks wheels' metadata for compatibility with this machine, because units have no pip to do it."""

from __future__ import annotations

import configparser
import difflib
import email.parser
import platform
import re
from collections.abc import Iterator, Mapping
from email.message import Message
from importlib import metadata
from typing import Final

from packaging import tags
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

import dbaccessor
from controller.plugins.rollout import Wheel
from controller.plugins.wheels import metadata_file
from dbaccessor import errors
from dbaccessor.support.sanitize import MAX_REASON_CHARACTERS, plain

GROUPS: Final = ("ha_controller.jobs", "ha_controller.manifolds", "ha_controller.model_manifolds")
GROUP_REMEDY: Final = f"the valid groups are {', '.join(GROUPS)}"

# The wheel, the subject of the problem, and the message for the operator.
type _Problem = tuple[Wheel, str, str]


def entry_points(content: bytes) -> dict[str, dict[str, str]]:
    """Return a wheel's entry points by group, then by name. Raises Refused."""
    parser = configparser.ConfigParser(delimiters="=", interpolation=None, strict=False, default_section="")
    parser.optionxform = str  # type: ignore[assignment, method-assign]
    try:
        parser.read_string("\n".join(map(str.strip, metadata_file(content, "entry_points.txt").splitlines())))
    except configparser.Error as error:
        raise errors.Refused("a wheel's entry_points.txt is corrupt: rebuild the wheel") from error
    return {group: dict(parser[group]) for group in parser.sections() if parser[group]}


def check(wheels: Mapping[Wheel, bytes], provided: Mapping[str, str], installed: Mapping[Wheel, bytes] = {}) -> None:
    """Raise Refused if a wheel is for another platform or Python, lacks a dependency, or misspells one of our groups.

    `provided` maps normalized names to the versions of the distributions that take precedence over `wheels`.
    `installed` are the wheels being replaced. Problems that they already have are not grounds for rejection.
    """
    existing_problems = {(wheel, subject) for wheel, subject, _ in _problems(installed, provided)}
    for wheel, subject, text in _problems(wheels, provided):
        if (wheel, subject) not in existing_problems:
            raise errors.Refused(plain(f"{wheel} {text}", MAX_REASON_CHARACTERS))


def distributions(path: list[str]) -> dict[str, str]:
    """Return the versions of this project and of the distributions in these directories, by normalized name."""
    all_fields = [fields.metadata for fields in metadata.distributions(path=path)]
    versions: dict[str, str] = {
        canonicalize_name(fields["Name"].strip()): fields["Version"]
        for fields in reversed(all_fields)
        if fields and "Name" in fields
    }
    return {**versions, "ha-controller": dbaccessor.__version__}


def _problems(wheels: Mapping[Wheel, bytes], provided: Mapping[str, str]) -> Iterator[_Problem]:
    effective = {wheel: content for wheel, content in wheels.items() if wheel.name not in provided}
    fields = {wheel: _parse_headers(content, "METADATA") for wheel, content in effective.items()}
    for wheel, content in effective.items():
        try:
            problem = _platform_problem(content) or _python_problem(fields[wheel]) or _group_problem(content)
        except (ValueError, errors.Refused) as error:
            problem = _describe_invalid_metadata(error)
        if problem is not None:
            yield wheel, "", problem
    yield from _dependency_problems(fields, provided)


def _platform_problem(content: bytes) -> str | None:
    wheel_tags = [tag.strip() for tag in _parse_headers(content, "WHEEL").get_all("Tag", [])]
    supported = list(tags.sys_tags())
    if not wheel_tags or any(not tags.parse_tag(tag).isdisjoint(supported) for tag in wheel_tags):
        return None
    host = f"Python {platform.python_version()} on {platform.system()} {platform.machine()}"
    return (
        f"is built for {wheel_tags[0]}, but this controller has {host}: build it on a matching system, or get a wheel "
        f"for {supported[0]}"
    )


def _python_problem(fields: Message) -> str | None:
    specifier = SpecifierSet(fields.get("Requires-Python", ""))
    version = platform.python_version().rstrip("+")
    if specifier.contains(version, prereleases=True):
        return None
    return (
        f"needs Python {specifier}, but this controller has {version}: "
        "build the wheels with the controller's Python version"
    )


def _group_problem(content: bytes) -> str | None:
    for group in sorted(entry_points(content).keys() - GROUPS):
        if re.match(r"(?i)ha.?controller\b", group) or difflib.get_close_matches(group, GROUPS, cutoff=0.85):
            return f"has an entry point in the unknown group {group}: {GROUP_REMEDY}"
    return None


def _dependency_problems(fields: Mapping[Wheel, Message], provided: Mapping[str, str]) -> Iterator[_Problem]:
    by_name = {wheel.name: wheel for wheel in fields}
    versions = {**{wheel.name: wheel.version for wheel in fields}, **provided}
    pending = [(wheel, "") for wheel in fields]
    for wheel, extra in pending:  # The list grows as requirements ask for extras.
        for line in fields[wheel].get_all("Requires-Dist", []):
            try:
                requirement = Requirement(" ".join(line.split()))
                if requirement.marker is not None and not requirement.marker.evaluate({"extra": extra}):
                    continue
                name = canonicalize_name(requirement.name)
                problem = _version_problem(requirement, versions.get(name), is_provided=name in provided)
            except (ValueError, KeyError) as error:
                yield wheel, line, _describe_invalid_metadata(error)
                continue
            if problem is not None:
                yield wheel, line, problem
            elif name in by_name:
                pending += sorted(
                    {(by_name[name], needed_extra) for needed_extra in requirement.extras}.difference(pending), key=str
                )


def _version_problem(requirement: Requirement, version: str | None, *, is_provided: bool) -> str | None:
    needs = f"needs {requirement.name}{requirement.specifier}"
    if version is None:
        return f"{needs}, which is missing: add its wheel to the archive, as `pip wheel` does"
    if not requirement.specifier or requirement.specifier.contains(version, prereleases=True):
        return None
    if is_provided:
        return f"{needs}, but the controller's own {requirement.name} {version} is used: allow that version"
    return f"{needs}, but would get {version}: add a wheel of a compatible version to the archive"


def _parse_headers(content: bytes, name: str) -> Message:
    return email.parser.HeaderParser().parsestr(metadata_file(content, name))


def _describe_invalid_metadata(error: Exception) -> str:
    return f"has invalid metadata ({str(error).partition(chr(10))[0]}): rebuild the wheel"
