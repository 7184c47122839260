"""demo.machine_log: instance lifetimes, duplicate instances and takeovers."""

from __future__ import annotations

from typing import Any

from demo import machine_log
from demo.machine_log import Life, Takeover


def asked(at: float, by: str) -> dict[str, Any]:
    return {"at": at, "event": "asked-start", "uuid": "a", "by": by}


def event(at: float, name: str, uuid: str, instance: str) -> dict[str, Any]:
    return {"at": at, "event": name, "uuid": uuid, "instance": instance, "by": ""}


def test_instance_lives_from_start_to_stopped():
    log = [
        event(1, "start", "a", "i-1"),
        event(2, "running", "a", "i-1"),
        event(3, "start", "b", "i-2"),
        event(4, "stop", "a", "i-1"),
        event(5, "stopped", "a", "i-1"),
    ]

    assert machine_log.lives(log) == (Life("a", "i-1", 1, 5, "stopped"), Life("b", "i-2", 3))
    assert machine_log.doubled(machine_log.lives(log)) == []


def test_doubled_finds_second_instances_except_after_a_failure():
    assert "at the same time" in machine_log.doubled([Life("a", "i-1", 1), Life("a", "i-2", 2)])[0]
    assert "at the same time" in machine_log.doubled([Life("a", "i-1", 1, 3, "failed"), Life("a", "i-2", 2)])[0]
    assert "in succession" in machine_log.doubled([Life("a", "i-1", 1, 2, "stopped"), Life("a", "i-2", 3)])[0]
    assert machine_log.doubled([Life("a", "i-1", 1, 2, "failed"), Life("a", "i-2", 3)]) == []
    assert machine_log.doubled([Life("a", "i-1", 1), Life("b", "i-2", 1)]) == []


def test_takeover_is_the_next_request_from_another_holder():
    first, second = "controller 0, token 1.1", "controller 2, token 1.2"
    log = [asked(1, first), asked(5, first), asked(8, second)]

    assert machine_log.takeover(log, 4) == Takeover(second, 8)
    assert machine_log.takeover(log[:2], 4) is None
    assert machine_log.askers(log) == (first, second)
