"""Which errors cause another attempt, and which error the caller gets at the end."""

from __future__ import annotations

import asyncio
import math
import time

import pytest

from dbaccessor import errors
from dbaccessor.client import retry

DOUBT = errors.Indefinite("the connection ended")
NOT_READY = errors.NotReady("no leader")
NOT_LEADER = errors.NotLeader("another leads")
REFUSED = errors.Refused("there is none")
NOTHING_DONE = [NOT_READY, NOT_LEADER, REFUSED, errors.Overloaded("full"), errors.ConstraintFailed("it is there")]


def outcome(*attempts: str | Exception, seconds: float = 60.0) -> str:
    """Return the result of these attempts, made one after another."""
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


def test_indefinite_is_retried_until_an_attempt_succeeds():
    assert outcome("done") == "done"
    assert outcome(DOUBT, DOUBT, "done") == "done"


@pytest.mark.parametrize("afterwards", NOTHING_DONE)
def test_not_ready_after_indefinite_raises_indefinite(afterwards: Exception):
    with pytest.raises(errors.Indefinite) as found:
        outcome(DOUBT, afterwards)

    assert found.value.__cause__ is afterwards
    assert str(found.value) == f"{DOUBT}; the retry failed: {afterwards}"


@pytest.mark.parametrize("only", NOTHING_DONE)
def test_definite_error_of_the_first_attempt_is_raised_unchanged(only: Exception):
    with pytest.raises(type(only)):
        outcome(only)


def test_indefinite_at_the_deadline_is_raised():
    with pytest.raises(errors.Indefinite):
        outcome(DOUBT, "never asked", seconds=0.0)


async def raise_next(failures: list[Exception]) -> str:
    if failures:
        raise failures.pop(0)
    return "done"


def test_an_attempt_that_has_done_nothing_is_repeated():
    assert asyncio.run(retry.Retries(math.inf).run(raise_next, [NOT_READY, NOT_LEADER])) == "done"


@pytest.mark.parametrize(
    "error", [DOUBT, REFUSED, errors.Overloaded("full"), errors.NotReady("slow", code=errors.NOT_RESENT)]
)
def test_any_other_error_ends_the_retries(error: Exception):
    with pytest.raises(type(error)):
        asyncio.run(retry.Retries(math.inf).run(raise_next, [error]))


def lost(error_class: type[errors.DbAccessorError], answered_at: float) -> errors.DbAccessorError:
    error = error_class("the connection ended")
    error.connection_loss = errors.ConnectionLoss(answered_at, time.monotonic())
    return error


def test_many_connections_to_one_dead_leader_count_as_one_loss():
    failures: list[Exception] = [lost(errors.NotReady, time.monotonic() - 1) for _ in range(4)]

    assert asyncio.run(retry.Retries(math.inf).run(raise_next, failures)) == "done"


@pytest.mark.parametrize("error_class", [errors.NotReady, errors.Indefinite])
def test_giving_up_after_lost_leaders_still_says_whether_the_call_may_have_happened(error_class):
    async def attempt() -> None:
        raise lost(error_class, time.monotonic())

    with pytest.raises(error_class, match="3 times"):
        asyncio.run(retry.Retries(math.inf, retry_on=(error_class,)).run(attempt))


def test_an_outer_run_gives_up_with_the_inner_one():
    answers = iter([True, False])
    retries = retry.Retries(math.inf, given_up=lambda: next(answers))

    with pytest.raises(errors.NotReady):
        asyncio.run(retries.run(retries.run, raise_next, [NOT_READY]))


def test_a_last_attempt_that_runs_out_of_time_reports_the_replacement_that_it_waited_for():
    replacement = errors.NotReady(errors.BEING_REPLACED, code=errors.INTERRUPT)
    failures = [errors.NotReady("no leader could be reached"), replacement]

    async def attempt():
        raise failures.pop()

    with pytest.raises(errors.NotReady, match=errors.BEING_REPLACED):
        asyncio.run(retry.Retries(float("inf"), given_up=lambda: not failures).run(attempt))
