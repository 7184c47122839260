"""Skips tests that need a capability that this machine or user lacks, and reports the reason.

A test either has a marker such as `needs("root")`, or its support code calls `require`. A full scripts/test run sets
HA_CONTROLLER_REQUIRE_ALL, which makes such a test fail instead.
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
    """Skip or fail the test unless all of these capabilities are available.

    - `root`: root, who can also become other users.
    - `localjuju`: namespaces of any kind, even if only inside a user namespace.
    - `namespaces`: both of these.
    - Any other name is that of a program.
    """
    for capability in capabilities:
        if reason := _problem(capability):
            report_missing(capability, reason)


def report_missing(capability: str, reason: str) -> NoReturn:
    """Skip the test, or fail it if HA_CONTROLLER_REQUIRE_ALL is set."""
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
