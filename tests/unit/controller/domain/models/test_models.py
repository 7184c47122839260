"""Valid model names and uuids, and how a model is found and added."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

import pytest

from controller.domain.models import model, service, store
from controller.domain.models.service import Models
from dbaccessor import errors
from fakes.sqlite_database import SqliteDatabase
from message_facts import with_facts

SCHEMA = Path(__file__).parents[5] / "lib/controller/schema/controller"


@pytest.mark.parametrize("name", ["a", "controller", "0", "a-b", "x" * 63, "deadbeef"])
def test_check_name_accepts_juju_model_names(name: str):
    assert model.check_name(name) == name


@pytest.mark.parametrize("name", ["", "A", "-a", "a_b", "a b", "ä", "x" * 64, "a\n", "../a"])
def test_check_name_refuses_other_names(name: str):
    with pytest.raises(errors.Refused, match="not a valid model name"):
        model.check_name(name)


def test_name_that_looks_like_a_uuid_is_refused_because_commands_accept_either():
    with pytest.raises(errors.Refused, match="looks like a UUID"):
        model.check_name(model.new_uuid())


def test_check_uuid_accepts_only_the_canonical_form():
    uuid = model.new_uuid()
    assert model.check_uuid(uuid) == uuid
    for wrong in (uuid.upper(), uuid.replace("-", ""), uuid[:-1], ""):
        with pytest.raises(errors.Refused, match="not a valid UUID"):
            model.check_uuid(wrong)


def test_model_is_found_by_uuid_and_defaults_to_the_controller():
    database = SqliteDatabase(*sorted(SCHEMA.glob("*.sql")))
    models = Models(cast(Any, SimpleNamespace(database=lambda _: database)))

    async def names(*uuids: str) -> list[str]:
        found = [await models.of(uuid) for uuid in uuids]
        return ["" if each is None else each.name for each in found]

    async def play() -> None:
        for name in ("controller", "web"):
            await database.run(lambda tx, name=name: store.add(tx, f"{name}-uuid", name, ""))
        assert await names("web-uuid", "controller-uuid", "") == ["web", "controller", "controller"]
        assert await names("web", "controller", "other") == ["", "", ""]

    asyncio.run(play())


def test_add_is_indefinite_if_the_new_database_is_not_ready(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(service, "run_idempotent", AsyncMock())
    models = Models(cast(Any, SimpleNamespace(database=lambda _: None)))
    models.make_database = AsyncMock(side_effect=errors.NotReady("no leader"))

    with pytest.raises(errors.Indefinite, match=with_facts("model web", "added", "not ready", "no leader")):
        asyncio.run(models.add("web"))
