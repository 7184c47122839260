"""Creating, attaching and detaching a model's storage volumes."""

import re

import pytest

from localjuju import versions
from localjuju.storages import BadStorage, Range, StorageRequest, Storages, parse_range, parse_request

DATA = {"data": Range(0, 1)}


def test_parse_range_reads_charm_metadata():
    assert [parse_range(text) for text in (2, "0-1", "1-", "3+")] == [
        Range(2, 2),
        Range(0, 1),
        Range(1, None),
        Range(3, None),
    ]


def test_parse_request_takes_pool_count_and_size_in_any_order():
    assert parse_request("10G,lxd") == StorageRequest("lxd", 1, 10240)
    assert parse_request("3,512M") == StorageRequest("rootfs", 3, 512)
    with pytest.raises(BadStorage, match='pool "ebs" not found'):
        parse_request("ebs")


def test_optional_storage_is_provided_only_on_request():
    storages = Storages()

    storages.provide("app/0", DATA, {})
    storages.provide("app/1", DATA, {"data": StorageRequest("lxd", 1)})
    storages.provide("app/1", DATA, {"data": StorageRequest("lxd", 1)})

    assert [(s.id, s.unit) for s in storages.known.values()] == [("data/0", "app/1")]


def test_rootfs_storage_ends_with_its_unit_and_lxd_storage_can_be_reattached():
    storages = Storages()
    storages.provide("app/0", DATA, {"data": StorageRequest("rootfs", 1)})
    storages.provide("app/1", DATA, {"data": StorageRequest("lxd", 1)})

    storages.release("data/0")
    storages.release("data/1")

    assert list(storages.known) == ["data/1"]
    storages.check(["data/1"], DATA)


def test_invalid_storage_operations_are_refused():
    storages = Storages()
    needed = {"data": Range(1, 1)}
    storages.provide("app/0", needed, {"data": StorageRequest("lxd")})
    storages.provide("app/1", needed, {"data": StorageRequest("rootfs")})

    for refused, reason in (
        (lambda: storages.check(["data/0"], DATA), "attached to app/0"),
        (lambda: storages.check(["data/9"], DATA), "not found"),
        (lambda: storages.detach("data/0", needed), "requires storage data/0"),
        (lambda: storages.detach("data/1", DATA), "cannot be detached from its machine"),
        (lambda: storages.remove("data/0"), "detach it first"),
    ):
        with pytest.raises(BadStorage, match=reason):
            refused()


def locations_of_two_attachments(juju):
    storages = Storages(juju)
    storages.provide("app/0", DATA, {"data": StorageRequest("lxd", 1)})
    first = storages.get("data/0").location
    storages.release("data/0")
    storages.attach("data/0", "app/0")
    return first, storages.get("data/0").location


def test_juju_3_6_mounts_a_storage_by_its_id():
    assert set(locations_of_two_attachments(versions.JUJU_3_6)) == {"/var/lib/juju/storage/data/0"}


def test_juju_4_0_mounts_a_storage_at_a_new_uuid_each_time():
    first, second = locations_of_two_attachments(versions.JUJU_4_0)

    assert re.fullmatch(r"/var/lib/juju/storage/[0-9a-f-]{36}", first)
    assert first != second
