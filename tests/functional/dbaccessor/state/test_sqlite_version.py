"""A fallback to the system's libdqlite never opens the engine's data with an older SQLite."""

import asyncio

import pytest

import dbaccessor
from dbaccessor import errors
from dbaccessor.dqlite import native


def start(folder, monkeypatch, *, pinned):
    """Return the error of a start. Without a configuration, an admitted start ends with NotReady."""
    monkeypatch.setattr(native.load(), "has_pinned_sqlite", pinned)
    with pytest.raises(errors.DbAccessorError) as raised:
        asyncio.run(dbaccessor.DbAccessor(folder, ready_seconds=0).__aenter__())
    return raised.value


@pytest.fixture(autouse=True)
def no_chosen_library(monkeypatch):
    native.load()
    monkeypatch.delenv(native.LIBRARY_VARIABLE, raising=False)


def test_fallback_starts_with_the_same_sqlite_but_not_with_an_older_one(tmp_path, monkeypatch):
    start(tmp_path, monkeypatch, pinned=True)
    assert type(start(tmp_path, monkeypatch, pinned=False)) is errors.NotReady
    record = tmp_path / "sqlite-version"
    record.write_text(f"{int(record.read_text()) + 1}\n")

    refusal = start(tmp_path, monkeypatch, pinned=False)

    assert type(refusal) is errors.LibraryTooOld
    assert f"the data in {tmp_path} may need SQLite 3." in str(refusal)
    assert "set HA_CONTROLLER_LIBDQLITE=" in str(refusal)


def test_a_chosen_library_and_a_rollback_of_the_engine_may_have_an_older_sqlite(tmp_path, monkeypatch):
    (tmp_path / "sqlite-version").write_text("3999000\n")

    monkeypatch.setenv(native.LIBRARY_VARIABLE, "libdqlite.so.0")
    assert type(start(tmp_path, monkeypatch, pinned=False)) is errors.NotReady
    monkeypatch.delenv(native.LIBRARY_VARIABLE)
    assert type(start(tmp_path, monkeypatch, pinned=True)) is errors.NotReady
