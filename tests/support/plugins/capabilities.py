"""Skips a test that needs more than this machine or user has, and names the reason.

A test has the marker `needs("root")`, or its support code calls `require`. The full scripts/test sets
HA_CONTROLLER_REQUIRE_ALL, and such a test then fails instead.
"""

from __future__ import annotations

import functools
import os
import shutil
from typing import NoReturn

import pytest

from localjuju import namespaces, prerequisites

STRICT_VARIABLE = "HA_CONTROLLER_REQUIRE_ALL"


def require(*capabilities: str) -> None:
    """End the test unless all of these are there.

    - `root`: root, who can also become other users.
    - `localjuju`: namespaces of any kind, even if only inside a user namespace.
    - `namespaces`: both of these.
    - Any other name is that of a program.
    """
    for capability in capabilities:
        if reason := _problem(capability):
            report_missing(capability, reason)


def report_missing(capability: str, reason: str) -> NoReturn:
    """Skip the test, or fail it where nothing may be missing."""
    if os.environ.get(STRICT_VARIABLE):
        pytest.fail(f"needs {capability}: {reason}", pytrace=False)
    pytest.skip(f"needs {capability}: {reason}")


@functools.cache
def _problem(capability: str) -> str | None:
    match capability:
        case "root":
            return "run this test as root" if os.geteuid() != 0 or namespaces.has_one_user() else None
        case "localjuju":
            return prerequisites.problem()
        case "namespaces":
            return _problem("root") or _problem("localjuju")
        case program:
            return None if shutil.which(program) else "this program is not installed"
