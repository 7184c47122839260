"""The LXD provider on a fake server. tests/machines runs it on a real one."""

import asyncio

import pytest
from msgspec.structs import replace

from contracts import provider_contract
from contracts.provider_contract import SPEC, RetryingProvider, fresh
from controller.domain.providers.interface import Instance, NotDone, Refused, TryAgain
from controller.domain.providers.lxd import guest
from controller.domain.providers.lxd.tags import Tags
from fakes import fake_lxd


def play(story) -> None:
    async def with_server() -> None:
        async with fake_lxd.served() as lxd:
            await story(lxd)

    asyncio.run(with_server())


@pytest.mark.parametrize("check", provider_contract.CHECKS, ids=lambda check: check.__name__)
def test_lxd_provider_satisfies_the_contract(check):
    play(lambda lxd: check(lambda tag: RetryingProvider(lxd.provider(tag))))


def test_start_interrupted_at_any_request_is_completed_by_a_retry():
    async def story(lxd):
        provider = lxd.provider()
        await provider.start(fresh(), SPEC)
        # After a lost answer to a wait, the provider asks for the operation itself, and goes on.
        for step in [step for step, request in enumerate(lxd.requests, start=1) if "/wait" not in request]:
            lxd.containers.clear()
            lxd.unanswered = len(lxd.requests) + step
            uuid = fresh()
            with pytest.raises(TryAgain) as cut:
                await provider.start(uuid, SPEC)
            assert (cut.type is NotDone) == (not lxd.containers)

            started = await provider.start(uuid, SPEC)

            assert list(lxd.containers) == [started.id]
            assert started.id in lxd.installed

    play(story)


def test_a_container_with_our_name_but_without_our_tags_is_not_touched():
    async def story(lxd):
        uuid = fresh()
        lxd.add(Tags("cluster", "model", uuid).name, {})

        await lxd.provider().stop(uuid)
        with pytest.raises(Refused, match="exists without HA Controller's tags"):
            await lxd.provider().start(uuid, SPEC)

        assert {request.split()[0] for request in lxd.requests} == {"GET"}

    play(story)


def test_a_container_whose_host_is_down_is_listed_as_unreachable_and_its_requests_wait():
    async def story(lxd):
        uuid = fresh()
        started = await lxd.provider().start(uuid, SPEC)
        await lxd.provider("another model").start(fresh(), SPEC)
        lxd.add(fresh(), {})
        lxd.offline = set(lxd.containers)

        assert await lxd.provider().list() == (Instance(uuid, started.id, is_unreachable=True),)
        for request in (lxd.provider().start(uuid, SPEC), lxd.provider().stop(uuid)):
            with pytest.raises(TryAgain, match="check its host"):
                await request

        lxd.offline = set()
        assert await lxd.provider().list() == (Instance(uuid, started.id),)

    play(story)


def test_container_still_being_created_is_started_or_deleted_by_a_later_attempt():
    async def story(lxd):
        provider = lxd.provider()
        kept, removed = Tags("cluster", "model", fresh()), Tags("cluster", "model", fresh())
        for tags in (kept, removed):
            lxd.add(tags.name, tags.config)
        lxd.busy = set(lxd.containers)
        for request in (provider.start(kept.machine, SPEC), provider.stop(removed.machine)):
            with pytest.raises(TryAgain, match="busy") as refused:
                await request
            assert refused.type is not NotDone

        lxd.busy = set()
        await provider.start(kept.machine, SPEC)
        await provider.stop(removed.machine)

        assert set(lxd.containers) == lxd.installed == {kept.name}

    play(story)


def test_a_container_that_has_reported_itself_ready_counts_as_running():
    async def story(lxd):
        started = await lxd.provider().start(fresh(), SPEC)

        lxd.containers[started.id]["status"] = "Ready"

        assert await lxd.provider().start(started.uuid, SPEC) == started
        assert await lxd.provider().address(started.uuid) == started.address

    play(story)


def test_a_later_ipv4_address_is_preferred():
    async def story(lxd):
        lxd.addresses = {"inet6": "fd00::7"}
        started = await lxd.provider().start(fresh(), SPEC)

        lxd.addresses["inet"] = "10.0.0.7"

        assert (started.address, await lxd.provider().address(started.uuid)) == ("fd00::7", "10.0.0.7")

    play(story)


def test_an_operators_copy_of_our_container_is_not_listed():
    async def story(lxd):
        lxd.add("copy", Tags("cluster", "model", fresh()).config)

        assert await lxd.provider().list() == ()

    play(story)


def test_a_restored_copy_of_the_cluster_has_its_own_containers():
    async def story(lxd):
        uuid = fresh()
        original = await lxd.provider().start(uuid, SPEC)
        copy = lxd.provider(cluster="copy")

        assert await copy.list() == ()
        await copy.start(uuid, SPEC)
        await copy.stop(uuid)

        assert list(lxd.containers) == [original.id]

    play(story)


def test_a_server_with_another_certificate_gets_no_request():
    async def story(lxd):
        lxd.settings = replace(lxd.settings, server_cert=fake_lxd.key_pair()[0])

        with pytest.raises(NotDone, match="a certificate other than server-cert"):
            await lxd.provider().start(fresh(), SPEC)

        assert lxd.requests == []

    play(story)


@pytest.mark.parametrize("image", ["jammy", "2404", "ubuntu/jammy/cloud", "0123456789ab"])
def test_missing_image_is_named_in_the_error(image):
    async def story(lxd):
        lxd.settings = replace(lxd.settings, image=image)

        with pytest.raises(NotDone, match=f"has no image {image}: .*lxc image copy"):
            await lxd.provider().start(fresh(), SPEC)

    play(story)


def test_image_is_found_by_a_fingerprint_prefix():
    async def story(lxd):
        assert await lxd.provider().project.fingerprint(fake_lxd.FINGERPRINT[:12]) == fake_lxd.FINGERPRINT

    play(story)


@pytest.mark.parametrize("other", [{"architecture": "mips"}, {"type": "virtual-machine"}])
def test_image_of_the_wrong_kind_is_named_in_the_error(other):
    async def story(lxd):
        lxd.image |= other

        with pytest.raises(NotDone, match=r"the image noble is for a .*: change lxd-image"):
            await lxd.provider().start(fresh(), SPEC)

    play(story)


@pytest.mark.parametrize(("status", "error", "left"), [(guest.UNFIT, Refused, 0), (1, TryAgain, 1)])
def test_failed_installation_deletes_the_container_only_if_the_image_is_unsuitable(status, error, left):
    async def story(lxd):
        lxd.command_result = (status, "Traceback\nthe cause\n")

        with pytest.raises(error, match=": the cause"):
            await lxd.provider().start(fresh(), SPEC)

        assert len(lxd.containers) == left

    play(story)
