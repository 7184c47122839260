"""What is behind the API, on rows: users, agents, settings, addresses; and fakes that keep the same promises."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path

import pytest

from apiserver import until
from controller.addresses import addressrows
from controller.addresses.addressrows import Published
from controller.addresses.controllerconfig import KEYS, ControllerConfig
from controller.addresses.published import PublishedAddresses, Watcher
from controller.api import passwords
from controller.api.messages import RPCError
from controller.api.scopes import HostPort
from controller.apiserver.users import UserStore
from controller.machines import agentsecrets, machinerows
from controller.machines.agentsecrets import AgentSecrets
from controller.models import store
from controller.models.model import Model
from dbaccessor import errors
from fakedomain import MODEL_UUID, FakeAgents, FakeConfig, FakeUsers, model
from sqlitedatabase import SqliteDatabase

LIB = Path(__file__).parents[4] / "lib"
CONTROLLER = [
    LIB / "dbaccessor/schema/0001-controller.sql",
    *sorted((LIB / "controller/schema/controller").glob("*.sql")),
]
MODEL = sorted((LIB / "controller/schema/model").glob("*.sql"))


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
        asyncio.run(models.databases[uuid].run(lambda tx, tag=tag: agentsecrets.set_secret(tx, tag, "kept")))
    return AgentSecrets(models)


def fake_agents() -> FakeAgents:
    fake = FakeAgents()
    fake.kept["machine-0"] = "kept"
    return fake


@pytest.fixture(params=[lambda: UserStore(SqliteDatabase(*CONTROLLER)), FakeUsers], ids=["rows", "fake"])
def users(request: pytest.FixtureRequest) -> UserStore:
    return request.param()


@pytest.fixture(params=[real_agents, fake_agents], ids=["rows", "fake"])
def agents(request: pytest.FixtureRequest) -> AgentSecrets:
    return request.param()


@pytest.fixture(params=[lambda: ControllerConfig(SqliteDatabase(*CONTROLLER)), FakeConfig], ids=["rows", "fake"])
def config(request: pytest.FixtureRequest) -> ControllerConfig:
    return request.param()


def test_there_is_one_user_to_begin_with_who_has_no_password(users: UserStore):
    async def play() -> None:
        (admin,) = await users.users()
        assert (admin.name, admin.access, admin.password_hash, admin.disabled) == ("admin", "superuser", None, False)
        assert admin.created.endswith("Z")
        assert await users.user("admin") == admin
        assert await users.user("nobody") is None

    asyncio.run(play())


def test_a_registration_works_once_and_the_last_one_counts(users: UserStore):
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


def test_a_registration_that_has_expired_is_not_open(users: UserStore):
    async def play() -> None:
        await users.open_registration("admin", "s", 0)
        assert not await users.register("admin", "s", "h")

    asyncio.run(play())


def test_a_password_is_replaced_only_in_place_of_the_one_in_force(users: UserStore):
    async def play() -> None:
        await users.open_registration("admin", "s", 60)
        await users.register("admin", "s", "h1")
        assert not await users.set_password_hash("admin", "h3", instead_of="h2")
        assert not await users.set_password_hash("nobody", "h2", instead_of="h1")
        assert await users.set_password_hash("admin", "h2", instead_of="h1")
        assert await users.set_password_hash("admin", "h2", instead_of="h1"), "twice is as once"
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
        with pytest.raises(errors.Refused, match="there is a user ann already"):
            await users.add("ann", "login", "s", 60)

        await users.open_registration("ann", "s", 60)
        assert (await users.disable("ann"))["state"] == "disabled"
        with pytest.raises(errors.Refused, match="hactl enable-user ann"):
            await users.open_registration("ann", "s", 60)
        assert (await users.disable("ann", disabled=False))["state"] == "registered"
        assert not await users.register("ann", "s", "h2"), "a string from before she was disabled"

        assert (await users.remove("ann"))["state"] == "removed"
        for change in (users.remove, users.disable):
            with pytest.raises(errors.Refused, match="there is no user ann; there are: admin"):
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
            with pytest.raises(
                errors.Refused, match="admin is the last superuser: first run `hactl add-user NAME --su"
            ):
                await change("admin")
        assert (await users.disable("ann"))["state"] == "disabled", "another user"
        await users.disable("bob", disabled=False)
        for _ in range(2):  # The first answer may be lost.
            assert (await users.disable("admin"))["state"] == "disabled"
        await users.remove("admin")
        assert [user["name"] for user in await users.listed()] == ["ann", "bob"]

    asyncio.run(play())


def test_an_application_s_user_can_log_in_at_once_and_is_added_once():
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


def test_the_password_of_an_application_s_user_stays_that_in_its_juju_secret():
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
def test_no_user_is_added_who_could_not_log_in(name: str):
    with pytest.raises(errors.Refused, match="is no user name"):
        asyncio.run(UserStore(SqliteDatabase(*CONTROLLER)).add(name, "login", "s", 60))


def test_a_registration_whose_commit_is_in_doubt_is_carried_out_once():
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
def test_a_doubt_stays_one_where_there_is_no_leader_to_ask_again(afterwards: errors.DbAccessorError):
    trouble = iter([errors.Indefinite("the connection ended"), afterwards])

    class Leaderless:
        async def run(self, fn, **told):
            raise next(trouble)

    with pytest.raises(errors.Indefinite, match="the connection ended"):
        asyncio.run(UserStore(Leaderless()).set_password_hash("admin", "h", instead_of="h0"))


def test_agents_are_known_in_their_model_alone_and_replace_their_secret(agents: AgentSecrets):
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


def test_only_the_agent_with_the_stored_secret_replaces_it(
    agents: AgentSecrets,
):
    async def play() -> None:
        assert await agents.set_secret_hash("", "machine-0", "fresh", "10.0.0.9", instead_of="kept")
        assert await agents.set_secret_hash("", "machine-0", "fresh", "10.0.0.9", instead_of="kept"), "twice is as once"
        assert not await agents.set_secret_hash("", "machine-0", "late", "10.0.0.9", instead_of="kept")
        assert await agents.secret_hash("", "machine-0") == "fresh"
        assert await agents.set_secret_hash("", "machine-0", "next", "10.0.0.9", instead_of="fresh")

    asyncio.run(play())


def test_a_replaced_secret_is_announced_so_that_other_connections_with_the_old_one_end():
    models = Models()
    agents = AgentSecrets(models)

    async def play() -> None:
        await models.databases["web"].run(lambda tx: agentsecrets.set_secret(tx, "machine-0", "first"))
        await agents.set_secret_hash("web", "machine-0", "own", "10.0.0.9", instead_of="wrong")
        assert models.announced == []
        await agents.set_secret_hash("web", "machine-0", "own", "10.0.0.9", instead_of="first")
        assert models.announced == ["web"]

    asyncio.run(play())


def test_a_manual_machine_has_started_when_its_agent_made_a_secret_of_its_own():
    models = Models()
    database = models.databases["web"]
    agents = AgentSecrets(models)

    async def rows() -> list[tuple[object, ...]]:
        found = await database.run(lambda tx: tx.query("SELECT number, state, instance, address, reason FROM machine"))
        return [tuple(row) for row in found.rows]

    async def play() -> None:
        await database.run(lambda tx: machinerows.add(tx, ["u-0"], manual=True))
        await database.run(lambda tx: machinerows.add(tx, ["u-1"]))
        for tag in ("machine-0", "machine-1", "unit-x-0", "machine-00x"):
            await database.run(lambda tx, tag=tag: agentsecrets.set_secret(tx, tag, "first"))
            assert await agents.set_secret_hash("web", tag, "own", "::ffff:10.0.0.9", instead_of="first")
        provided = (1, "pending", "", "", "")
        assert await rows() == [(0, "started", "manual:10.0.0.9", "10.0.0.9", ""), provided], "no other is moved by it"
        await agents.set_secret_hash("web", "machine-0", "again", "fd00::9", instead_of="own")
        assert await rows() == [(0, "started", "manual:fd00::9", "fd00::9", ""), provided], "enrolled anew, elsewhere"
        await database.run(lambda tx: machinerows.remove(tx, [0]))
        await agents.set_secret_hash("web", "machine-0", "late", "10.0.0.9", instead_of="again")
        assert [row[1] for row in await rows()] == ["stopped", "pending"]

    asyncio.run(play())


def test_all_hashes_are_read_again_only_after_a_change_however_it_was_made():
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


def test_agents_that_log_in_at_once_share_one_query_and_each_gets_its_own_secret(monkeypatch: pytest.MonkeyPatch):
    models = Models()
    database = models.databases["web"]
    agents, reads, read = AgentSecrets(models), [], database.read

    def counted(sql, params=()):
        reads.append(params)
        return read(sql, params)

    async def play() -> None:
        for number in range(3):
            await database.run(lambda tx, n=number: agentsecrets.set_secret(tx, f"machine-{n}", f"secret-{n}"))
        monkeypatch.setattr(database, "read", counted)
        found = await asyncio.gather(*(agents.secret_hash("web", f"machine-{n}") for n in range(4)))
        assert found == ["secret-0", "secret-1", "secret-2", None]
        assert len(reads) == 1
        assert await agents.secret_hash("gone", "machine-0") is None

    asyncio.run(play())


def test_a_withdrawn_secret_lets_nobody_in():
    models = Models()
    database = models.databases["web"]

    async def play() -> None:
        await database.run(lambda tx: agentsecrets.set_secret(tx, "machine-0", "kept"))
        assert await AgentSecrets(models).secret_hash("web", "machine-0") == "kept"
        await database.run(lambda tx: tx.execute("DELETE FROM agent_secret"))
        assert await AgentSecrets(models).secret_hash("web", "machine-0") is None

    asyncio.run(play())


def test_settings_are_set_and_unset_and_an_unknown_key_changes_nothing(config: ControllerConfig):
    async def read() -> Mapping[str, str]:
        return await config.config()

    async def play() -> None:
        assert await read() == {}
        await config.set({"juju-mgmt-space": "mgmt"})
        assert await read() == {"juju-mgmt-space": "mgmt"}
        with pytest.raises(errors.Refused, match="forbidden"):
            await config.set({"juju-mgmt-space": "other", "forbidden": "x"})
        assert await read() == {"juju-mgmt-space": "mgmt"}
        await config.set({"juju-mgmt-space": ""})
        assert await read() == {}

    asyncio.run(play())


def test_a_new_provider_is_announced_to_the_provisioners_of_all_models_that_had_machines():
    database = SqliteDatabase(*CONTROLLER)

    def announced() -> dict[str, int]:
        return dict(database.sqlite.execute("SELECT name, machine_changes FROM model"))

    async def play() -> None:
        for name in ("one", "other", "unused"):
            await database.run(lambda tx, name=name: store.add(tx, name, name, ""))
        for name in ("one", "other"):
            await database.run(lambda tx, name=name: store.announce_machine_changes(tx, name))
        await ControllerConfig(database).set({"juju-mgmt-space": "mgmt"})
        assert announced() == {"one": 1, "other": 1, "unused": 0}
        await ControllerConfig(database).set({"local-provider": "http://cloud:1"})
        assert announced() == {"one": 2, "other": 2, "unused": 0}

    asyncio.run(play())


def test_what_the_cluster_keeps_beside_the_settings_is_neither_told_nor_changed():
    database = SqliteDatabase(*CONTROLLER)
    database.sqlite.execute("INSERT INTO controller_config VALUES ('cluster-uuid', 'u')")

    async def play() -> None:
        settings = ControllerConfig(database)
        assert await settings.config() == {}
        assert set((await settings.all()).items()) == {(key, "") for key in KEYS}
        with pytest.raises(errors.Refused):
            await settings.set({"cluster-uuid": "x"})

    asyncio.run(play())


@pytest.fixture(autouse=True)
def short_looks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("controller.addresses.published._LOOK_SECONDS", 0.01)


class Cluster:
    """Two controllers that listen, and lists that the test publishes."""

    def __init__(self) -> None:
        self.database = SqliteDatabase(*CONTROLLER)
        for number in ("0", "1"):
            self.database.sqlite.execute(
                "INSERT INTO controller_node (controller_id, dqlite_node_id, name, dqlite_bind_address, generation)"
                " VALUES (?, ?, ?, ?, 1)",
                (number, f"7{number}", f"controller-{number}-7{number}", f"10.0.0.{number}"),
            )
        self.addresses = PublishedAddresses(self.database, 17070)

    async def publish(self, audience: str, revision: int, *hosts: str) -> None:
        servers = {str(n): (HostPort(host, 17071),) for n, host in enumerate(hosts)}
        await self.database.run(lambda tx: addressrows.publish(tx, audience, Published(servers, revision)))


def test_before_anything_is_published_each_controller_is_where_its_node_listens():
    async def play() -> None:
        cluster = Cluster()
        found = await cluster.addresses.for_clients()
        assert [[str(a) for a in group] for group in found] == [["10.0.0.0:17070"], ["10.0.0.1:17070"]]
        assert found == await cluster.addresses.for_agents()

    asyncio.run(play())


def test_each_audience_gets_its_list_with_types_and_scopes():
    async def play() -> None:
        cluster = Cluster()
        await cluster.publish(addressrows.AGENTS, 1, "10.0.0.1")
        await cluster.publish(addressrows.CLIENTS, 1, "8.8.8.8", "fd00::1")
        ((agents,),) = await cluster.addresses.for_agents()
        ((first,), (second,)) = await cluster.addresses.for_clients()
        assert (agents.host, agents.port, agents.scope) == ("10.0.0.1", 17071, "local-cloud")
        assert (first.scope, first.type) == ("public", "ipv4")
        assert (second.scope, second.type) == ("local-cloud", "ipv6")

    asyncio.run(play())


def test_those_who_watch_hear_of_the_agents_list_and_of_no_other(recwarn: pytest.WarningsRecorder):
    async def play() -> None:
        cluster = Cluster()
        await cluster.publish(addressrows.AGENTS, 1, "10.0.0.1")
        running = asyncio.create_task(cluster.addresses.run())
        watcher = cluster.addresses.watch()
        async with asyncio.timeout(5):
            await watcher.next()  # The first look may be news to anybody.
        waiting = asyncio.create_task(watcher.next())
        await cluster.publish(addressrows.CLIENTS, 5, "10.0.0.9")
        cluster.database.trouble = errors.NotReady("no leader")
        await asyncio.sleep(0.1)
        assert not waiting.done()
        await cluster.publish(addressrows.AGENTS, 2, "10.0.0.2")
        async with asyncio.timeout(5):
            await waiting
        watcher.stop()
        running.cancel()

    asyncio.run(play())


def test_notes_that_change_alone_are_seen_and_wake_nobody():
    async def play() -> None:
        cluster = Cluster()
        await cluster.publish(addressrows.AGENTS, 1, "10.0.0.1")
        running = asyncio.create_task(cluster.addresses.run())
        watcher = cluster.addresses.watch()
        async with asyncio.timeout(5):
            await watcher.next()
        waiting = asyncio.create_task(watcher.next())
        published = Published({"0": (HostPort("10.0.0.1", 17071),)}, 1, ("controller 0 has none there",))
        await cluster.database.run(lambda tx: addressrows.publish(tx, addressrows.AGENTS, published))
        await until(lambda: cluster.addresses.notes == published.notes, "the notes")
        assert not waiting.done()
        watcher.stop()
        running.cancel()
        await asyncio.gather(waiting, running, return_exceptions=True)

    asyncio.run(play())


def test_a_stopped_watcher_ends_whoever_waits_and_hears_of_nothing_more():
    async def play() -> None:
        watchers: set[Watcher] = set()
        watcher, other = Watcher(watchers), Watcher(watchers)
        waiting = asyncio.create_task(watcher.next())
        await asyncio.sleep(0)
        watcher.stop()
        with pytest.raises(RPCError, match="stopped"):
            await waiting
        other.stop()
        assert not watchers

    asyncio.run(play())
