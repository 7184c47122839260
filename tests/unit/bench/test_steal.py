"""bench.steal: which gaps in a busy loop count as stolen time."""

from __future__ import annotations

from bench import steal

US = 1000


def moments(*steps: tuple[int, int]) -> list[tuple[int, int]]:
    """Return samples from steps, each of which has a length in microseconds and a number of context switches."""
    now, switches, found = 5_000_000, 7, [(5_000_000, 7)]
    for microseconds, switched in steps:
        now, switches = now + microseconds * US, switches + switched
        found.append((now, switches))
    return found


def test_only_long_steps_are_gaps():
    assert steal.gaps(moments((1, 0), (50, 0), (51, 0), (1, 0), (300, 0))) == [(51 * US, False), (300 * US, False)]


def test_a_gap_with_a_switch_belongs_to_another_program():
    assert steal.gaps(moments((1, 0), (300, 1), (1, 0), (1, 0), (400, 0), (1, 0))) == [
        (300 * US, True),
        (400 * US, False),
    ]


def test_switch_counted_just_before_a_gap_belongs_to_it():
    """The switch came after the clock was read and before the counter was."""
    assert steal.gaps(moments((1, 0), (1, 1), (300, 0), (1, 0))) == [(300 * US, True)]


def test_earlier_switch_does_not_belong_to_a_gap():
    assert steal.gaps(moments((1, 1), (1, 0), (1, 0), (300, 0))) == [(300 * US, False)]
    assert steal.gaps(moments((300, 0))) == [(300 * US, False)]


def test_no_samples_give_no_gaps():
    assert steal.gaps([]) == steal.gaps(moments()) == []


def test_summary_averages_over_the_processors():
    one = [(100 * US, False), (201 * US, False), (10_000 * US, True)]
    another = [(999 * US, False)]

    assert steal.summary([one, another], 2) == {"long_per_s": 0.5, "lost_percent": 0.033, "others_percent": 0.25}
    assert steal.summary([[], []], 2) == {"long_per_s": 0, "lost_percent": 0, "others_percent": 0}
