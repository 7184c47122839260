"""A line starts with the most serious problem, and says where to find what `juju status` cuts off."""

import pytest

from dbaccessor.problems.catalogue import POINTER, Code
from dbaccessor.problems.problem import Problem
from dbaccessor.problems.status_line import render

SUMMARY = Code.MEMBER(role="voter", responding=3, total=3)


def note(message: str) -> Problem:
    return Code.WORKER_NOTE(detail=message)


def test_message_that_fits_is_unchanged():
    message = "problem; remedy".ljust(120, "y")

    assert render([note(message)]).text == message


@pytest.mark.parametrize("letter", ["p", "é", "語"])
@pytest.mark.parametrize("before", [[], [SUMMARY]])
def test_pointer_is_in_the_bytes_that_juju_shows(letter: str, before: list[Problem]):
    for length in range(1, 140):
        text = render([*before, note(f"{letter * length}; {letter * (120 // len(letter.encode()))}")]).text

        assert POINTER.encode() in text.encode()[:117]


def test_pointer_follows_the_last_visible_clause_and_removes_nothing():
    remedy = "r" * 120

    assert render([note(f"problem: cause; {remedy}; note")]).text == f"problem: cause ({POINTER}); {remedy}; note"


def test_pointer_that_would_be_cut_off_is_omitted():
    assert POINTER not in render([note("n" * 110), note("a note; its remedy")]).text


def test_line_is_plain_text():
    assert render([note("two\nlines {and} [is?brackets] \udcff")]).text == r"two\nlines {and} [is?brackets] \udcff"


def test_line_has_the_highest_level_and_starts_with_the_most_serious_problem():
    option, election = Code.INVALID_OPTION(detail="bad option"), Code.ELECTION()
    problems = [note("a note"), Code.NO_PEER_RELATION(), option, None, election, SUMMARY]

    line = render(problems, omit_consequences=True)

    assert (line.level, line.problems) == ("blocked", [election, option])
    assert len(render(problems).problems) == 5


def test_problem_of_a_newer_version_comes_last():
    unknown = Problem(code="new", seriousness="new", level="active", text="something new")

    assert render([unknown, note("a note")]).text == "a note; something new"


@pytest.mark.parametrize("omit_consequences", [False, True])
def test_repeated_problem_appears_once_with_its_highest_seriousness_and_level(omit_consequences: bool):
    blocked = Code.INVALID_OPTION(detail="bad option")
    outage = blocked.as_outage()

    line = render([blocked, outage], omit_consequences=omit_consequences)

    assert (line.level, line.text) == ("blocked", "bad option")
    assert line.problems == [outage.replace(level="blocked")]
