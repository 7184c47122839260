"""A machine for running the charm under ops.testing, with temporary paths, a fake systemd and a fake controllerd.

Only the process boundaries are faked: systemd's commands, Juju's goal-state, and controllerd behind its real sockets.
All of the charm's own code runs unmodified.
"""

import contextlib
import dataclasses
import datetime
import ipaddress
import json
import os
import sys
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

import msgspec
import pytest
from charmlibs import systemd
from ops import testing

import charm
import control_socket
import hook_facts
import installed_copy
import paths
import workload
from addresses import local_addresses
from addresses.local_addresses import LocalAddresses
from backup import schedule
from controller.unit import confinement, unix_http
from db_cluster import AppBag, UnitBag
from dbaccessor import conf
from dbaccessor.member.policy import headline
from dbaccessor.network.tls import signing
from dbaccessor.support import compatible_versions
from fakes.application_databases import FakeDatabases
from refresh import restarts
from removal import handover
from samples.statuses import typed
from tls import certificate_secret, certificates
from topology import Goal

APP = "control"
JUJU_VERSION = "4.0.12"
_USER_VERBS = ("add", "add-application", "disable", "enable", "remove")


class FakeSystemd:
    """The subset of systemctl that the charm uses."""

    SystemdError = systemd.SystemdError

    def __init__(self) -> None:
        self.running = False
        self.refuses = False
        self.calls: list[str] = []

    def daemon_reload(self) -> bool:
        self.calls.append("daemon-reload")
        return True

    def service_running(self, _: str) -> bool:
        return self.running

    def service_start(self, name: str) -> bool:
        self._do("start", name)
        self.running = True
        return True

    def service_restart(self, name: str) -> bool:
        self._do("restart", name)
        self.running = True
        return True

    def service_stop(self, name: str) -> bool:
        self._do("stop", name)
        self.running = False
        return True

    def _do(self, verb: str, name: str) -> None:
        if self.refuses:
            raise systemd.SystemdError(f"{verb} failed")
        self.calls.append(f"{verb} {name}")


class FakeControllerd:
    """Serves controllerd's two sockets while it is used as a context manager."""

    def __init__(self, state_dir: Path) -> None:
        self._state_dir = state_dir
        self.status: dict[str, object] = {"state": "waiting", "reason": "no address yet"}
        self.db_state: dict[str, object] | None = None
        self.leave: tuple[int, dict[str, object]] = (200, {"left": True, "reason": "removed by the leader"})
        self.rebuilt: dict[str, object] = {"done": False, "reason": "the cluster has a quorum"}
        self.asked_to_rebuild: list[object] = []
        self.switched_over: dict[str, object] = {"done": True, "reason": "controller-1-17 leads now"}
        self.registration: tuple[int, dict[str, object]] = (200, {"registration": "hac1_secret", "user": "admin"})
        self.users = [
            {"name": "admin", "access": "superuser", "state": "registered", "created": "2026-01-01T00:00:00Z"}
        ]
        self.users_trouble: tuple[int, dict[str, object]] | None = None  # The error response for listing users.
        self.databases = FakeDatabases()
        self.changed_users: list[tuple[str, dict[str, str]]] = []
        self.client_details: tuple[int, dict[str, object]] = (
            200,
            {"controller-uuid": "u-1", "api-endpoints": ["10.0.0.4:17070"], "ca-cert": "PEM", "digest": "d1"},
        )
        self.jobs: list[dict[str, str]] = []
        self.drain_reasons: list[str] = []  # Each POST /drain gets the next one.
        self.drain_state: dict[str, object] = {}
        self.rollout: dict[str, object] = {}
        self.requests: list[str] = []
        self.shown: list[dict[str, object]] = []  # What the hooks display in `juju status`.
        self.serves_after = 0  # Start serving after this many status requests, or never if 0.
        self._servers = contextlib.ExitStack()

    def serve(self, *, leader: str | None = "0", members: int = 1, here: int = 0) -> None:
        """Start serving as a member of a healthy cluster of this size, by default as the first member."""
        self.status = {
            "state": "serving",
            "version": compatible_versions.OLDEST,
            "dqlite-version": "1.18.7",
            "conf": {"generation": 1, "problem": None},
            "cluster": {
                "uuid": "u-1",
                "epoch": {"number": 1, "tag": "9f"},
                "leader": leader,
                "health": "healthy",
                "ha": members > 2,
                "may-lose": (members - 1) // 2,
                "members": [
                    {
                        "controller-id": str(n),
                        "role": "voter",
                        "leader": str(n) == leader,
                        "answers": True,
                        "here": n == here,
                    }
                    for n in range(members)
                ],
            },
        }
        self.db_state = {
            "cluster-uuid": "u-1",
            "epoch": {"number": 1, "tag": "9f"},
            "controller-id": str(here),
            "role": "voter",
            "last-index": 17,
            "voters": [str(n) for n in range(members)],
        }

    def __enter__(self) -> "FakeControllerd":
        control = {
            ("GET", "/status"): self._handler("GET /status", lambda: (200, with_headline(self.status))),
            ("GET", "/db-state"): self._handler(
                "GET /db-state", lambda: (404, {}) if self.db_state is None else (200, self.db_state)
            ),
            ("POST", "/shown"): self._keep_shown,
            ("POST", "/unit-leaves"): self._handler("POST /unit-leaves", lambda: (204, {})),
            ("POST", "/leave"): self._handler("POST /leave", lambda: self.leave),
            ("POST", "/jobs"): self._handler("POST /jobs", lambda: (200, {"jobs": self.jobs})),
            ("GET", "/drain"): lambda _: (200, "application/json", json.dumps(self.drain_state).encode()),
            ("POST", "/drain"): self._handler(
                "POST /drain", lambda: (200, {"reason": self.drain_reasons.pop(0) if self.drain_reasons else None})
            ),
            ("POST", "/rebuild"): self._rebuild,
            ("POST", "/switchover"): self._handler("POST /switchover", lambda: (200, self.switched_over)),
            ("POST", "/registration"): self._handler("POST /registration", lambda: self.registration),
            ("GET", "/users"): self._handler("GET /users", lambda: self.users_trouble or (200, {"users": self.users})),
            ("GET", "/workers"): self._handler("GET /workers", lambda: (200, self.rollout)),
            **self.databases.routes(),
            ("GET", "/client-details"): self._handler("GET /client-details", lambda: self.client_details),
        }
        control |= {("POST", f"/users/{verb}"): self._user_changer(verb) for verb in _USER_VERBS}
        nudge = {("POST", "/reload"): self._handler("POST /reload", lambda: (204, {}))}
        for name, routes in ((unix_http.CONTROL, control), (unix_http.CONFIG_CHANGE, nudge)):
            self._servers.enter_context(unix_http.serving(self._state_dir / name, routes))
        return self

    def __exit__(self, *_: object) -> None:
        self._servers.close()

    def _keep_shown(self, body: bytes) -> unix_http.Response:
        self.shown.append(json.loads(body))
        return 204, "text/plain", b""

    def _rebuild(self, body: bytes) -> unix_http.Response:
        self.asked_to_rebuild.append(json.loads(body))
        return 200, "application/json", json.dumps(self.rebuilt).encode()

    def _user_changer(self, verb: str) -> unix_http.Handler:
        def handle(body: bytes) -> unix_http.Response:
            wanted = json.loads(body)
            self.changed_users.append((verb, wanted))
            self.users = [user for user in self.users if verb != "remove" or user["name"] != wanted["user"]]
            if verb == "add-application":
                self.users.append({"name": wanted["user"], "access": "login", "state": "registered", "created": ""})
            changed = self.registration[1] if verb == "add" else {"name": wanted["user"], "state": verb}
            return 200, "application/json", json.dumps(changed).encode()

        return handle

    def _handler(self, name: str, answer: Callable[[], tuple[int, object]]) -> unix_http.Handler:
        def handle(_: bytes) -> unix_http.Response:
            self.requests.append(name)
            if self.requests.count("GET /status") == self.serves_after > 0:
                self.serve()
            code, body = answer()
            return code, "application/json", b"" if code == 204 else json.dumps(body).encode()

        return handle


def with_headline(status: dict[str, object]) -> dict[str, object]:
    """Return the document with the headline that controllerd adds to it."""
    return {**status, "headline": msgspec.to_builtins(headline.summarize(typed(status)))}


class Machine:
    """One unit of the charm, with its machine and the surrounding fakes."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root = root
        self.state_dir = root / "state"
        self.state_dir.mkdir(mode=0o700)
        self._given: dict[str, str] = {}
        self.systemd = FakeSystemd()
        self.timer = FakeSystemd()
        self.controllerd = FakeControllerd(self.state_dir)
        self.goal: Goal | None = Goal(frozenset({f"{APP}/0"}))
        self.own_addresses = LocalAddresses()
        self.asked_for_hooks = 0
        self.charm_dir = root / "charm"
        self.keep_key(KEY, REQUEST)
        (self.charm_dir / "lib" / "controller").mkdir(parents=True)
        (self.charm_dir / "lib" / "controller" / "daemon.py").write_text("version = 1\n")
        (self.charm_dir / "venv" / "bin").mkdir(parents=True)
        (self.charm_dir / "venv" / "bin" / "python").symlink_to(os.path.realpath(sys.executable))
        self.be_unit(0)
        monkeypatch.setattr(paths, "STATE_DIR", self.state_dir)
        monkeypatch.setattr(paths, "UNIT_FILE", root / "system" / "ha-controller.service")
        monkeypatch.setattr(paths, "CODE_DIR", root / "code")
        monkeypatch.setattr(paths, "NEXT_UNIT_FILE", root / "code" / "next.service")
        monkeypatch.setattr(installed_copy, "_try_start", lambda _: None)
        monkeypatch.setattr(installed_copy, "_sync_file_system", lambda _: None)
        monkeypatch.setattr(paths, "HACTL", root / "bin" / "hactl")
        monkeypatch.setattr(paths, "START_PERMIT", root / "run" / "start-permit")
        monkeypatch.setattr(paths, "JOBS_SOCKET", root / "run" / "jobs.socket")
        monkeypatch.setattr(paths, "JOBS_DIR", root / "jobs")
        monkeypatch.setattr(paths, "JOBS_TMP_LINK", root / "job-tmp")
        monkeypatch.setattr(paths, "NEEDRESTART", root / "needrestart.conf")
        monkeypatch.setattr(confinement, "DROP_IN", root / "run" / "unconfined.conf")
        monkeypatch.setattr(paths, "BACKUPS", root / "backups")
        monkeypatch.setattr(paths, "S3_ACCESS", root / "etc" / "s3.json")
        monkeypatch.setattr(workload, "systemd", self.systemd)
        monkeypatch.setattr(schedule, "systemd", self.timer)
        monkeypatch.setattr(hook_facts, "goal_state", lambda: self.goal)
        monkeypatch.setattr(local_addresses, "read", lambda: self.own_addresses)
        monkeypatch.setattr(workload, "ask_for_hook", self._ask_for_hook)
        monkeypatch.setattr(control_socket, "SERVING_TIMEOUT_SECONDS", 0.0)
        monkeypatch.setattr(handover, "DEADLINE_SECONDS", 0.0)
        monkeypatch.setattr(restarts, "LEADERLESS_SECONDS", 0.0)
        monkeypatch.setattr(restarts, "TIMEOUT_SECONDS", 0.0)

    @property
    def conf(self) -> Path:
        return self.state_dir / "controller.conf"

    @property
    def tls(self) -> Path:
        return self.state_dir / "tls"

    def keep_key(self, key: str, request: str) -> None:
        """Put a key and its request where the charm keeps them."""
        self.tls.mkdir(mode=0o700, exist_ok=True)
        (self.tls / "key.pem").write_text(key)
        (self.tls / "key.pem").chmod(0o600)
        (self.tls / "request.pem").write_text(f"# for the key {sha256(key.encode()).hexdigest()}\n{request}")
        self._given = self.content()

    def settle(self, event: object, state: testing.State) -> testing.State:
        """Run the hook repeatedly until it no longer changes the relation."""
        for _ in range(5):
            before, state = state, self.run(event, state)
            if relation_of(before) == relation_of(state):
                return state
        raise AssertionError("the hook changes something every time")

    def be_unit(self, number: int, zone: str | None = None) -> None:
        """Run hooks as this unit from now on."""
        self.context = testing.Context(
            charm.ControllerCharm,
            app_name=APP,
            unit_id=number,
            charm_root=self.charm_dir,
            juju_version=JUJU_VERSION,
            availability_zone=zone,
        )

    def units(self, *alive: int, dying: tuple[int, ...] = ()) -> None:
        """Set the units in Juju's goal state."""
        self.goal = Goal(frozenset(f"{APP}/{n}" for n in alive), frozenset(f"{APP}/{n}" for n in dying))

    def content(self) -> dict[str, str]:
        """Return the text of every file that the charm wrote, excluding sockets."""
        files = (
            p
            for p in sorted(self.root.rglob("*"))
            if p.is_file() and {self.charm_dir, self.root / "code"}.isdisjoint(p.parents)
        )
        texts = {str(p.relative_to(self.root)): p.read_text() for p in files}
        return {name: text for name, text in texts.items() if self._given.get(name) != text}

    def run(self, event: object, state: testing.State) -> testing.State:
        return self.context.run(event, state)  # type: ignore[arg-type]  # One of Context.on's private event types.

    def _ask_for_hook(self, *_: object) -> None:
        self.asked_for_hooks += 1


def network(*addresses: str) -> testing.Network:
    """Return the db-cluster binding with these "IP/prefix" addresses, each on its own interface."""
    return testing.Network(
        "db-cluster",
        bind_addresses=[
            testing.BindAddress(
                [testing.Address(a.partition("/")[0], cidr=_subnet(a))],
                interface_name=f"eth{n}",
            )
            for n, a in enumerate(addresses)
        ],
    )


def state(
    relation: testing.PeerRelation | None,
    *addresses: str,
    leader: bool = True,
    config: dict[str, str | int | float | bool] | None = None,
) -> testing.State:
    return testing.State(
        leader=leader,
        relations={relation} if relation else set(),
        networks={network(*addresses)},
        config=config or {},
    )


def relation_of(state: testing.State) -> testing.PeerRelation:
    (relation,) = state.get_relations("db-cluster")
    assert isinstance(relation, testing.PeerRelation)
    return relation


def with_relation(state: testing.State, **changes: object) -> testing.State:
    """Return the same state with different peer data."""
    relation = dataclasses.replace(relation_of(state), **changes)  # type: ignore[arg-type]
    return dataclasses.replace(state, relations={relation})


def _subnet(address: str) -> str:
    return str(ipaddress.ip_network(address, strict=False))


# The initial state for tests of single hooks.

KEY = signing.new_key()
REQUEST = signing.request(KEY)
PUBLISHED, AUTHORITY, _ = certificates.issue(
    certificates.PublishedCertificates(),
    None,
    {
        "0": certificates.CertificateRequest(REQUEST),
        "1": certificates.CertificateRequest(signing.request(signing.new_key())),
    },
    (),
    datetime.datetime.now(datetime.UTC),
)
FOUNDED = AppBag(
    generation=4,
    cluster_uuid="u-1",
    bootstrap_controller="0",
    bootstrapped=True,
    addresses={"0": "10.0.0.4", "1": "10.0.0.5"},
    units={"0": f"{APP}/0", "1": f"{APP}/1"},
    pki=PUBLISHED,
)
OWN = UnitBag("0", "10.0.0.4")
# The application's secret that corresponds to FOUNDED.
SECRET = testing.Secret(AUTHORITY.dump(), label=certificate_secret.LABEL, owner="app")


def relation(app: AppBag | None = None, own: UnitBag | None = None, **peers: UnitBag) -> testing.PeerRelation:
    """Return the peer relation with the application's and this unit's databags. `unit1=…` sets controller/1's."""
    return testing.PeerRelation(
        "db-cluster",
        local_app_data=_filled(app.dump()) if app else {},
        local_unit_data=_filled(own.dump()) if own else {},
        peers_data={int(name.removeprefix("unit")): _filled(bag.dump()) for name, bag in peers.items()},
    )


def _filled(raw: dict[str, str]) -> dict[str, str]:
    return {key: value for key, value in raw.items() if value}


def app_bag(out: testing.State) -> AppBag:
    return AppBag.parse(relation_of(out).local_app_data)


def own_bag(out: testing.State) -> UnitBag:
    return UnitBag.parse(relation_of(out).local_unit_data)


def on_disk(machine: Machine) -> conf.ControllerConf:
    return conf.parse(machine.conf.read_text())
