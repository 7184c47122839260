"""transactor.until_done retries transient database errors, and raises the others."""

from __future__ import annotations

import pytest

from controller import transactor
from dbaccessor import errors
from fakes import jumping_loop
from message_facts import with_facts

DOUBT = errors.Indefinite("the connection ended")
REFUSED = errors.Refused("no such table")


def outcome(*failures: Exception) -> str:
    left = list(failures)

    async def attempt() -> str:
        if left:
            raise left.pop(0)
        return "done"

    return jumping_loop.run(transactor.until_done(attempt))


@pytest.mark.parametrize("kind", [errors.NotReady, errors.NotLeader, errors.Overloaded, errors.Indefinite])
def test_until_done_retries_transient_errors(kind: type[errors.DbAccessorError]):
    assert outcome(kind("now"), kind("again")) == "done"


def test_until_done_raises_refused():
    with pytest.raises(errors.Refused):
        outcome(errors.NotReady("no leader"), REFUSED)


def test_refused_after_indefinite_raises_indefinite():
    with pytest.raises(errors.Indefinite, match=with_facts("the connection ended", "no such table")):
        outcome(DOUBT, errors.NotReady("no leader"), REFUSED)
