"""The pinned requirements are exact, cover the ranges in pyproject.toml, and contain no server addresses."""

from __future__ import annotations

import importlib.metadata
import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

import lock_export

ROOT = Path(__file__).parents[2]
FILES = [*lock_export.FILES.values(), "tests/packing/requirements.txt"]


def lines(name: str) -> list[str]:
    text = (ROOT / name).read_text().splitlines()
    return [line.strip() for line in text if line.strip() and not line.startswith("#")]


def pins(name: str) -> dict[str, str]:
    """Map each normalized distribution name to its exact version."""
    found = {}
    for line in lines(name):
        if not line.startswith("-r "):
            distribution, _, version = line.partition("==")
            found[re.sub(r"[-_.]+", "-", distribution).lower()] = version
    return found


@pytest.mark.parametrize("name", FILES)
def test_every_requirement_is_one_exact_version(name: str):
    odd = [line for line in lines(name) if not re.fullmatch(r"-r [./]+requirements\.txt|[\w.-]+==[\w.]+", line)]

    assert odd == []


def test_frozen_requirements_satisfy_the_declared_ranges():
    wanted = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    frozen = pins("requirements.txt")

    for text in wanted:
        requirement = Requirement(text)
        assert requirement.specifier.contains(frozen[requirement.name]), text


def test_the_tested_minimums_are_the_declared_ones():
    declared = map(Requirement, tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"])

    oldest = {each.name: bound.version for each in declared for bound in each.specifier if bound.operator == ">="}

    assert pins("tests/minimums/requirements.txt") == oldest


@pytest.mark.parametrize(("group", "name"), lock_export.FILES.items())
def test_requirements_are_exported_from_the_lock_file(group: str, name: str):
    assert (ROOT / name).read_text() == lock_export.render((ROOT / "poetry.lock").read_text(), group), (
        "run scripts/lock"
    )


def test_a_package_that_is_locked_twice_is_exported_in_the_version_for_the_oldest_python():
    lock = """package = [
        {name = "django", version = "10.0", groups = ["main"], markers = 'python_version >= "3.14"'},
        {name = "django", version = "5.2", groups = ["main"], markers = 'python_version < "3.14"'},
    ]"""

    assert lock_export.render(lock, "main").splitlines()[1:] == ["django==5.2"]


@pytest.mark.parametrize("group", ["dev", "integration"])
def test_every_dependency_of_a_group_is_exported(group: str):
    groups = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["poetry"]["group"]
    frozen = pins("requirements.txt") | pins(lock_export.FILES[group])

    assert groups[group]["dependencies"].keys() - frozen.keys() == set(), "run scripts/lock"


def test_the_lock_file_names_no_server():
    facts = [line for line in lines("poetry.lock") if not line.startswith("description = ")]

    assert [line for line in facts if "://" in line or line == "[package.source]"] == []


@pytest.mark.parametrize("name", ["tests/requirements.txt", "tests/integration/requirements.txt"])
def test_the_test_environments_add_to_the_runtime_and_change_nothing_in_it(name: str):
    included = (ROOT / name).parent / lines(name)[0].removeprefix("-r ")

    assert included.resolve() == ROOT / "requirements.txt"
    assert pins("requirements.txt").keys() & pins(name).keys() == set()


def test_the_frozen_files_name_every_package_that_their_packages_need():
    """scripts/setup installs exactly these files, without resolving dependencies."""
    frozen = pins("requirements.txt") | pins("tests/requirements.txt")

    missing = {
        f"{name} needs {requirement}"
        for name in frozen
        for text in importlib.metadata.requires(name) or ()
        if (requirement := Requirement(text)).marker is None or requirement.marker.evaluate({"extra": ""})
        if not requirement.specifier.contains(frozen.get(canonicalize_name(requirement.name), "0"), prereleases=True)
    }

    assert missing == set()


def test_pytest_operator_and_what_it_breaks_stay_apart():
    assert "pytest-operator" not in pins("tests/requirements.txt")
    assert "pytest-asyncio" not in pins("tests/requirements.txt")
    assert tuple(map(int, pins("tests/integration/requirements.txt")["pytest"].split(".")[:2])) < (9, 2)


def test_tox_pins_the_frozen_pytest():
    pinned = set(re.findall(r"(pytest[\w-]*)==(\S+)", (ROOT / "tox.ini").read_text()))

    assert pinned
    assert pinned <= pins("tests/requirements.txt").items()
