"""Reading wheels and archives in the forms that people build them, and checking their imports."""

import asyncio
import shutil
import zipfile

import pytest

from controller.plugins import import_check, wheels
from dbaccessor import errors
from samples import releases, wheel_files


@pytest.fixture
def dist(tmp_path):
    (tmp_path / "dist").mkdir()
    wheel_files.census(tmp_path / "dist")
    wheel_files.wheel(tmp_path / "dist", "My_Lib", "2", {"my_lib.py": ""}).rename(tmp_path / "dist" / "LIB.WHL")
    for other in ("README", "._LIB.WHL"):
        (tmp_path / "dist" / other).write_text("no wheel")
    return tmp_path / "dist"


@pytest.mark.parametrize("form", ["zip", "tar", "gztar", "xztar"])
def test_read_finds_the_wheels_in_an_archive(dist, tmp_path, form):
    shutil.move(shutil.make_archive(str(tmp_path / "all"), form, tmp_path, "dist"), tmp_path / "any name")

    assert sorted(map(str, wheels.read(tmp_path / "any name"))) == ["census 1", "my-lib 2"]


@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("absent", "no file"),
        ("dist", "is a directory"),
        ("dist/README", "is not a wheel"),
        ("twice.zip", "several wheels for census"),
        ("torn", "damaged"),
    ],
)
def test_read_refuses_with_the_cause(dist, tmp_path, name, cause):
    (tmp_path / "torn").write_bytes(wheel_files.census(dist, "2").read_bytes()[:300])
    shutil.make_archive(str(tmp_path / "twice"), "zip", dist)

    with pytest.raises(errors.Refused, match=cause):
        wheels.read(tmp_path / name)


def test_sizes_are_limited_packed_and_unpacked(tmp_path, monkeypatch):
    large = wheel_files.wheel(tmp_path, "a", "1", {"a.py": "#" * 100_000})
    monkeypatch.setattr(wheels, "MAX_UNPACKED_BYTES", 50_000)
    monkeypatch.setattr(wheels, "MAX_BYTES", 100)

    with pytest.raises(errors.Refused, match="more than"):
        wheels.read(large)
    with pytest.raises(errors.Refused, match="unpack to more than"):
        wheels.unpack([large.read_bytes()], tmp_path / "out")


def test_unpack_stays_inside_its_directory_and_moves_purelib_up(tmp_path):
    files = {"../up.py": "", "a-1.data/purelib/b.py": "", "a-1.data/scripts/run": ""}

    wheels.unpack([wheel_files.wheel(tmp_path, "a", "1", files).read_bytes()], tmp_path / "out")

    assert {path.name for path in (tmp_path / "out").iterdir()} == {"a-1.dist-info", "up.py", "b.py"}


def test_unpack_keeps_executable_bits_and_drops_setuid(tmp_path):
    made = wheel_files.wheel(tmp_path, "a", "1", {"a.py": ""})
    with zipfile.ZipFile(made, "a") as packed:
        tool = zipfile.ZipInfo("tool")
        tool.external_attr = 0o106777 << 16
        packed.writestr(tool, "#!/bin/sh\n")

    wheels.unpack([made.read_bytes()], tmp_path / "out")

    plain, tool = ((tmp_path / "out" / name).stat().st_mode & 0o7777 for name in ("a.py", "tool"))
    assert (plain & 0o111, tool) == (0, plain | (plain & 0o444) >> 2)


@pytest.mark.parametrize(
    ("statement", "cause"),
    [
        ("print('noise'); import absent", "^plugin census cannot be imported: ModuleNotFoundError"),
        ("import os; os.abort()", "caused its process to exit"),
        (None, "no wheel has an entry point"),
    ],
)
def test_the_import_check_refuses_with_the_cause(tmp_path, statement, cause):
    made = wheel_files.census(tmp_path, at_import=statement) if statement else wheel_files.wheel(tmp_path, "a", "1", {})
    wheels.unpack([made.read_bytes()], tmp_path / "out")

    with pytest.raises(errors.Refused, match=cause):
        asyncio.run(import_check.check(tmp_path / "out", needs_plugins=True))


def test_import_check_ignores_a_plugin_that_was_already_failing(tmp_path):
    broken = wheel_files.census(tmp_path, at_import="raise OSError(__file__)").read_bytes()
    wheels.unpack([broken], tmp_path / "running")
    wheels.unpack([broken, wheel_files.plugin(tmp_path, "other", "1").read_bytes()], tmp_path / "new")

    asyncio.run(import_check.check(tmp_path / "new", tmp_path / "running", needs_plugins=True))


def test_import_check_works_after_a_rollback_to_the_previous_release(tmp_path, monkeypatch):
    releases.extract(releases.COMMITS[releases.PREVIOUS], tmp_path, "lib")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "lib"))
    broken = wheel_files.wheel(tmp_path, "census", "1", {"census.py": "raise OSError('no such table')"})
    wheels.unpack([broken.read_bytes()], tmp_path / "new")
    (info,) = (tmp_path / "new").glob("*.dist-info")
    (info / "entry_points.txt").write_text("[ha_controller.manifolds]\ncensus = census:manifolds\n")
    (tmp_path / "running").mkdir()

    with pytest.raises(errors.Refused, match="no such table"):
        asyncio.run(import_check.check(tmp_path / "new", tmp_path / "running", needs_plugins=True))
