"""libdqlite's own tests pass on the patched source. HA_CONTROLLER_LIBDQLITE_TESTS=REGEX selects some by name."""

import collections
import os
from pathlib import Path

import pytest

from system import libdqlite_tests

PATTERN = os.environ.get("HA_CONTROLLER_LIBDQLITE_TESTS", "")
# These tests expect a fault that the named patch has fixed, so they must fail.
PINNING_A_FAULT: dict[str, str] = {}
# These tests may fail without our patches too, for this reason.
UNRELIABLE: dict[str, str] = {}


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("program", libdqlite_tests.PROGRAMS)
def test_only_the_tests_that_pin_a_patched_fault_fail(program, tmp_path):
    results = libdqlite_tests.run(libdqlite_tests.build(program), PATTERN, tmp_path)

    if not results:
        assert PATTERN, f"{program} lists no test"
        pytest.skip(f"no name has a match of {PATTERN}")
    print(program, dict(collections.Counter(result.outcome for result in results.values())))
    wrong = [
        f"{name} has {result.outcome}:\n{result.output[-1500:]}"
        for name, result in results.items()
        if name not in UNRELIABLE and (result.outcome == "failed") != (name in PINNING_A_FAULT)
    ]
    if wrong:
        pytest.fail("\n\n".join(wrong), pytrace=False)


def test_each_test_that_pins_a_fault_names_its_patch():
    patches = {path.name for path in (Path(__file__).parents[2] / "engine/patches").rglob("*.patch")}

    assert set(PINNING_A_FAULT.values()) <= patches
