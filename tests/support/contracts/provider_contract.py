"""The contract of a provider, as checks that any provider can run.

`python -m contracts.provider_contract URL` runs them on the local provider, from a host that can reach the service at
URL.
"""

from __future__ import annotations

import asyncio
import sys
import time
import uuid
from collections.abc import Awaitable, Callable

from controller.domain.providers.interface import Gone, Instance, Provider, Refused, Spec, TryAgain
from controller.domain.providers.local import LocalProvider

SPEC = Spec("machine-1")
_RETRY_SECONDS = 120
_PAUSE_SECONDS = 0.1
# Creates a provider whose instances have the given tag.
Maker = Callable[[str], Provider]


async def start_is_listed_and_idempotent(make: Maker) -> None:
    provider, one = make("a"), fresh()

    started = await provider.start(one, SPEC)

    assert started.uuid == one and started.id
    assert await provider.start(one, SPEC) == started
    assert await listed(provider) == [(one, started.id)]


async def concurrent_starts_create_one_instance(make: Maker) -> None:
    one = fresh()

    found: list[Instance] = await asyncio.gather(*(make("b").start(one, SPEC) for _ in range(8)))

    assert len(set(found)) == 1
    assert len(await make("b").list()) == 1


async def list_shows_only_instances_of_its_model(make: Maker) -> None:
    mine, other = fresh(), fresh()
    await make("c").start(mine, SPEC)
    await make("d").start(other, SPEC)

    assert [i.uuid for i in await make("c").list()] == [mine]
    by_model = await make("c").list_by_model()
    assert [[i.uuid for i in by_model[tag]] for tag in "cd"] == [[mine], [other]]


async def stop_ignores_instance_with_other_tags(make):
    owner, one = make("l"), fresh()
    started = await owner.start(one, SPEC)

    await make("m").stop(one)

    assert await listed(owner) == [(one, started.id)]
    assert await owner.start(one, SPEC) == started


async def stop_removes_the_instance_and_may_be_repeated(make: Maker) -> None:
    provider = make("n")
    one = fresh()
    await provider.start(one, SPEC)

    await provider.stop(one)

    assert await provider.list() == ()
    await provider.stop(one)


async def late_start_leaves_nothing_that_a_sweep_misses(make: Maker) -> None:
    provider = make("o")
    one = fresh()
    await provider.stop(one)

    late = await outcome(provider.start(one, SPEC))

    assert isinstance(late, Gone | Instance)
    assert await listed(provider) == ([] if isinstance(late, Gone) else [(one, late.id)])
    await provider.stop(one)
    assert await provider.list() == ()


async def stopped_instance_cannot_be_started_again(make: Maker) -> None:
    provider, one = make("e"), fresh()
    await provider.start(one, SPEC)

    await provider.stop(one)
    await provider.stop(one)

    assert await provider.list() == ()
    assert await refusal(provider.start(one, SPEC)) is Gone
    assert await provider.list() == ()


async def stop_before_start_prevents_the_start(make: Maker) -> None:
    provider, one = make("f"), fresh()

    await provider.stop(one)

    assert await refusal(provider.start(one, SPEC)) is Gone
    assert await provider.list() == ()


async def stop_during_start_leaves_no_instance(make: Maker) -> None:
    provider = make("g")
    for _ in range(5):
        one = fresh()
        starting = asyncio.create_task(outcome(provider.start(one, SPEC)))
        await asyncio.sleep(0)
        await provider.stop(one)
        await starting

        assert await provider.list() == ()
        assert await refusal(provider.start(one, SPEC)) is Gone


async def cancelled_start_can_be_repeated_with_one_instance(make: Maker) -> None:
    provider, one = make("h"), fresh()
    starting = asyncio.create_task(provider.start(one, SPEC))
    await asyncio.sleep(0.02)
    starting.cancel()
    await asyncio.wait([starting])

    started = await provider.start(one, SPEC)

    assert await listed(provider) == [(one, started.id)]


async def invalid_request_is_refused(make: Maker) -> None:
    assert await refusal(make("i").start("nonsense", SPEC)) is Refused
    assert await make("i").list() == ()


async def invalid_hostname_is_refused(make: Maker) -> None:
    assert await refusal(make("i").start(fresh(), Spec("Not A Host!"))) is Refused
    assert await make("i").list() == ()


async def provider_name_is_the_same_for_all_models(make: Maker) -> None:
    assert make("j").name == make("k").name != ""


CHECKS = (
    start_is_listed_and_idempotent,
    concurrent_starts_create_one_instance,
    list_shows_only_instances_of_its_model,
    stop_ignores_instance_with_other_tags,
    stop_removes_the_instance_and_may_be_repeated,
    late_start_leaves_nothing_that_a_sweep_misses,
    cancelled_start_can_be_repeated_with_one_instance,
    invalid_request_is_refused,
    provider_name_is_the_same_for_all_models,
)
# The `local` provider guarantees more than the contract: it remembers stops, and sets the hostname.
LOCAL_CHECKS = (
    *CHECKS,
    stopped_instance_cannot_be_started_again,
    stop_before_start_prevents_the_start,
    stop_during_start_leaves_no_instance,
    invalid_hostname_is_refused,
)


async def listed(provider: Provider) -> list[tuple[str, str]]:
    return [(instance.uuid, instance.id) for instance in await provider.list()]


def fresh() -> str:
    return str(uuid.uuid4())


async def outcome(work: Awaitable[object]) -> object:
    """Return the result, or the error that was raised."""
    (found,) = await asyncio.gather(work, return_exceptions=True)
    return found


async def refusal(work: Awaitable[object]) -> type:
    return type(await outcome(work))


class RetryingProvider:
    """Retries on retryable errors, as any caller that starts machines must, because a host can fail to boot."""

    def __init__(self, provider: Provider) -> None:
        self.name = provider.name
        self.stop = provider.stop
        self.list = provider.list
        self.list_by_model = provider.list_by_model
        self.address = provider.address
        self._provider = provider

    async def start(self, uuid: str, spec: Spec) -> Instance:
        deadline = time.monotonic() + _RETRY_SECONDS
        while time.monotonic() < deadline:
            try:
                return await self._provider.start(uuid, spec)
            except TryAgain as error:
                print(error, file=sys.stderr, flush=True)
            await asyncio.sleep(_PAUSE_SECONDS)
        return await self._provider.start(uuid, spec)


async def _main(url: str) -> None:
    for check in LOCAL_CHECKS:
        await check(lambda tag: RetryingProvider(LocalProvider(url, {"model": tag}, "the contract")))
        print(check.__name__, flush=True)


if __name__ == "__main__":
    asyncio.run(_main(sys.argv[1]))
