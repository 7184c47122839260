"""A message that `juju status` cuts short says where to find the rest."""

import pytest

from dbaccessor.support.status_line import with_pointer

POINTER = "see the log"


@pytest.mark.parametrize("used", [0, 30])
def test_message_that_fits_is_unchanged(used: int):
    message = "problem; remedy".ljust(120 - used, "y")

    assert with_pointer(message, POINTER, used) == message


@pytest.mark.parametrize("used", [0, 30])
def test_pointer_is_visible_wherever_the_clauses_end(used: int):
    for length in range(1, 140):
        message = f"{'p' * length}; {'r' * 120}"

        assert POINTER in with_pointer(message, POINTER, used)[: 117 - used]


def test_pointer_follows_the_last_visible_clause_and_removes_nothing():
    remedy = "r" * 120

    assert with_pointer(f"problem: cause; {remedy}; note", POINTER) == f"problem: cause ({POINTER}); {remedy}; note"


def test_pointer_that_would_be_cut_off_is_omitted():
    assert with_pointer("a note; its remedy", POINTER, used=110) == "a note; its remedy"
