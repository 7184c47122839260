"""demo.next_steps: the printed command reaches the kept run from the caller's shell."""

from pathlib import Path

import pytest

from demo import next_steps


@pytest.mark.parametrize(
    ("folder", "environment", "expected"),
    [
        ("/my clone", {}, "scripts/localjuju"),
        ("/my clone/scripts", {}, "'/my clone/scripts/localjuju'"),
        ("/my clone", {"LOCALJUJU_HOME": "/state"}, "scripts/localjuju --home /state"),
        ("/my clone", {"SUDO_USER": "ann", "USER": "root"}, "sudo scripts/localjuju --home /state"),
    ],
)
def test_program_suits_the_callers_folder_home_and_user(folder: str, environment: dict[str, str], expected: str):
    assert (
        next_steps.program(Path("/my clone/scripts/localjuju"), Path(folder), Path("/state"), environment) == expected
    )
