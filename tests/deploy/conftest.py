"""Fixtures for the wheel and the external programs. Also checks that no member process is left behind."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from plugins.member_processes import no_member_outlives_its_test as no_member_outlives_its_test
from samples import job_files

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="session")
def wheel():
    wheel_path = os.environ.get("HA_CONTROLLER_WHEEL")
    return Path(wheel_path or subprocess.check_output([ROOT / "scripts" / "wheel"], text=True).splitlines()[-1])


@pytest.fixture
def folder():
    """A temporary directory that, unlike `tmp_path`, is accessible to non-root users."""
    with job_files.open_folder() as directory:
        yield directory


@pytest.fixture(scope="session")
def program():
    return lambda name: shutil.which(name) or pytest.fail(f"{name} is not on the PATH; Debian or conda-forge has it")
