"""What an install or a removal checks before it proposes a release."""

import asyncio

import pytest
from msgspec.structs import replace

from controller.plugins import wheels
from controller.plugins.folder import Folder
from controller.plugins.rollout import Release, Rollout
from controller.plugins.service import Packages
from dbaccessor import errors
from message_facts import with_facts
from samples import wheel_files


class Store:
    def __init__(self, *paths):
        self.contents = {wheel: content for path in paths for wheel, content in wheels.read(path).items()}
        self.rollout = Rollout(Release("old", tuple(self.contents)))

    async def read(self):
        return self.rollout

    async def content(self, wheel):
        return self.contents[wheel]

    async def change(self, change, new):
        self.rollout = change(self.rollout)
        return self.rollout


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ("", with_facts("census 2", "entry point", "manifolds", "ha_controller.jobs")),
        ("Requires-Dist: msgspec<0.1\n", "census 2 needs msgspec<0.1, but the controller's own"),
    ],
)
def test_install_refuses_a_version_that_cannot_work(tmp_path, fields, reason):
    packages = Packages(Store(wheel_files.census(tmp_path)), Folder(tmp_path))

    with pytest.raises(errors.Refused, match=reason):
        asyncio.run(packages.install("new", str(wheel_files.wheel(tmp_path, "census", "2", {}, fields))))


def test_incompatible_installed_wheel_does_not_block_another_install(tmp_path):
    packages = Packages(Store(wheel_files.wheel(tmp_path, "old", "1", {}, "Requires-Dist: absent\n")), Folder(tmp_path))

    rollout = asyncio.run(packages.install("new", str(wheel_files.census(tmp_path))))

    assert str(rollout.candidate) == "census 1, old 1"


def test_removal_takes_effect_immediately(tmp_path):
    packages = Packages(Store(wheel_files.census(tmp_path)), Folder(tmp_path))

    rollout = asyncio.run(packages.remove("new", ["census"]))

    assert (rollout.installed, rollout.candidate) == (Release("new"), None)


def test_install_re_enables_only_its_own_wheels(tmp_path):
    again, other = wheel_files.census(tmp_path), wheel_files.wheel(tmp_path, "other", "1", {})
    store = Store(again, other)
    store.rollout = replace(store.rollout, crashes={wheel.sha256: (1, 2, 3) for wheel in store.contents})

    rollout = asyncio.run(Packages(store, Folder(tmp_path)).install("new", str(again)))

    assert list(rollout.crashes) == [wheel.sha256 for wheel in wheels.read(other)]
