"""Which containers the sweep for destroyed models deletes."""

import asyncio

from contracts.provider_contract import fresh
from controller.domain.providers.lxd import orphans
from controller.domain.providers.lxd.tags import Tags
from fakes import fake_lxd


def test_only_our_containers_of_models_that_were_destroyed_in_this_epoch_are_deleted():
    late = Tags("cluster", "destroyed", fresh(), "2-b")
    newest = Tags("cluster", "added after the read", fresh(), "2-b")
    kept = [
        Tags("cluster", "alive", fresh(), "2-b"),
        Tags("cluster", "lost by a restore", fresh(), "1-a"),
        Tags("another cluster", "its model", fresh(), "2-b"),
    ]

    async def story() -> set[str]:
        async def read_models() -> set[str]:
            lxd.add(newest.name, newest.config)
            return {"alive"}

        async with fake_lxd.served() as lxd:
            for tags in (late, *kept):
                lxd.add(tags.name, tags.config)
            await orphans.sweep(lxd.provider().project, "cluster", read_models, lambda: "2-b")
            return set(lxd.containers)

    assert asyncio.run(story()) == {tags.name for tags in (newest, *kept)}
