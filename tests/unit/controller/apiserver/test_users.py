"""Users and their registrations, in the database and in a fake with the same contract."""

from __future__ import annotations

import asyncio

import pytest

from controller.api import passwords
from controller.apiserver.users import UserStore
from dbaccessor import errors
from fakes.fake_domain import FakeUsers
from fakes.sqlite_database import CONTROLLER, SqliteDatabase
from message_facts import with_facts


@pytest.fixture(params=[lambda: UserStore(SqliteDatabase(*CONTROLLER)), FakeUsers], ids=["rows", "fake"])
def users(request: pytest.FixtureRequest) -> UserStore:
    return request.param()


def test_new_store_has_only_admin_without_a_password(users: UserStore):
    async def play() -> None:
        (admin,) = await users.users()
        assert (admin.name, admin.access, admin.password_hash, admin.disabled) == ("admin", "superuser", None, False)
        assert admin.created.endswith("Z")
        assert await users.user("admin") == admin
        assert await users.user("nobody") is None

    asyncio.run(play())


def test_only_the_latest_registration_works_and_only_once(users: UserStore):
    async def play() -> None:
        assert not await users.register("admin", "s1", "h0")
        await users.open_registration("admin", "s1", 60)
        await users.open_registration("admin", "s2", 60)
        with pytest.raises(errors.Refused, match="no user nobody"):
            await users.open_registration("nobody", "s", 60)
        assert not await users.register("admin", "s1", "h1")
        assert not await users.register("nobody", "s2", "h1")
        assert await users.register("admin", "s2", "h2")
        assert not await users.register("admin", "s2", "h3")
        found = await users.user("admin")
        assert found is not None
        assert found.password_hash == "h2"

    asyncio.run(play())


def test_expired_registration_is_refused(users: UserStore):
    async def play() -> None:
        await users.open_registration("admin", "s", 0)
        assert not await users.register("admin", "s", "h")

    asyncio.run(play())


def test_set_password_hash_requires_the_current_hash(users: UserStore):
    async def play() -> None:
        await users.open_registration("admin", "s", 60)
        await users.register("admin", "s", "h1")
        assert not await users.set_password_hash("admin", "h3", instead_of="h2")
        assert not await users.set_password_hash("nobody", "h2", instead_of="h1")
        assert await users.set_password_hash("admin", "h2", instead_of="h1")
        assert await users.set_password_hash("admin", "h2", instead_of="h1"), "a repeat succeeds"
        found = await users.user("admin")
        assert found is not None
        assert found.password_hash == "h2"

    asyncio.run(play())


def test_users_are_added_disabled_enabled_and_removed_by_name():
    users = UserStore(SqliteDatabase(*CONTROLLER))

    async def state_of(name: str) -> str:
        return {user["name"]: user["state"] for user in await users.listed()}[name]

    async def play() -> None:
        for secret in ("s1", "s2"):  # The first answer may be lost.
            await users.add("ann", "login", secret, 60)
        assert await state_of("ann") == "not registered"
        assert not await users.register("ann", "s1", "h")
        assert await users.register("ann", "s2", "h")
        assert await state_of("ann") == "registered"
        with pytest.raises(errors.Refused, match="user ann already exists"):
            await users.add("ann", "login", "s", 60)

        await users.open_registration("ann", "s", 60)
        assert (await users.disable("ann"))["state"] == "disabled"
        with pytest.raises(errors.Refused, match="hactl enable-user ann"):
            await users.open_registration("ann", "s", 60)
        assert (await users.disable("ann", disabled=False))["state"] == "registered"
        assert not await users.register("ann", "s", "h2"), "disabling a user voids the open registration"

        assert (await users.remove("ann"))["state"] == "removed"
        for change in (users.remove, users.disable):
            with pytest.raises(errors.Refused, match=with_facts("no user ann", "admin")):
                await change("ann")
        await users.add("ann", "superuser", "s", 60)
        assert await state_of("ann") == "not registered"

    asyncio.run(play())


def test_one_superuser_is_always_left():
    users = UserStore(SqliteDatabase(*CONTROLLER))

    async def play() -> None:
        await users.add("ann", "login", "s", 60)
        await users.add("bob", "superuser", "s", 60)
        await users.disable("bob")
        for change in (users.remove, users.disable):
            with pytest.raises(errors.Refused, match=with_facts("admin", "last superuser", "hactl add-user")):
                await change("admin")
        assert (await users.disable("ann"))["state"] == "disabled", "another user"
        await users.disable("bob", disabled=False)
        for _ in range(2):  # The first answer may be lost.
            assert (await users.disable("admin"))["state"] == "disabled"
        await users.remove("admin")
        assert [user["name"] for user in await users.listed()] == ["ann", "bob"]

    asyncio.run(play())


def test_add_application_is_idempotent_and_sets_the_password():
    users = UserStore(SqliteDatabase(*CONTROLLER))

    async def play() -> None:
        added = await users.add_application("blog-7@relation", "s3cret")
        assert (added["access"], added["state"]) == ("login", "registered")
        found = await users.user("blog-7@relation")
        assert found is not None
        assert passwords.matches("s3cret", found.password_hash)
        assert await users.add_application("blog-7@relation", "s3cret") == added, "the first answer may be lost"
        assert await users.user("blog-7@relation") == found
        for name, password in (
            ("blog", "s3cret"),
            ("blog@other", "s3cret"),
            ("-@relation", "s3cret"),
            ("b@relation", ""),
        ):
            with pytest.raises(errors.Refused):
                await users.add_application(name, password)
        assert len(await users.users()) == 2

    asyncio.run(play())


def test_application_password_cannot_be_changed():
    users, name = UserStore(SqliteDatabase(*CONTROLLER)), "blog-7@relation"

    async def play() -> None:
        await users.add_application(name, "s3cret")
        found = await users.user(name)
        assert found is not None
        assert found.password_hash is not None
        for change in (
            users.open_registration(name, "s", 60),
            users.set_password_hash(name, "h", instead_of=found.password_hash),
        ):
            with pytest.raises(errors.Refused, match="to replace it, run `juju remove-relation`"):
                await change
        assert await users.user(name) == found

    asyncio.run(play())


@pytest.mark.parametrize("name", ["", "an n", "ann\n", "-ann", "ann@local", "ann@relation", "a" * 252])
def test_invalid_user_name_is_refused(name: str):
    with pytest.raises(errors.Refused, match="is not a valid user name"):
        asyncio.run(UserStore(SqliteDatabase(*CONTROLLER)).add(name, "login", "s", 60))


def test_register_after_indefinite_succeeds_once():
    database = SqliteDatabase(*CONTROLLER)
    store = UserStore(database)

    class Doubtful:
        async def run(self, fn, **told):
            result = await database.run(fn, **told)
            if not self.told:
                self.told = True
                raise errors.Indefinite("the connection ended")
            return result

        told = False

    async def play() -> None:
        await store.open_registration("admin", "s", 60)
        assert await UserStore(Doubtful()).register("admin", "s", "h")

    asyncio.run(play())


@pytest.mark.parametrize("afterwards", [errors.NotReady("no leader"), errors.NotLeader("another leads")])
def test_not_ready_or_not_leader_after_indefinite_raises_indefinite(afterwards: errors.DbAccessorError):
    trouble = iter([errors.Indefinite("the connection ended"), afterwards])

    class Leaderless:
        async def run(self, fn, **told):
            raise next(trouble)

    with pytest.raises(errors.Indefinite, match="the connection ended"):
        asyncio.run(UserStore(Leaderless()).set_password_hash("admin", "h", instead_of="h0"))
