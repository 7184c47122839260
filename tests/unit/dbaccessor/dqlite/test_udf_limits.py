"""On a member that serves applications, large calls of SQL functions in Python run one at a time."""

import pytest

from dbaccessor import errors
from dbaccessor.dqlite import udf_limits

LARGE_BYTES = udf_limits.MAX_SMALL_BYTES + 1


@pytest.fixture
def limits(monkeypatch):
    monkeypatch.setattr(udf_limits, "_WAIT_SECONDS", 0.01)
    made = udf_limits.CallLimits()
    made.is_confined = True
    return made


def test_large_call_blocks_large_and_expanding_calls_but_not_small_ones(limits):
    with limits.admit(LARGE_BYTES), limits.admit(LARGE_BYTES - 1):
        with pytest.raises(errors.Refused, match="try again"), limits.admit(LARGE_BYTES):
            pass
        with pytest.raises(errors.Refused, match="try again"), limits.admit(1, expands=True):
            pass


def test_a_large_call_that_fails_lets_the_next_one_in(limits):
    for _ in range(2):
        with pytest.raises(ZeroDivisionError), limits.admit(LARGE_BYTES):
            raise ZeroDivisionError


def test_only_a_member_that_serves_applications_refuses_a_larger_value(limits):
    too_large = udf_limits.MAX_CONFINED_BYTES + 1
    with pytest.raises(errors.Refused, match="substr"):
        limits.admit(too_large)

    limits.is_confined = False
    with limits.admit(too_large), limits.admit(too_large):
        limits.require(too_large)
