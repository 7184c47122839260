"""Revocation ends exactly the open connections whose login would fail now."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from clusters.apiserver import SECRET, Served, login, refused, serve, until
from controller.api import messages, passwords
from controller.api.connection import Connection
from controller.api.messages import EntityPassword, EntityPasswords, ErrorResults
from controller.apiserver import revocation
from controller.apiserver.facade import Identity
from controller.apiserver.session import Session
from controller.apiserver.users import User
from dbaccessor import errors
from fakes import jumping_loop
from fakes.fake_domain import MODEL_UUID, Fakes, model

WEB = "11111111-aaaa-4333-8444-555555555555"


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(revocation, "_POLL_SECONDS", 0.02)


async def ends(connection: Connection) -> None:
    async with asyncio.timeout(5):
        assert "log in again" in await connection.until_over()
    await connection.close()


async def stays(connection: Connection) -> None:
    await connection.call("Pinger", 1, "Ping")
    await asyncio.sleep(0.1)
    await connection.call("Pinger", 1, "Ping")


def change(fakes: Fakes, **changes: Any) -> None:
    fakes.users.known["bob"] = replace(fakes.users.known["bob"], **changes)


@pytest.mark.parametrize(
    ("tag", "revoke"),
    [
        ("user-bob", lambda fakes: fakes.users.give("bob", "other")),
        ("user-bob", lambda fakes: change(fakes, disabled=True)),
        ("user-bob", lambda fakes: change(fakes, access="login")),
        ("user-bob", lambda fakes: fakes.users.known.pop("bob")),
        ("machine-1", lambda fakes: fakes.agents.give("machine-1", passwords.new_secret())),
        ("machine-1", lambda fakes: fakes.agents.kept.pop("machine-1")),
    ],
    ids=["reset", "disabled", "fewer rights", "removed", "enrolled anew", "machine removed"],
)
def test_revocation_ends_only_the_affected_connections(tmp_path: Path, tag: str, revoke: Callable[[Fakes], object]):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.users.give("bob", "pw")
        for agent in ("machine-0", "machine-1"):
            served.fakes.agents.give(agent, SECRET)
        others = [await served.enter(), await served.enter("machine-0", SECRET)]
        revoked = [await served.enter(tag, "pw" if tag == "user-bob" else SECRET) for _ in range(2)]
        revoke(served.fakes)
        for connection in revoked:
            await ends(connection)
        for connection in others:
            await stays(connection)
            await connection.close()

    serve(tmp_path, play)


def test_dead_model_or_removed_controller_ends_its_connections(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.models.known.append(model(WEB, "web"))
        own, web = await served.enter(model_uuid=MODEL_UUID), await served.enter(model_uuid=WEB)
        served.fakes.models.known[1] = model(WEB, "web", life="dying")
        await stays(web)  # A person can still watch how it ends.
        served.fakes.models.known[1] = model(WEB, "web", life="dead")
        await ends(web)
        async with await served.connect(model_uuid=WEB) as connection:
            await refused(connection.login(login("user-admin")), messages.MODEL_NOT_FOUND)
        await stays(own)
        served.fakes.controller.is_member = False
        await ends(own)

    serve(tmp_path, play)


def test_a_reset_password_cannot_be_changed_back_on_an_old_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(revocation, "_POLL_SECONDS", 3600)

    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        async with await served.enter() as old:
            served.fakes.users.give("admin", "reset")
            asked = EntityPasswords((EntityPassword("user-admin", "pw"),))
            answer = await old.call("UserManager", 3, "SetPassword", asked, ErrorResults)
            assert answer.results[0].error is not None
            assert "log in again" in answer.results[0].error.message
        await (await served.enter(secret="reset")).close()

    serve(tmp_path, play)


def test_password_change_keeps_only_its_own_connection(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        users = served.fakes.users
        write, written = users.set_password_hash, asyncio.Event()

        async def slow(*arguments: str, **options: Any) -> bool:
            done = await write(*arguments, **options)
            await written.wait()  # The new password is in force, and this connection does not know it yet.
            return done

        users.set_password_hash = slow  # type: ignore[method-assign]
        mine, other = await served.enter(), await served.enter()
        asked = EntityPasswords((EntityPassword("user-admin", "new"),))
        changing = asyncio.create_task(mine.call("UserManager", 3, "SetPassword", asked, ErrorResults))
        await ends(other)
        written.set()
        assert (await changing).results[0].error is None
        await stays(mine)
        await mine.close()

    serve(tmp_path, play)


def test_a_database_that_does_not_answer_ends_no_connection_and_delays_no_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(revocation, "_TIMEOUT_SECONDS", 0.1)

    async def play(served: Served) -> None:
        served.fakes.users.give("bob", "pw")
        served.fakes.agents.give("machine-0", SECRET)
        agent, user = await served.enter("machine-0", SECRET), await served.enter("user-bob")
        looks = 0

        async def hashes(_: str) -> dict[str, str]:
            nonlocal looks
            looks += 1
            if looks % 2:
                await asyncio.Event().wait()
            raise errors.NotReady("no leader")

        served.fakes.agents.secret_hashes = hashes  # type: ignore[method-assign]
        await until(lambda: looks > 2, "it was asked")
        change(served.fakes, disabled=True)
        await ends(user)
        await agent.call("Pinger", 1, "Ping")
        await agent.close()

    serve(tmp_path, play)


def test_a_removed_controller_ends_its_connections_while_its_database_does_not_answer(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("bob", "pw")
        user, asked = await served.enter("user-bob"), asyncio.Event()

        async def users() -> tuple[User, ...]:
            asked.set()
            return await asyncio.Future()

        served.fakes.users.users = users  # type: ignore[method-assign]
        await asked.wait()
        served.fakes.controller.is_member = False
        async with asyncio.timeout(revocation._TIMEOUT_SECONDS / 2):
            await ends(user)

    serve(tmp_path, play)


@pytest.mark.parametrize("tag", ["user-admin", "machine-0"])
def test_slow_check_spares_connections_with_a_newer_password(tmp_path: Path, tag: str):
    async def play(served: Served) -> None:
        fakes, is_user = served.fakes, tag == "user-admin"
        fakes.users.give("admin", SECRET)
        fakes.agents.give("machine-0", SECRET)
        mine = await served.enter(tag, SECRET)
        users, hashes = await fakes.users.users(), dict(fakes.agents.kept)
        owner, name, old = (fakes.users, "users", users) if is_user else (fakes.agents, "secret_hashes", hashes)
        read, asked, answer = getattr(owner, name), asyncio.Event(), asyncio.Event()

        async def slow(*_: str):
            setattr(owner, name, read)
            asked.set()
            await answer.wait()
            return old

        setattr(owner, name, slow)
        await asked.wait()
        new = passwords.new_secret()
        method = ("UserManager", 3, "SetPassword") if is_user else ("Agent", 3, "SetPasswords")
        await mine.call(*method, EntityPasswords((EntityPassword(tag, new),)), ErrorResults)
        later = await served.enter(tag, new)
        answer.set()
        for connection in (mine, later):
            await stays(connection)
            await connection.close()

    serve(tmp_path, play)


class ManyModels:
    """A hundred models with one logged-in agent each. `reads` names the model of each read of secrets."""

    def __init__(self):
        self.fakes, self.sessions, self.reads = Fakes(), set(), []
        self.fakes.models.known += [model(str(n), f"model-{n}") for n in range(100)]
        self.secrets = {str(n): {"machine-0": "hash"} for n in range(100)}
        self.fakes.agents.secret_hashes = self._read

    async def _read(self, uuid):
        self.reads.append(uuid)
        return self.secrets[uuid]

    @contextlib.asynccontextmanager
    async def followed(self):
        for uuid in self.secrets:
            session = Session(SimpleNamespace(address="10.0.0.9"), uuid, None, None, None, self.sessions, None)
            session._identity = Identity("machine-0", secret_hash="hash")
            session.revoke = functools.partial(self.sessions.discard, session)
            self.sessions.add(session)
        task = asyncio.create_task(revocation.watch_agents(self.fakes.domain, self.sessions))
        await asyncio.sleep(20.5)
        self.reads.clear()
        yield
        assert not task.done()
        task.cancel()

    def ended(self):
        return self.secrets.keys() - {session.model_uuid for session in self.sessions}


@pytest.fixture
def many(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(revocation, "_POLL_SECONDS", 1.0)
    return ManyModels()


def test_idle_models_are_polled_in_turn_for_unannounced_changes(many):
    async def play() -> None:
        async with many.followed():
            many.secrets["42"] = {}
            await asyncio.sleep(100)
            assert sorted(many.reads) == sorted(many.secrets)
            assert many.ended() == {"42"}

    jumping_loop.run(play())


def test_announced_change_is_found_within_a_second_despite_a_backlog(many):
    async def play() -> None:
        async with many.followed():
            many.fakes.models.machine_changes.update(many.secrets.keys())
            await asyncio.sleep(1)
            assert len(many.reads) < 10
            uuid = "50"
            many.secrets[uuid] = {}
            many.fakes.models.machine_changes[uuid] += 1
            await asyncio.sleep(1)
            assert many.ended() == {uuid}
            await asyncio.sleep(13)
            assert set(many.reads) == set(many.secrets), "the others are not forgotten"

    jumping_loop.run(play())


def test_the_agents_of_a_deleted_model_are_logged_out_within_a_second(many):
    async def play() -> None:
        async with many.followed():
            many.secrets["99"] = {}
            many.fakes.models.known.pop()
            await asyncio.sleep(1)
            assert many.ended() == {"99"}

    jumping_loop.run(play())
