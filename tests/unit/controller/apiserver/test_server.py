"""The API server as agents and clients see it: logins, facades, watchers, plain HTTP and certificates."""

from __future__ import annotations

import asyncio
import base64
import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from clusters.apiserver import EVERYBODY, SECRET, Served, login, parsed, refused, serve, until
from controller.api import messages, passwords
from controller.api.connection import Connection, ConnectionEnded
from controller.api.dial import Kind, PeerError
from controller.api.messages import (
    EntityPassword,
    EntityPasswords,
    Epoch,
    ErrorResults,
    HostPortsResult,
    RegisterParams,
)
from dbaccessor import errors
from fakes.fake_domain import MODEL_UUID, UUID, model
from message_facts import has_facts
from samples.certificate_authority import TestAuthority


def test_user_login_returns_client_addresses_and_facades(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.addresses.clients = EVERYBODY
        async with await served.connect() as connection:
            result = await connection.login(login("user-admin"))
        assert connection.controller_id == "0"
        assert result.servers == EVERYBODY
        assert result.controller_tag == f"controller-{UUID}"
        assert result.epoch == Epoch(1, "a")
        assert result.ca_cert == served.ca_cert
        assert result.user_info is not None
        assert (result.user_info.identity, result.user_info.controller_access) == ("user-admin", "superuser")
        assert {f.name for f in result.facades} >= {"Controller", "ModelManager", "Cloud", "Pinger", "NotifyWatcher"}
        assert "Machiner" not in {f.name for f in result.facades}

    serve(tmp_path, play)


def test_agent_login_returns_agent_addresses_and_facades(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        served.fakes.addresses.agents = EVERYBODY[:1]
        served.fakes.addresses.clients = EVERYBODY
        async with await served.connect() as connection:
            result = await connection.login(login("machine-0", SECRET, nonce="x"))
            found = await connection.call("Machiner", 5, "APIHostPorts", None, HostPortsResult)
            await connection.call("Pinger", 1, "Ping")
        assert result.servers == found.servers == EVERYBODY[:1]
        assert result.user_info is None
        assert {f.name for f in result.facades} == {"Machiner", "Agent", "Pinger", "NotifyWatcher"}

    serve(tmp_path, play)


@pytest.mark.parametrize(
    ("tag", "secret"),
    [
        ("user-admin", "wrong"),
        ("user-admin", ""),
        ("user-admin", None),
        ("user-nobody", "pw"),
        ("user-locked", "pw"),
        ("machine-0", "wrong"),
        # Each process of a run collects for itself: a secret must not be part of a test's name.
        pytest.param("machine-9", SECRET, id="an unknown machine"),
        pytest.param("machine-../../etc", SECRET, id="no machine's name"),
        ("", "pw"),
        (None, None),
        ("application-x", "pw"),
        ("user-" + "x" * 10_000, "pw"),
    ],
)
def test_all_failed_logins_get_the_same_error(tmp_path: Path, tag: str | None, secret: str | None):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.users.give("locked", "pw", disabled=True)
        served.fakes.agents.give("machine-0", SECRET)
        async with await served.connect() as connection:
            said = await refused(connection.login(login(tag, secret)), messages.UNAUTHORIZED)
            assert said == "invalid entity name or password"
            said = await refused(connection.call("Pinger", 1, "Ping"), messages.UNAUTHORIZED)
            assert said == "not logged in: call Admin(3).Login first"

    serve(tmp_path, play)


def test_user_registers_once_before_the_first_login(tmp_path: Path):
    async def play(served: Served) -> None:
        await refused(served.enter(secret=""), messages.UNAUTHORIZED)
        await served.fakes.users.open_registration("admin", passwords.hash_secret(SECRET), 60)
        async with await served.connect() as connection:
            asked = RegisterParams(user="admin", secret=SECRET, password="new")
            wrong = RegisterParams(user="admin", secret=SECRET + "x", password="new")
            empty = RegisterParams(user="admin", secret=SECRET, password="")
            assert "not valid" in await refused(connection.call("Registration", 1, "Complete", wrong))
            assert "empty" in await refused(connection.call("Registration", 1, "Complete", empty), messages.NOT_VALID)
            await connection.call("Registration", 1, "Complete", asked)
            await refused(connection.call("Registration", 1, "Complete", asked), messages.UNAUTHORIZED)
            await connection.login(login("user-admin", "new"))

    serve(tmp_path, play)


def test_path_selects_the_model_and_unknown_models_are_refused(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        async with await served.connect(model_uuid=MODEL_UUID) as connection:
            result = await connection.login(login("user-admin"))
            assert result.model_tag == f"model-{MODEL_UUID}"
        async with await served.connect(model_uuid=UUID) as connection:
            await refused(connection.login(login("user-admin")), messages.MODEL_NOT_FOUND)

    serve(tmp_path, play)


@pytest.mark.parametrize(
    ("type", "version", "request_", "says"),
    [
        ("Admin", 2, "Login", 'unknown version (2) of interface "Admin"'),
        ("Admin", 3, "Logout", "no such request - method Admin(3).Logout is not implemented"),
        ("Registration", 9, "Complete", 'unknown version (9) of interface "Registration"'),
    ],
)
def test_unknown_version_or_method_before_login_is_not_implemented(
    tmp_path: Path, type: str, version: int, request_: str, says: str
):
    async def play(served: Served) -> None:
        async with await served.connect() as connection:
            assert await refused(connection.call(type, version, request_), messages.NOT_IMPLEMENTED) == says

    serve(tmp_path, play)


def test_refused_request_after_login_keeps_the_connection_open(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.users.give("guest", "pw", access="login")
        async with await served.enter() as connection:
            code = messages.NOT_IMPLEMENTED
            assert await refused(connection.call("Nope", 1, "Ping"), code) == 'unknown facade type "Nope"'
            assert "unknown version (7)" in await refused(connection.call("Pinger", 7, "Ping"), code)
            assert "Pinger(1).Pong is not" in await refused(connection.call("Pinger", 1, "Pong"), code)
            assert await refused(connection.call("Machiner", 5, "APIHostPorts"), messages.UNAUTHORIZED)
            assert "bad" not in await refused(connection.call("NotifyWatcher", 1, "Next", id="7"), messages.NOT_FOUND)
            await connection.call("Pinger", 1, "Ping")
        async with await served.enter("user-guest") as connection:
            asked = {"config": {"juju-mgmt-space": "x"}}
            await refused(connection.call("Controller", 11, "ConfigSet", asked), messages.UNAUTHORIZED)

    serve(tmp_path, play)


def test_facades_return_models_clouds_users_and_config(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.models.known.append(model("m-2", "web", life="dying"))
        served.fakes.addresses.clients = EVERYBODY
        async with await served.enter() as connection:

            async def ask(type: str, version: int, request: str, params: object = None) -> dict[str, object]:
                return await connection.call(type, version, request, params, dict[str, object])

            entity = {"entities": [{"tag": f"model-{MODEL_UUID}"}]}
            summaries = await ask("ModelManager", 9, "ListModelSummaries", {"user-tag": "user-admin", "all": False})
            assert [r["result"]["name"] for r in summaries["results"]] == ["controller", "web"]  # type: ignore
            info = await ask("Controller", 11, "ControllerAPIInfoForModels", entity)
            assert info["results"] == [
                {"addresses": ["10.0.0.1:17070", "10.0.0.2:17070", "[fd00::2]:17070"], "cacert": served.ca_cert}
            ]
            assert list((await ask("Cloud", 7, "Clouds"))["clouds"]) == ["cloud-ha-controller"]  # type: ignore
            users = await ask("UserManager", 3, "UserInfo", {"entities": None, "include-disabled": True})
            assert [r["result"]["username"] for r in users["results"]] == ["admin"]  # type: ignore

            await ask("Controller", 11, "ConfigSet", {"config": {"juju-mgmt-space": "mgmt", "audit": True}})
            found = (await ask("Controller", 11, "ControllerConfig"))["config"]
            assert {"juju-mgmt-space": "mgmt", "audit": "true", "controller-uuid": UUID}.items() <= found.items()  # type: ignore
            await ask("Controller", 11, "ConfigSet", {"config": {"juju-mgmt-space": ""}})
            assert "juju-mgmt-space" not in (await ask("Controller", 11, "ControllerConfig"))["config"]  # type: ignore
            for key in ("forbidden", "controller-uuid"):
                assert key in await refused(ask("Controller", 11, "ConfigSet", {"config": {key: "x"}}))

    serve(tmp_path, play)


def test_request_over_max_entities_is_refused(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        for facade, version, method in (
            ("Controller", 11, "ControllerAPIInfoForModels"),
            ("Controller", 11, "GetControllerAccess"),
            ("ModelManager", 9, "ModelInfo"),
            ("Cloud", 7, "Cloud"),
            ("UserManager", 3, "UserInfo"),
        ):
            about = {"entities": [{"tag": "user-admin"}] * messages.MAX_ENTITIES}
            async with await served.enter() as connection:
                answer = await connection.call(facade, version, method, about, dict[str, list[object]])
                assert len(answer["results"]) == messages.MAX_ENTITIES
                about["entities"].append({"tag": "user-admin"})
                said = await refused(connection.call(facade, version, method, about), messages.BAD_REQUEST)
                assert "entities" in said

    serve(tmp_path, play)


def test_users_and_agents_change_only_their_own_password(tmp_path: Path):
    fresh = passwords.new_secret()

    async def change(connection: object, type: str, version: int, request: str, tag: str, password: str) -> str:
        asked = EntityPasswords((EntityPassword(tag, password),))
        result = await connection.call(type, version, request, asked, ErrorResults)  # type: ignore[attr-defined]
        return "" if result.results[0].error is None else result.results[0].error.message

    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.agents.give("machine-0", SECRET)
        served.fakes.agents.give("machine-1", SECRET)
        async with await served.enter() as connection:
            assert await change(connection, "UserManager", 3, "SetPassword", "user-admin", "other") == ""
            refusal = await change(connection, "UserManager", 3, "SetPassword", "user-bob", "x")
            assert has_facts(refusal, "permission denied", "own password")
        async with await served.enter("machine-0", SECRET) as connection:
            refusal = await change(connection, "Agent", 3, "SetPasswords", "machine-1", fresh)
            assert has_facts(refusal, "permission denied", "own password")
            assert "characters" in await change(connection, "Agent", 3, "SetPasswords", "machine-0", "short")
            assert await change(connection, "Agent", 3, "SetPasswords", "machine-0", fresh) == ""
        await refused(served.enter(), messages.UNAUTHORIZED)
        await (await served.enter(secret="other")).close()
        await refused(served.enter("machine-0", SECRET), messages.UNAUTHORIZED)
        await (await served.enter("machine-0", fresh)).close()

    serve(tmp_path, play)


def test_agent_that_was_re_enrolled_meanwhile_cannot_replace_its_secret(tmp_path: Path):
    async def change(connection: Connection, password: str) -> str:
        asked = EntityPasswords((EntityPassword("machine-0", password),))
        result = await connection.call("Agent", 3, "SetPasswords", asked, ErrorResults)
        return "" if result.results[0].error is None else result.results[0].error.message

    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        async with await served.enter("machine-0", SECRET) as connection:
            first, second = passwords.new_secret(), passwords.new_secret()
            assert await change(connection, first) == ""
            assert await change(connection, second) == "", "the same connection may replace it again"
            served.fakes.agents.give("machine-0", "of the new agent.conf")
            assert "log in again" in await change(connection, first)
        await (await served.enter("machine-0", "of the new agent.conf")).close()

    serve(tmp_path, play)


def test_watcher_coalesces_changes_and_ends_with_stop(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        async with await served.enter("machine-0", SECRET) as connection:
            watch = await connection.watch("Machiner", 5, "WatchAPIHostPorts")
            waiting = asyncio.create_task(watch())
            await connection.call("Pinger", 1, "Ping")  # Answered beside the one that waits.
            assert not waiting.done()
            served.fakes.addresses.publish(["10.0.0.1:17070"])
            served.fakes.addresses.publish(["10.0.0.2:17070"])
            async with asyncio.timeout(5):
                await waiting
            again = asyncio.create_task(watch())
            await connection.call("Pinger", 1, "Ping")
            assert not again.done(), "one change was delivered twice"
            await connection.call("NotifyWatcher", 1, "Stop", id="1")
            assert "stopped" in await refused(again, messages.STOPPED)
        await until(lambda: not served.fakes.addresses.watchers, "no watcher is left")

    serve(tmp_path, play)


def test_watchers_of_a_connection_that_went_away_are_stopped(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        connection = await served.enter("machine-0", SECRET)
        watch = await connection.watch("Machiner", 5, "WatchAPIHostPorts")
        waiting = asyncio.create_task(watch())
        await connection.call("Pinger", 1, "Ping")
        connection._websocket.transport.abort()
        with pytest.raises(ConnectionEnded):
            await waiting
        await until(lambda: not served.fakes.addresses.watchers, "no watcher is left")
        await connection.close()

    serve(tmp_path, play)


@pytest.mark.parametrize("trouble", [errors.NotReady, errors.Overloaded])
def test_unavailable_database_gives_try_again_and_no_failed_login(tmp_path: Path, trouble):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.users.trouble = trouble("not now")
        async with await served.connect() as connection:
            for _ in range(20):
                said = await refused(connection.login(login("user-admin")), messages.TRY_AGAIN)
                assert "not now" in said
            served.fakes.users.trouble = None
            await connection.login(login("user-admin"))

    serve(tmp_path, play)


def test_login_with_a_newer_epoch_is_superseded_after_authentication(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        async with await served.connect() as connection:
            await refused(connection.login(login("user-admin", "wrong", epoch=Epoch(9, "z"))), messages.UNAUTHORIZED)
            assert served.fakes.controller.told == []
            said = await refused(connection.login(login("user-admin", epoch=Epoch(2, "b"))), messages.SUPERSEDED)
            assert "epoch 1" in said
            assert served.fakes.controller.told == [Epoch(2, "b")]
            await connection.login(login("user-admin", epoch=Epoch(1, "a")))

    serve(tmp_path, play)


def test_health_is_public_and_introspection_needs_a_superuser(tmp_path: Path):
    def basic(text: str) -> str:
        return f"Authorization: Basic {base64.b64encode(text.encode()).decode()}"

    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.users.give("guest", "pw", access="login")
        assert await served.get("/health") == (200, "ok\n")
        served.unwell = "there is no quorum"
        assert await served.get("/health?x=1") == (503, "there is no quorum\n")
        for page in ("metrics", "depengine", "cluster"):
            path = f"/introspection/{page}"
            assert (await served.get(path))[0] == 401
            assert (await served.get(path, basic("user-admin:wrong")))[0] == 401
            assert (await served.get(path, "Authorization: Bearer x"))[0] == 400
            assert (await served.get(path, "Authorization: Basic ä"))[0] == 400
            assert (await served.get(path, basic("user-guest:pw")))[0] == 403
            assert (await served.get(path, basic("user-admin:pw")))[0] == 200
        assert (await served.get("/introspection/metrics", basic("user-admin:pw")))[1] == "up 1\n"
        assert parsed((await served.get("/introspection/cluster", basic("user-admin:pw")))[1])["state"] == "serving"
        assert (await served.get("/nothing"))[0] == 404
        assert (await served.get("/api"))[0] == 426

    serve(tmp_path, play)


def test_new_certificate_is_served_and_open_connections_stay(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        before = await served.enter()
        other = TestAuthority()
        other.write(served.directory, "0")
        with pytest.raises(OSError, match="CERTIFICATE_VERIFY_FAILED"):
            await served.connect()
        served.ca_cert = other.current.certificate
        await (await served.enter()).close()
        await before.call("Pinger", 1, "Ping")
        await before.close()

    serve(tmp_path, play)


def test_certificate_is_valid_for_juju_apiserver(tmp_path: Path):
    async def play(served: Served) -> None:
        context = served.context
        context.check_hostname = True
        for name in ("juju-apiserver", "juju-app"):
            try:
                _, writer = await asyncio.open_connection("127.0.0.1", served.port, ssl=context, server_hostname=name)
            except ssl.SSLCertVerificationError:
                assert name == "juju-app"
            else:
                assert name == "juju-apiserver"
                writer.close()

    serve(tmp_path, play)


def test_missing_certificate_refuses_connections_and_is_reported(tmp_path: Path):
    async def play(served: Served) -> None:
        (served.directory / "cert.pem").unlink()
        (served.directory / "key.pem").unlink()
        assert served.server.report()["certificate"] == "cert.pem does not exist yet"
        with pytest.raises(OSError):
            await served.connect()
        assert served.server.report()["refused"] == {"no-certificate": 1}

    serve(tmp_path, play)


def test_certificate_without_a_controller_id_is_refused(tmp_path: Path):
    async def play(served: Served) -> None:
        served.authority.write(served.directory, "")
        served.certificate._keyring.controller_id = None
        with pytest.raises(PeerError, match="not to a controller") as raised:
            await served.connect()
        assert raised.value.kind is Kind.CERTIFICATE

    serve(tmp_path, play)


def test_stopping_server_closes_every_connection_with_a_reason(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        connections = [await served.enter("machine-0", SECRET) for _ in range(3)]
        stranger = await served.connect()
        assert served.server.report() | {"listening": []} == {
            "listening": [],
            "certificate": "ok",
            "connections": 3,
            "agents": 3,
            "not-logged-in": 1,
            "refused": {},
            "failed-logins": 0,
            "failed-logins-held-back": 0,
        }
        running = next(
            t for t in asyncio.all_tasks() if t.get_coro().__name__ == "run" and t is not asyncio.current_task()
        )  # type: ignore[union-attr]
        running.cancel()
        for connection in [*connections, stranger]:
            assert "this controller is stopping" in await connection.until_over()
            await connection.close()

    serve(tmp_path, play)


def test_contradictory_limits_are_refused():
    from controller.api.limits import Limits

    with pytest.raises(AssertionError):
        replace(Limits(), requests=1)


def test_a_silent_agent_is_absent_until_it_is_heard_again(tmp_path: Path):
    async def play(served: Served) -> None:
        served.fakes.agents.give("machine-0", SECRET)
        async with await served.enter("machine-0", SECRET, model_uuid=MODEL_UUID) as agent:
            (session,) = served.server._sessions
            session._stream.heard_at -= 11
            assert served.server.agents() == set()
            await (await agent._websocket.ping())
            assert served.server.agents() == {(MODEL_UUID, "machine-0")}

    serve(tmp_path, play)


def test_hand_over_names_the_whole_address_and_spares_users(tmp_path: Path):
    address = "[fd12:3456:789a:bcde:f012:3456:789a:bcde]:17070"

    async def play(served: Served) -> None:
        served.fakes.users.give("admin", "pw")
        served.fakes.agents.give("machine-0", SECRET)
        async with await served.enter() as user, await served.enter("machine-0", SECRET) as agent:
            served.server.hand_over(2, address)
            assert (await agent.until_over()).endswith(f"{messages.MOVE_TO}{address}")
            await user.call("Pinger", 1, "Ping")

    serve(tmp_path, play)
