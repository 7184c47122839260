"""Choosing the state for a time, and the evidence for a sample."""

import pytest

from dbaccessor import errors
from dbaccessor.member.history import layout, moments, recorder, timeline
from dbaccessor.member.history.moments import NotCovered
from dbaccessor.member.peer_watch import StoredIndex
from dbaccessor.status import Cluster, History, Member, Status
from dbaccessor.support.text import times
from dbaccessor.support.text.times import Point
from message_facts import has_facts, with_facts

T = 1_700_000_000


SAMPLES = (5, 0, 10), (6, 10.5, 10.25), (9, 11, 10.75), (20, 30, 40)


@pytest.fixture
def history(tmp_path):
    """Return a function that writes these samples, each into its own file, and returns the state directory."""

    def write(*samples):
        log = layout.Log(tmp_path / layout.DIRECTORY / "log")
        log.directory.mkdir(parents=True)
        log.snapshot_file(0).touch()
        log.segment_file(1, 20).touch()
        for number, (index, since, until) in enumerate(samples):
            log.samples_file(number).write_bytes(layout.SAMPLE.pack(index, T + since, T + until) + bytes(40))
        return tmp_path

    return write


@pytest.mark.parametrize(("seconds", "index"), [(0, 5), (10.4, 5), (10.5, 6), (11, 9), (11.75, 9), (41, 20)])
def test_the_newest_state_that_is_not_after_the_time_is_chosen(history, seconds, index):
    assert moments.choose(history(*SAMPLES), T + seconds).sample.log_index == index


@pytest.mark.parametrize(("seconds", "offers"), [(-0.01, [0]), (11.8, [11, 30]), (41.01, [40])])
def test_a_time_without_a_recent_state_is_refused_with_times_that_work(history, seconds, offers):
    state_dir = history(*SAMPLES)
    offered = [moments.show(T + offer) for offer in offers]

    with pytest.raises(NotCovered, match=with_facts(*offered)):
        moments.choose(state_dir, T + seconds)

    assert all(moments.choose(state_dir, times.parse(text)) for text in offered)


def test_a_time_that_occurred_twice_or_is_in_the_future_is_refused(history):
    set_back = history((5, 0, 10), (6, 4, 20))

    with pytest.raises(NotCovered, match="clock was set back"):
        moments.choose(set_back, T + 5)
    with pytest.raises(errors.Refused, match="future"):
        moments.choose(set_back, 2 * T)

    assert [moments.choose(set_back, T + seconds).sample.log_index for seconds in (3, 12)] == [5, 6]


def test_a_refusal_names_the_members_whose_history_begins_early_enough():
    members = [
        Member(controller_id=str(n), role="voter", history_since=since, here=n == 0)
        for n, since in enumerate(["", moments.show(T - 1), moments.show(T + 1), ""])
    ]
    status = Status(state="serving", cluster=Cluster(members=members), history=History(reason="the disk is full"))

    message = str(moments.with_advice(NotCovered("it is empty"), status, T))

    assert has_facts(message, "it is empty", "the disk is full", "member 1")
    assert "member 2" not in message


@pytest.mark.parametrize(
    ("stored", "until"),
    [
        ({"a": (7, 1), "b": (7, 2), "c": (5, 3)}, 2),
        ({"a": (7, 1), "b": (8, 2), "c": (5, 3)}, 1),
        ({"a": (7, 1), "b": (8, 2), "c": (8, 3)}, None),
        ({"a": (7, 1), "stand-by": (7, 2)}, None),
    ],
)
def test_a_sample_needs_a_majority_of_voters_that_had_stored_nothing_newer(stored, until):
    reports = [StoredIndex(name, None, index, asked_at) for name, (index, asked_at) in stored.items()]

    assert recorder.newest_until(7, {"a", "b", "c"}, reports) == until


@pytest.mark.parametrize(
    ("start", "end", "expected"),
    [
        (Point(T + 10.5), Point(T + 11), [(10.5, 0, 6), (11, 7, 7), (11, 8, 8), (11, 0, 9)]),
        (Point(T + 11, 7), Point(T + 11, 8), [(11, 7, 7), (11, 8, 8)]),
        (Point(T + 3), Point(T + 4), [(4, 0, 5)]),
    ],
)
def test_a_short_timeline_has_each_commit_once(history, start, end, expected):
    points = timeline.spread(history(*SAMPLES), start, end)

    assert [(point.time - T, point.log_index, moment.sample.log_index) for point, moment in points] == expected
    assert [times.parse_point(moments.show_point(point)) for point, _ in points] == [point for point, _ in points]


def test_an_index_that_was_not_committed_by_its_time_is_not_offered(history):
    state_dir = history(*SAMPLES)

    assert moments.rewind(state_dir, moments.choose(state_dir, T + 11), 10) is None
