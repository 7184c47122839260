"""The LXD provider on a real LXD."""

import asyncio
from dataclasses import replace

import pytest

from contracts import provider_contract
from contracts.provider_contract import SPEC, RetryingProvider, fresh
from controller.domain.providers.interface import File, NotDone, Refused, Spec
from controller.domain.providers.lxd import provider as lxd
from controller.domain.providers.lxd.project import Project
from controller.domain.providers.lxd.rest import Rest
from system import real_lxd


@pytest.fixture
def provider(settings, cluster_uuid) -> lxd.LxdProvider:
    return lxd.LxdProvider(Project(Rest(settings)), settings.image, cluster_uuid, "model")


@pytest.mark.parametrize("check", provider_contract.CHECKS, ids=lambda check: check.__name__)
def test_the_lxd_provider_keeps_the_contract(provider, check):
    asyncio.run(check(lambda tag: RetryingProvider(replace(provider, model=tag))))


def test_a_repeated_start_boots_the_container_and_keeps_its_files(provider):
    uuid = fresh()
    name = asyncio.run(provider.start(uuid, Spec("m", (File("/var/lib/secret", "first"),)))).id
    real_lxd.lxc("stop", "--force", name)

    asyncio.run(provider.start(uuid, Spec("m", (File("/var/lib/secret", "late"),))))

    assert real_lxd.lxc("exec", name, "--", "cat", "/var/lib/secret").stdout == "first"


def test_a_missing_image_is_reported(provider):
    with pytest.raises(NotDone, match="has no image absent"):
        asyncio.run(replace(provider, image="absent").start(fresh(), SPEC))


def test_an_image_with_another_python_is_reported_and_leaves_no_container(provider, monkeypatch):
    monkeypatch.setattr(lxd, "ABI", "cpython-399")

    with pytest.raises(Refused, match=r"is not suitable: its Python is cpython-3.*needs cpython-399") as refused:
        asyncio.run(provider.start(fresh(), SPEC))

    assert provider.image in str(refused.value)
    assert not real_lxd.containers(provider.cluster)


def test_an_image_that_cannot_import_the_agent_is_reported(provider):
    with pytest.raises(Refused, match="is not suitable: ModuleNotFoundError"):
        asyncio.run(replace(provider, self_test=(lxd.PYTHON, "-c", "import absent")).start(fresh(), SPEC))
