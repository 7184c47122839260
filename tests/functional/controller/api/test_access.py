"""Checks every cell of the access table in SECURITY.md on a running controller, before and after revocation."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import re
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from clusters.api_cluster import PORT, form, opened, register
from clusters.loopback import Cluster
from controller.api import connection, messages
from controller.api.agent import agent_conf
from controller.api.connection import Connection
from controller.api.messages import LoginParams, RPCError
from controller.api.scopes import HostPort
from controller.apiserver import facades
from controller.unit import unix_http
from dbaccessor import errors
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.network.tls.tls_contexts import Keyring
from demo import pace
from fakes.fake_domain import Fakes

ROOT = Path(__file__).parents[4]
# One harmless request for each facade, and for each method that has a cell of its own.
REQUESTS = {
    "Admin": (3, "RedirectInfo"),
    "Registration": (1, "Complete"),
    "Pinger": (1, "Ping"),
    "NotifyWatcher": (1, "Stop"),
    "Machiner": (5, "APIAddresses"),
    "Agent": (3, "SetPasswords"),
    "Controller": (11, "ControllerConfig"),
    "Controller.ConfigSet": (11, "ConfigSet"),
    "ModelManager": (9, "ListModels"),
    "Cloud": (7, "Clouds"),
    "UserManager": (3, "UserInfo"),
    "HighAvailability": (2, "Status"),
}

PAGES = {
    "metrics": b"ha_controller_engine_worker_running",
    "depengine": b'"api-server"',
    "cluster": b'"state":"serving"',
}


def cells() -> dict[str, dict[str, bool]]:
    """Return what the table allows, by kind of caller and then by name."""
    section = (ROOT / "SECURITY.md").read_text().partition("## Who can do what\n")[2].partition("\n*Anyone*")[0]
    head, _, *rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in section.split("\n") if line]
    allowed: dict[str, dict[str, bool]] = {kind: {} for kind in head[1:]}
    for names, *marks in rows:
        for name in re.findall(r"`([^`]+)`|(port \d+)", names):
            for kind, mark in zip(head[1:], marks, strict=True):
                allowed[kind]["".join(name)] = {"yes": True, "no": False}[mark]
    return allowed


@dataclass
class Caller:
    """A kind of caller, with its credentials and its open connection."""

    kind: str
    tag: str = ""
    secret: str = ""
    model: str = ""
    opened: Connection | None = None


class World:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.ca_cert = opened(cluster, 0).ca_cert
        self.context = connection.client_context(self.ca_cert)
        # What one without a login may do. Whoever is not let in may do no more, and is not asked again.
        self.anyone: dict[str, bool] = {}
        self.departed = False

    def ask(self, target: str, **document: Any) -> Any:
        status, answer = self.cluster.request(0, "POST", target, 20, document)
        assert status == 200, answer
        return answer

    async def user(self, name: str, access: str) -> Caller:
        kind = "superuser" if access == "superuser" else "user"
        self.ask("/users/add", user=name, access=access)
        await self.reset(name, "first")
        return Caller(kind, f"user-{name}", "first")

    def application(self, name: str) -> Caller:
        self.ask("/users/add-application", user=name, password="given")
        return Caller("user", f"user-{name}", "given")

    async def reset(self, name: str, password: str) -> None:
        await register(self.cluster, 0, opened(self.cluster, 0, name), password)

    def agent(self, model: str = "controller") -> Caller:
        machine = self.ask("/machines/add", uuids=[str(uuid.uuid4())], model=model, manual=True)["machines"][0]
        conf = agent_conf.parse(self.ask("/machines/enrol", number=machine["number"], model=model)["agent-conf"])
        return Caller("agent", conf.tag, conf.oldpassword, conf.model.removeprefix("model-"))

    async def connect(self, caller: Caller) -> Connection:
        """Connect, and log in if the caller has a login. Raises RPCError."""
        at = HostPort(self.cluster.address(0), PORT)
        made = await connection.connect(at, self.context, model_uuid=caller.model)
        try:
            if caller.tag:
                await made.login(LoginParams(auth_tag=caller.tag, credentials=caller.secret))
        except BaseException:
            await made.close()
            raise
        return made

    async def may(self, caller: Caller, name: str) -> bool:
        """Return whether the controller lets the caller use this name, on its open connection if it has one."""
        if name.startswith("/introspection/") and caller.tag:
            return (await asyncio.to_thread(self.page, caller, name))[0] == 200
        if caller.opened is None and caller.kind != "controller" and name in self.anyone:
            return self.anyone[name]
        if name.startswith(("/health", "/introspection/")):
            return (await asyncio.to_thread(self.page, caller, name))[0] == 200
        if name in REQUESTS:
            async with contextlib.AsyncExitStack() as stack:
                made = caller.opened or await stack.enter_async_context(await self.connect(Caller("anyone")))
                return await self.serves(made, name)
        if name == "port 17667":
            return PAGES["metrics"] in (await asyncio.to_thread(self.cluster.metrics, 0)).encode()
        if name.startswith("port"):
            return await self.has_certificate(caller)
        if name.endswith(".socket") or name == "/var/lib/ha-controller":
            return caller.kind == "controller" or not self.is_for_owner_only(name)
        raise AssertionError(f"nothing is known about {name}")

    async def serves(self, made: Connection, name: str) -> bool:
        version, method = REQUESTS[name]
        try:
            await made.call(name.partition(".")[0], version, method)
        except RPCError as error:
            return error.code != messages.UNAUTHORIZED
        return True

    def page(self, caller: Caller, path: str) -> tuple[int, bytes]:
        asked = urllib.request.Request(f"https://{self.cluster.address(0)}:{PORT}{path}")
        if caller.tag:
            basic = base64.b64encode(f"{caller.tag}:{caller.secret}".encode()).decode()
            asked.add_header("Authorization", f"Basic {basic}")
        try:
            with urllib.request.urlopen(asked, context=self.context, timeout=20) as answer:
                return answer.status, answer.read()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read()

    async def has_certificate(self, caller: Caller) -> bool:
        """Return whether the caller's certificate gives access to the database. Only controller machines have one."""
        shown = self.cluster.root / "tls-9"
        if caller.kind == "controller" and not shown.exists():
            assert self.cluster.authority is not None
            self.cluster.authority.write(shown, "9")
        keyring = Keyring(shown) if caller.kind == "controller" else None
        seconds = 5 if keyring and not self.departed else 0.2  # A refused one asks again until then.
        connector = OutsideConnector(lambda: {"0": self.cluster.address(0)}, keyring=keyring)
        try:
            made = await connector.to_leader(deadline=asyncio.get_running_loop().time() + seconds)
        except errors.NotReady:
            return False
        made.close()
        return True

    def is_for_owner_only(self, name: str) -> bool:
        folder = self.cluster.state_dir(0)
        modes = [folder.stat().st_mode]
        if name.startswith("/"):
            for path in folder.rglob("*"):
                with contextlib.suppress(FileNotFoundError):  # The running controller renames its temporary files.
                    modes.append(path.stat().st_mode)
        else:
            modes.append((folder / name).stat().st_mode)
        return not any(mode & 0o077 for mode in modes)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, 89, tls=True) as made:
        made.constants["controller.api.passwords._LOG2_N"] = 6  # Nobody guesses here.
        made.metrics_port = 17667
        yield made


def test_access_table_names_every_facade():
    served = set(facades.build(Fakes().domain, None).by_name)  # type: ignore[arg-type]

    assert {name.partition(".")[0] for name in REQUESTS} == served
    assert set(REQUESTS) <= set(cells()["anyone"])


def test_callers_have_the_documented_access_until_login_is_revoked(cluster: Cluster):
    form(cluster, 1)
    cluster.wait(lambda: cluster.metrics(0), "the metrics are served")
    table, anyone = cells(), Caller("anyone")

    async def rights(world: World, caller: Caller) -> dict[str, bool]:
        return {name: await world.may(caller, name) for name in table["anyone"]}

    async def play() -> None:
        world = World(cluster)
        world.anyone = await rights(world, anyone)
        assert world.anyone == table["anyone"]
        world.ask("/models/add", name="web")
        callers = {
            (access, how): await world.user(f"{access}-{how}", access)
            for access in ("login", "superuser")
            for how in ("reset", "disabled", "removed")
        }
        callers |= {("agent", how): world.agent() for how in ("reset", "removed")}
        callers["agent", "disabled"] = world.agent("web")
        callers |= {("application", how): world.application(f"{how}-7@relation") for how in ("disabled", "removed")}
        for caller in callers.values():
            caller.opened = await world.connect(caller)
        for caller in {who: caller for (who, _), caller in callers.items()}.values():
            assert await rights(world, caller) == table[caller.kind], caller
        pages = {path: world.page(callers["superuser", "reset"], f"/introspection/{path}")[1] for path in PAGES}
        assert all(content in pages[path] for path, content in PAGES.items())
        assert {name: True for name, may in table["controller"].items() if may} == {
            name: may for name, may in (await rights(world, Caller("controller"))).items() if may
        }

        for access in ("login", "superuser"):
            await world.reset(f"{access}-reset", "second")
            world.ask("/users/disable", user=f"{access}-disabled")
            world.ask("/users/remove", user=f"{access}-removed")
        world.ask("/users/disable", user="disabled-7@relation")
        world.ask("/users/remove", user="removed-7@relation")
        numbers = {how: int(callers["agent", how].tag.removeprefix("machine-")) for how in ("reset", "removed")}
        world.ask("/machines/enrol", number=numbers["reset"])
        world.ask("/machines/remove", numbers=[numbers["removed"]])
        world.ask("/models/destroy", model="web")
        cluster.configure([0], departed=["9"])
        world.departed = True

        async with asyncio.timeout(5 * pace.slowness()):
            for caller in callers.values():
                assert caller.opened is not None
                assert "log in again" in await caller.opened.until_over(), caller
        for caller in callers.values():
            assert caller.opened is not None
            await caller.opened.close()
            caller.opened = None
            with pytest.raises(RPCError, match="invalid entity name or password"):
                await world.connect(caller)
            assert await rights(world, caller) == table["anyone"], caller
        assert not await world.may(Caller("controller"), "port 17666")
        assert unix_http.request(cluster.state_dir(0) / unix_http.CONTROL, "GET", "/healthz")[0] == 200

    asyncio.run(play())
