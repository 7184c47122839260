"""The tox environments that run part of a suite leave out no test."""

from __future__ import annotations

import collections
import configparser
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, list[Path]]:
    """The test files that each environment of the release check names, and those of `long`."""
    tox = [sys.executable, "-m", "tox", "--workdir", tmp_path_factory.mktemp("tox"), "config", "-k", "commands"]
    environments = configparser.ConfigParser(interpolation=None)
    for selection in (["-m", "release"], ["-e", "long"]):
        environments.read_string(subprocess.check_output([*tox, *selection], cwd=ROOT, text=True))
    return {
        section.removeprefix("testenv:"): [
            file
            for name in re.findall(r"(?<!\S)tests/\S+", environments[section]["commands"])
            for file in ([ROOT / name] if name.endswith(".py") else (ROOT / name).rglob("test_*.py"))
        ]
        for section in environments.sections()
    }


def test_release_check_runs_each_file_of_long_in_exactly_one_subject(files: dict[str, list[Path]]):
    subjects = [file for name in files if name.startswith("long-") for file in files[name]]

    assert files["long"]
    assert collections.Counter(subjects) == collections.Counter(files["long"])


def test_cluster_3_runs_every_file_that_uses_juju(files: dict[str, list[Path]]):
    with_juju = {file for file in files["cluster"] if re.search(r"charm_run|localjuju", file.read_text())}

    assert set(files["cluster-3"]) == with_juju
