"""Agents' secrets, in the database and in a fake with the same contract."""

from __future__ import annotations

import asyncio

import pytest

from controller.domain.machines import agent_secrets, tables
from controller.domain.machines.agent_secrets import AgentSecrets
from controller.domain.models.model import Model
from fakes.fake_domain import MODEL_UUID, FakeAgents, model
from fakes.sqlite_database import MODEL, SqliteDatabase


class Models:
    """The controllers' model and another, each with a database."""

    def __init__(self) -> None:
        self.databases = {uuid: SqliteDatabase(*MODEL) for uuid in (MODEL_UUID, "web", "gone")}
        self.announced: list[str] = []

    async def announce_revoked_login(self, model: Model) -> None:
        self.announced.append(model.name)

    async def of(self, uuid: str) -> Model | None:
        known = {MODEL_UUID: ("controller", "alive"), "web": ("web", "alive"), "gone": ("gone", "dead")}
        name, life = known.get(uuid or MODEL_UUID, ("", ""))
        return model(uuid or MODEL_UUID, name, life) if name else None

    def database(self, model: Model) -> SqliteDatabase:
        return self.databases[model.uuid]


def real_agents() -> AgentSecrets:
    models = Models()
    for uuid, tag in ((MODEL_UUID, "machine-0"), ("gone", "machine-0")):
        asyncio.run(models.databases[uuid].run(lambda tx, tag=tag: agent_secrets.set_secret(tx, tag, "kept")))
    return AgentSecrets(models)


def fake_agents() -> FakeAgents:
    fake = FakeAgents()
    fake.kept["machine-0"] = "kept"
    return fake


@pytest.fixture(params=[real_agents, fake_agents], ids=["rows", "fake"])
def agents(request: pytest.FixtureRequest) -> AgentSecrets:
    return request.param()


def test_agent_secrets_are_scoped_to_their_model_and_replaceable(agents: AgentSecrets):
    async def play() -> None:
        assert await agents.secret_hash("", "machine-0") == "kept"
        assert await agents.secret_hash(MODEL_UUID, "machine-0") == "kept"
        assert await agents.secret_hash("web", "machine-0") is None
        assert await agents.secret_hash("gone", "machine-0") is None
        assert await agents.secret_hash("unknown", "machine-0") is None
        assert await agents.secret_hash("", "machine-1") is None
        assert await agents.set_secret_hash(MODEL_UUID, "machine-0", "fresh", "10.0.0.9", instead_of="kept")
        assert not await agents.set_secret_hash("web", "machine-0", "fresh", "10.0.0.9", instead_of="kept")
        assert not await agents.set_secret_hash("", "machine-1", "fresh", "10.0.0.9", instead_of="kept")
        assert await agents.secret_hash("", "machine-0") == "fresh"

    asyncio.run(play())


def test_only_the_agent_with_the_stored_secret_replaces_it(agents: AgentSecrets):
    async def play() -> None:
        assert await agents.set_secret_hash("", "machine-0", "fresh", "10.0.0.9", instead_of="kept")
        assert await agents.set_secret_hash("", "machine-0", "fresh", "10.0.0.9", instead_of="kept"), (
            "a repeat succeeds"
        )
        assert not await agents.set_secret_hash("", "machine-0", "late", "10.0.0.9", instead_of="kept")
        assert await agents.secret_hash("", "machine-0") == "fresh"
        assert await agents.set_secret_hash("", "machine-0", "next", "10.0.0.9", instead_of="fresh")

    asyncio.run(play())


def test_replaced_secret_is_announced_as_a_revoked_login():
    models = Models()
    agents = AgentSecrets(models)

    async def play() -> None:
        await models.databases["web"].run(lambda tx: agent_secrets.set_secret(tx, "machine-0", "first"))
        await agents.set_secret_hash("web", "machine-0", "own", "10.0.0.9", instead_of="wrong")
        assert models.announced == []
        await agents.set_secret_hash("web", "machine-0", "own", "10.0.0.9", instead_of="first")
        assert models.announced == ["web"]

    asyncio.run(play())


def test_manual_machine_starts_when_its_agent_replaces_the_secret():
    models = Models()
    database = models.databases["web"]
    agents = AgentSecrets(models)

    async def rows() -> list[tuple[object, ...]]:
        found = await database.run(lambda tx: tx.query("SELECT number, state, instance, address, reason FROM machine"))
        return [tuple(row) for row in found.rows]

    async def play() -> None:
        await database.run(lambda tx: tables.add(tx, ["u-0"], manual=True))
        await database.run(lambda tx: tables.add(tx, ["u-1"]))
        for tag in ("machine-0", "machine-1", "unit-x-0", "machine-00x"):
            await database.run(lambda tx, tag=tag: agent_secrets.set_secret(tx, tag, "first"))
            assert await agents.set_secret_hash("web", tag, "own", "::ffff:10.0.0.9", instead_of="first")
        provided = (1, "pending", "", "", "")
        assert await rows() == [(0, "started", "manual:10.0.0.9", "10.0.0.9", ""), provided], "the others are unchanged"
        await agents.set_secret_hash("web", "machine-0", "again", "fd00::9", instead_of="own")
        assert await rows() == [(0, "started", "manual:fd00::9", "fd00::9", ""), provided], "enrolled anew, elsewhere"
        await database.run(lambda tx: tables.remove(tx, [0]))
        await agents.set_secret_hash("web", "machine-0", "late", "10.0.0.9", instead_of="again")
        assert [row[1] for row in await rows()] == ["stopped", "pending"]

    asyncio.run(play())


def test_secret_hashes_are_cached_until_the_table_changes():
    models = Models()
    database = models.databases["web"]
    agents = AgentSecrets(models)

    async def play() -> None:
        assert await agents.secret_hashes("gone") == {}
        for sql, expected in (
            ("INSERT INTO agent_secret VALUES ('machine-0', 'first')", {"machine-0": "first"}),
            ("UPDATE agent_secret SET secret_hash = 'second'", {"machine-0": "second"}),
            ("DELETE FROM agent_secret", {}),
        ):
            await database.run(lambda tx, sql=sql: tx.execute(sql))
            assert await agents.secret_hashes("web") == expected
            assert await agents.secret_hashes("web") is await agents.secret_hashes("web")

    asyncio.run(play())


def test_concurrent_secret_lookups_share_one_query(monkeypatch: pytest.MonkeyPatch):
    models = Models()
    database = models.databases["web"]
    agents, reads, read = AgentSecrets(models), [], database.read

    def counted(sql, params=()):
        reads.append(params)
        return read(sql, params)

    async def play() -> None:
        for number in range(3):
            await database.run(lambda tx, n=number: agent_secrets.set_secret(tx, f"machine-{n}", f"secret-{n}"))
        monkeypatch.setattr(database, "read", counted)
        found = await asyncio.gather(*(agents.secret_hash("web", f"machine-{n}") for n in range(4)))
        assert found == ["secret-0", "secret-1", "secret-2", None]
        assert len(reads) == 1
        assert await agents.secret_hash("gone", "machine-0") is None

    asyncio.run(play())


def test_deleted_secret_has_no_hash():
    models = Models()
    database = models.databases["web"]

    async def play() -> None:
        await database.run(lambda tx: agent_secrets.set_secret(tx, "machine-0", "kept"))
        assert await AgentSecrets(models).secret_hash("web", "machine-0") == "kept"
        await database.run(lambda tx: tx.execute("DELETE FROM agent_secret"))
        assert await AgentSecrets(models).secret_hash("web", "machine-0") is None

    asyncio.run(play())
