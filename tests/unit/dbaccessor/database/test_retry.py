"""What may be done twice is done until there is an answer, and a doubt that nothing ended is told as one."""

from __future__ import annotations

import asyncio

import pytest

from dbaccessor import errors
from dbaccessor.database import retry

DOUBT = errors.Indefinite("the connection ended")
NOT_READY = errors.NotReady("no leader")
NOT_LEADER = errors.NotLeader("another leads")
REFUSED = errors.Refused("there is none")
NOTHING_DONE = [NOT_READY, NOT_LEADER, REFUSED, errors.Overloaded("full"), errors.ConstraintFailed("it is there")]


def outcome(*attempts: str | Exception, seconds: float = 60.0) -> str:
    """What comes of these attempts, one after another."""
    left = iter(attempts)

    async def attempt() -> str:
        match next(left):
            case Exception() as error:
                raise error
            case done:
                return done

    async def story() -> str:
        return await retry.run_idempotent(attempt, asyncio.get_running_loop().time() + seconds)

    return asyncio.run(story())


def test_a_doubt_ends_with_an_answer():
    assert outcome("done") == "done"
    assert outcome(DOUBT, DOUBT, "done") == "done"


@pytest.mark.parametrize("afterwards", NOTHING_DONE)
def test_an_attempt_that_did_nothing_ends_no_doubt_about_the_one_before(afterwards: Exception):
    with pytest.raises(errors.Indefinite) as found:
        outcome(DOUBT, afterwards)

    assert found.value.__cause__ is afterwards
    assert str(found.value) == f"{DOUBT}; asked again: {afterwards}"


@pytest.mark.parametrize("only", NOTHING_DONE)
def test_what_was_never_in_doubt_was_not_done(only: Exception):
    with pytest.raises(type(only)):
        outcome(only)


def test_at_the_deadline_the_doubt_is_told():
    with pytest.raises(errors.Indefinite):
        outcome(DOUBT, "never asked", seconds=0.0)
