"""Decides from their metadata whether wheels can work on this machine. Units have no pip that would."""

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

# The wheel, what about it is wrong, and the sentence for the operator.
_Problem = tuple[Wheel, str, str]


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

    `provided` has the versions of the distributions that win over `wheels`, by normalized name. `installed` are the
    wheels that `wheels` replace. A problem that these have already is no reason to refuse.
    """
    known = {(wheel, subject) for wheel, subject, _ in _problems(installed, provided)}
    for wheel, subject, text in _problems(wheels, provided):
        if (wheel, subject) not in known:
            raise errors.Refused(plain(f"{wheel} {text}", MAX_REASON_CHARACTERS))


def distributions(path: list[str]) -> dict[str, str]:
    """Return the versions of this project and of the distributions in these folders, by normalized name."""
    found = [each.metadata for each in metadata.distributions(path=path)]
    versions: dict[str, str] = {
        canonicalize_name(each["Name"].strip()): each["Version"] for each in reversed(found) if each and "Name" in each
    }
    return {**versions, "ha-controller": dbaccessor.__version__}


def _problems(wheels: Mapping[Wheel, bytes], provided: Mapping[str, str]) -> Iterator[_Problem]:
    used = {wheel: content for wheel, content in wheels.items() if wheel.name not in provided}
    fields = {wheel: _fields(content, "METADATA") for wheel, content in used.items()}
    for wheel, content in used.items():
        try:
            problem = _platform_problem(content) or _python_problem(fields[wheel]) or _group_problem(content)
        except (ValueError, errors.Refused) as error:
            problem = _invalid(error)
        if problem is not None:
            yield wheel, "", problem
    yield from _dependency_problems(fields, provided)


def _platform_problem(content: bytes) -> str | None:
    named = [tag.strip() for tag in _fields(content, "WHEEL").get_all("Tag", [])]
    supported = list(tags.sys_tags())
    if not named or any(not tags.parse_tag(tag).isdisjoint(supported) for tag in named):
        return None
    here = f"Python {platform.python_version()} on {platform.system()} {platform.machine()}"
    return (
        f"is built for {named[0]}, but this controller has {here}: build it on a matching system, or get a wheel "
        f"for {supported[0]}"
    )


def _python_problem(fields: Message) -> str | None:
    needed = SpecifierSet(fields.get("Requires-Python", ""))
    here = platform.python_version().rstrip("+")
    if needed.contains(here, prereleases=True):
        return None
    return (
        f"needs Python {needed}, but this controller has {here}: build the wheels with the controller's Python version"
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
    for wheel, extra in pending:  # It grows by the extras that the requirements ask for.
        for line in fields[wheel].get_all("Requires-Dist", []):
            try:
                needed = Requirement(" ".join(line.split()))
                if needed.marker is not None and not needed.marker.evaluate({"extra": extra}):
                    continue
                name = canonicalize_name(needed.name)
                problem = _version_problem(needed, versions.get(name), is_provided=name in provided)
            except (ValueError, KeyError) as error:
                yield wheel, line, _invalid(error)
                continue
            if problem is not None:
                yield wheel, line, problem
            elif name in by_name:
                pending += sorted({(by_name[name], each) for each in needed.extras}.difference(pending), key=str)


def _version_problem(needed: Requirement, version: str | None, *, is_provided: bool) -> str | None:
    needs = f"needs {needed.name}{needed.specifier}"
    if version is None:
        return f"{needs}, which is missing: add its wheel to the archive, as `pip wheel` does"
    if not needed.specifier or needed.specifier.contains(version, prereleases=True):
        return None
    if is_provided:
        return f"{needs}, but the controller's own {needed.name} {version} is used: allow that version"
    return f"{needs}, but would get {version}: add a wheel of a compatible version to the archive"


def _fields(content: bytes, name: str) -> Message:
    return email.parser.HeaderParser().parsestr(metadata_file(content, name))


def _invalid(error: Exception) -> str:
    return f"has invalid metadata ({str(error).partition(chr(10))[0]}): rebuild the wheel"
