"""How much a transaction may change."""

from __future__ import annotations

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.workarounds import size_limits
from message_facts import has_facts

MIB = 1 << 20
PLENTY = {"a": 1 << 40, "b": 1 << 40}


def limit(*, alone=False, sends_parts=True, memory=PLENTY, disk=PLENTY):
    return size_limits.for_commit(alone=alone, sends_parts=sends_parts, free_memory=memory, free_disk=disk)


@pytest.mark.parametrize(
    ("arguments", "mib", "facts"),
    [
        ({}, 512, ()),
        ({"alone": True}, 2048, ()),
        ({"sends_parts": False}, 120, ("upgrade",)),
        ({"memory": {"a": 900 * MIB, "b": 300 * MIB}}, 100, ("member b", "300 MiB of free memory")),
        ({"memory": {"a": 900 * MIB}, "disk": {"a": 80 * MIB}}, 40, ("member a", "80 MiB of free disk space")),
        ({"alone": True, "memory": {"a": 0}}, 16, ("member a", "memory")),
    ],
)
def test_the_lowest_limit_applies_and_names_its_cause(arguments, mib, facts):
    size_bytes, reason = limit(**arguments)

    assert size_bytes == mib * MIB
    assert has_facts(reason, f"{mib} MiB", *facts)


def test_without_parts_nothing_within_the_limit_is_split_and_nothing_is_too_large_for_a_message():
    largest_whole_bytes = size_limits.for_split(sends_parts=False)

    assert limit(sends_parts=False).size_bytes < largest_whole_bytes < protocol.MAX_PAYLOAD


@pytest.mark.parametrize("code", [errors.TOO_LARGE, errors.RUNAWAY])
def test_the_error_has_the_leaders_reason_if_it_gives_one(code):
    reason = limit(disk={"b": 80 * MIB}).reason

    assert reason in str(errors.from_failure(code, errors.TOO_LARGE_TEXT + reason, changes=True))
    assert has_facts(str(errors.from_failure(code, "constraint failed", changes=True)), "too large", "split")
