"""The engine uses the fallback SQLite only if the pinned one is unavailable, and only where that is permitted."""

import shutil
import sys

import pytest
from engine import __main__ as command
from engine import cache, download, manylinux, recipe, sources, toolchain
from engine.errors import BuildError, Unavailable

from message_facts import has_facts, with_facts


@pytest.fixture
def available(tmp_path, monkeypatch):
    """The downloadable sources, initially all but the pinned SQLite. A build only writes its SQLite's pin."""

    def obtain(source, _cache):
        if source not in downloadable:
            raise Unavailable(f"no {source}")
        return {}

    def build_engine(target, _begin, _files, sqlite, variant):
        (target / recipe.LIBRARY).write_text(f"{sqlite.checksum} {recipe._recipe_symbol(variant, sqlite)}")

    downloadable = {*sources.ALL, sources.FALLBACK_SQLITE} - {sources.SQLITE}
    for variable in (sources.SQLITE.variable, "HA_CONTROLLER_LIBDQLITE"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr(cache, "folder", lambda: tmp_path)
    monkeypatch.setattr(download, "obtain", obtain)
    monkeypatch.setattr(recipe, "_build_engine", build_engine)
    monkeypatch.setattr(toolchain, "check", lambda: None)
    monkeypatch.setattr(shutil, "which", lambda program: program)
    return downloadable


def test_the_fallback_is_announced_and_gives_way_to_the_pinned_sqlite(available):
    lines = []

    assert recipe.has_fallback_sqlite(recipe.build(lines.append, may_fall_back=True))
    assert has_facts("\n".join(lines), sources.FALLBACK_SQLITE, "security fixes", sources.SQLITE.variable)

    available.add(sources.SQLITE)
    assert not recipe.has_fallback_sqlite(recipe.build(may_fall_back=True))


def test_neither_a_packed_charm_nor_a_published_wheel_takes_a_cached_fallback(available, tmp_path, monkeypatch):
    recipe.build(may_fall_back=True)
    monkeypatch.setattr(sys, "argv", ["engine", str(tmp_path / "lib")])  # As in charmcraft.yaml.

    with pytest.raises(SystemExit, match="3"):
        command.main()
    with pytest.raises(Unavailable, match=with_facts(sources.SQLITE)):
        manylinux.build_wheel(tmp_path)

    assert not (tmp_path / "lib").exists()


def test_an_installed_fallback_is_up_to_date_until_the_pinned_source_is_named(available, tmp_path, monkeypatch):
    recipe.install(recipe.build(may_fall_back=True), tmp_path / "lib")
    assert recipe.is_installed(tmp_path / "lib", may_fall_back=True)
    assert not recipe.is_installed(tmp_path / "lib")

    monkeypatch.setenv(sources.SQLITE.variable, "/sqlite.zip")

    assert not recipe.is_installed(tmp_path / "lib", may_fall_back=True)


def test_without_tclsh_the_reason_names_its_package(available, monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda _: None)

    with pytest.raises(Unavailable, match=with_facts("tclsh", "package tcl", sources.SQLITE.variable)):
        recipe.build(may_fall_back=True)


def test_without_either_sqlite_the_reason_names_the_pinned_one(available):
    available.remove(sources.FALLBACK_SQLITE)

    with pytest.raises(Unavailable, match=f"^no {sources.SQLITE}$"):
        recipe.build(may_fall_back=True)


def test_a_wrong_given_source_fails_instead_of_falling_back(tmp_path, monkeypatch):
    monkeypatch.setenv(sources.SQLITE.variable, str(tmp_path / "missing"))

    with pytest.raises(BuildError, match="is not a file"):
        download.obtain_all([sources.SQLITE], tmp_path, {sources.SQLITE: sources.FALLBACK_SQLITE})


def test_the_fallback_has_every_patch_of_the_pinned_sqlite():
    pinned, fallback = (
        {patch.name for patch in (recipe._HERE / directory).iterdir()} for directory in recipe.SQLITE_PATCHES.values()
    )

    assert pinned <= fallback
