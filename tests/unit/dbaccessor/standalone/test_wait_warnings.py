"""Only long waits produce a warning, and they do not flood the log."""

from dbaccessor.standalone.wait_warnings import WaitWarnings
from message_facts import has_facts


def play(reasons):
    warnings = WaitWarnings("it")
    for second, reason in enumerate(reasons):
        warnings.observe(reason, second)


def test_short_waits_are_not_logged(caplog):
    play(["election", "election", ""] * 10)

    assert caplog.messages == []


def test_each_reason_is_logged_once_in_five_minutes_and_then_the_end(caplog):
    play(["a"] * 20 + [f"b for {n} s" for n in range(310)] + ["", ""])

    first, changed, repeated, last = caplog.messages
    assert has_facts(first, "5 s: a")
    assert has_facts(changed, "20 s", "b for 0 s")
    assert has_facts(repeated, "320 s", "b for 300 s")
    assert "no longer" in last
