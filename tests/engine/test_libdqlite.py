"""libdqlite's own tests pass on the patched source. HA_CONTROLLER_LIBDQLITE_TESTS=REGEX selects some by name."""

import collections
import os
import re
from pathlib import Path

import pytest

from system import libdqlite_tests

PATTERN = os.environ.get("HA_CONTROLLER_LIBDQLITE_TESTS", "")
SECONDS = 180
# A test that is expected to fail may do so by hanging.
HANGING_SECONDS = 10
# These tests expect a fault that the named patch has fixed, so they must fail.
PINNING_A_FAULT: dict[str, str] = {}


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("program", libdqlite_tests.PROGRAMS)
def test_only_the_tests_that_pin_a_patched_fault_fail(program, tmp_path):
    file = libdqlite_tests.build(program)

    results = {
        name: libdqlite_tests.run(file, name, tmp_path, HANGING_SECONDS if name in PINNING_A_FAULT else SECONDS)
        for name in libdqlite_tests.names(file)
        if re.search(PATTERN, name)
    }

    if not results:
        assert PATTERN, f"{program} lists no test"
        pytest.skip(f"no name has a match of {PATTERN}")
    print(program, dict(collections.Counter(result.outcome for result in results.values())))
    wrong = [
        f"{name} has {result.outcome}:\n{result.output[-1500:]}"
        for name, result in results.items()
        if (result.outcome == "failed") != (name in PINNING_A_FAULT)
    ]
    if wrong:
        pytest.fail("\n\n".join(wrong), pytrace=False)


def test_each_test_that_pins_a_fault_names_its_patch():
    patches = {path.name for path in (Path(__file__).parents[2] / "engine/patches").rglob("*.patch")}

    assert set(PINNING_A_FAULT.values()) <= patches
