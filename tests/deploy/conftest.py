"""The wheel, and programs that these tests need. No test leaves a member behind."""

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
    given = os.environ.get("HA_CONTROLLER_WHEEL")
    return Path(given or subprocess.check_output([ROOT / "scripts" / "wheel"], text=True).splitlines()[-1])


@pytest.fixture
def folder():
    """Unlike `tmp_path`, a user without root can enter it."""
    with job_files.open_folder() as made:
        yield made


@pytest.fixture(scope="session")
def program():
    return lambda name: shutil.which(name) or pytest.fail(f"{name} is not on the PATH; Debian or conda-forge has it")
