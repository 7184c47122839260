"""HeartbeatCounter: which heartbeat a response acknowledges when requests or responses are lost."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from controller.leases.holder_state import HeartbeatCounter
from controller.leases.store import Heartbeat
from fakes.lease_table import Table


def test_acknowledge_returns_the_time_of_the_committed_attempt():
    heart = HeartbeatCounter()
    first, second = heart.attempt(101.0), heart.attempt(102.0)
    # The second is answered, and changed nothing: the first had committed, and its answer was lost.
    assert heart.acknowledge(first) == 101.0
    assert heart.beats == first != second


def test_acknowledge_ignores_an_older_heartbeat():
    heart = HeartbeatCounter()
    assert heart.acknowledge(heart.attempt(101.0)) == 101.0
    heart.attempt(102.0)
    # The row is gone, or an older one came back.
    assert heart.acknowledge(0) is None
    assert heart.acknowledge(heart.attempt(103.0)) == 103.0


@given(st.lists(st.sampled_from(["answered", "answer lost", "request lost", "delayed"]), max_size=30))
def test_acknowledged_time_matches_the_stored_heartbeat_despite_losses(fates: list[str]):
    heart, table, late = HeartbeatCounter(), Table(), list[tuple[int, Heartbeat]]()
    sent: dict[int, float] = {0: 0.0}
    for now, fate in enumerate(fates, 1):
        number = heart.attempt(float(now))
        assert number not in sent, "no two attempts have one number"
        sent[number] = float(now)
        request = heart.beats, Heartbeat("mine", number, 0)
        if fate == "delayed":
            late.append(request)
            continue
        said = None if fate == "request lost" else table.beat(*request)
        if fate == "answered" and said is not None:
            known = heart.acknowledge(said)
            assert known == sent[said] and said == table.heartbeats["mine"].beats
            # What is on its way still comes too late to change anything.
            for request in late:
                assert table.beat(*request) == said
