"""In-memory fakes of controller.apiserver.domain, the state behind the API server."""

from __future__ import annotations

import functools
import time
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace

from controller.api import passwords, scopes
from controller.api.messages import Servers
from controller.apiserver.domain import Domain
from controller.apiserver.users import User
from controller.domain.addresses.published import Watcher
from controller.domain.models.listing import Entry, Watched
from controller.domain.models.model import Model
from dbaccessor import errors
from dbaccessor.epoch import Epoch

UUID = "11111111-2222-4333-8444-555555555555"
MODEL_UUID = "99999999-2222-4333-8444-555555555555"


class FakeUsers:
    """Initially contains only `admin`, who has not registered yet."""

    def __init__(self) -> None:
        self.known = {"admin": User("admin", "admin", "superuser", None, "2026-01-01T00:00:00Z")}
        self._open: dict[str, tuple[str, float]] = {}
        self.trouble: errors.DbAccessorError | None = None

    def give(self, name: str, password: str, access: str = "superuser", *, disabled: bool = False) -> None:
        kept = _hashed(password)
        self.known[name] = User(name, name.title(), access, kept, "2026-01-01T00:00:00Z", disabled)

    async def user(self, name: str) -> User | None:
        if self.trouble is not None:
            raise self.trouble
        return self.known.get(name)

    async def users(self) -> tuple[User, ...]:
        return tuple(self.known[name] for name in sorted(self.known))

    async def set_password_hash(self, name: str, hash: str, *, instead_of: str | None) -> bool:
        if not self._enabled(name) or self.known[name].password_hash not in (instead_of, hash):
            return False
        self.known[name] = replace(self.known[name], password_hash=hash)
        return True

    def _enabled(self, name: str) -> bool:
        return name in self.known and not self.known[name].disabled

    async def open_registration(self, name: str, secret_hash: str, valid_seconds: int) -> None:
        if not self._enabled(name):
            raise errors.Refused(f"there is no user {name}, or {name} is disabled")
        self._open[name] = secret_hash, time.time() + valid_seconds

    async def register(self, name: str, secret_hash: str, password_hash: str) -> bool:
        kept, until = self._open.get(name, ("", 0.0))
        if kept != secret_hash or until <= time.time():
            return False
        del self._open[name]
        return await self.set_password_hash(name, password_hash, instead_of=self.known[name].password_hash)


class FakeAgents:
    """Agents by tag, all in the controller model."""

    def __init__(self) -> None:
        self.kept: dict[str, str] = {}
        self.places: dict[str, str] = {}

    def give(self, tag: str, secret: str) -> None:
        self.kept[tag] = passwords.hash_secret(secret)

    async def secret_hash(self, model_uuid: str, tag: str) -> str | None:
        return (await self.secret_hashes(model_uuid)).get(tag)

    async def secret_hashes(self, model_uuid: str) -> dict[str, str]:
        return self.kept if model_uuid in ("", MODEL_UUID) else {}

    async def set_secret_hash(self, model_uuid: str, tag: str, hash: str, address: str, *, instead_of: str) -> bool:
        if await self.secret_hash(model_uuid, tag) not in (instead_of, hash):
            return False
        self.kept[tag] = hash
        self.places[tag] = address
        return True


def model(uuid: str, name: str, life: str = "alive") -> Model:
    return Model(uuid, name, "", life, "2026-01-01T00:00:00Z")


class FakeModels:
    """Initially contains only the controller model."""

    def __init__(self) -> None:
        self.known = [model(MODEL_UUID, "controller")]
        self.machine_changes: Counter[str] = Counter()

    async def watched(self) -> Watched:
        return {m.uuid: Entry(m, self.machine_changes[m.uuid]) for m in self.known}

    async def all(self) -> tuple[Model, ...]:
        return tuple(self.known)

    async def of(self, uuid: str) -> Model | None:
        return next((m for m in self.known if m.uuid == uuid or (not uuid and m.name == "controller")), None)


class FakeAddresses:
    """Two address lists that the test sets. Setting the agents' list wakes its watchers."""

    def __init__(self) -> None:
        self.agents: Servers = ()
        self.clients: Servers = ()
        self.watchers: set[Watcher] = set()

    def publish(self, *groups: list[str]) -> None:
        self.agents = self.clients = servers(*groups)
        self.changed()

    def changed(self) -> None:
        for watcher in self.watchers:
            watcher.due.set()

    async def for_agents(self) -> Servers:
        return self.agents

    async def for_clients(self) -> Servers:
        return self.clients

    def watch(self) -> Watcher:
        return Watcher(self.watchers)


class FakeConfig:
    """Accepts every key except `forbidden`."""

    def __init__(self) -> None:
        self.kept: dict[str, str] = {}

    async def config(self) -> Mapping[str, str]:
        return self.kept

    async def set(self, changes: Mapping[str, str]) -> None:
        if "forbidden" in changes:
            raise errors.Refused("forbidden is not a key of the controller's configuration")
        self.kept = {k: v for k, v in {**self.kept, **changes}.items() if v}


class FakeController:
    """A cluster of its own."""

    cluster_uuid = UUID
    name = "prod"

    def __init__(self, ca_cert: str = "") -> None:
        self._ca_cert = ca_cert
        self.own = Epoch(1, "a")
        self.is_member = True
        self.told: list[Epoch] = []

    def epoch(self) -> Epoch:
        return self.own

    def ca_cert(self) -> str:
        return self._ca_cert

    def note_newer_epoch(self, epoch: Epoch) -> None:
        self.told.append(epoch)


class Fakes:
    """All the fakes, and the Domain built from them."""

    def __init__(self, ca_cert: str = "") -> None:
        self.controller = FakeController(ca_cert)
        self.users = FakeUsers()
        self.agents = FakeAgents()
        self.models = FakeModels()
        self.addresses = FakeAddresses()
        self.config = FakeConfig()
        self.domain = Domain(self.controller, self.users, self.agents, self.models, self.addresses, self.config)


@functools.cache
def _hashed(password: str) -> str:
    return passwords.hash_password(password)


def servers(*groups: list[str]) -> Servers:
    """Convert one list of host:port strings per controller to the format that a login returns."""
    return tuple(tuple(scopes.host_port(text) for text in group) for group in groups)
