"""A model's settings, applications and units. `localjuju.state.model` modifies them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from localjuju import storages
from localjuju.charm_files import Charm
from localjuju.state import config as configs
from localjuju.state import events, leadership, relations, spaces


@dataclass
class Status:
    current: str
    message: str
    since: float


@dataclass
class Unit:
    """A unit and its agent. `charm` is the code that it runs, and `settings` are the application's for that charm."""

    name: str
    app: str
    machine: int
    charm: Charm
    settings: dict[str, Any]
    workload: Status
    agent: Status
    seen: events.Seen = field(default_factory=events.Seen)
    dying: bool = False
    alive: bool = False  # Whether its agent is running, which is required to hold the lease.
    ports: set[str] = field(default_factory=set)
    state: dict[str, str] = field(default_factory=dict)
    status_updates: int = 0
    hook_error: str = ""
    error_since: float = 0.0
    machine_seconds: float | None = None  # Overrides the model's provisioning delay.
    download_seconds: float = 0.0  # How long the agent runs, and may lead, before its first hook.

    @property
    def number(self) -> int:
        return int(self.name.partition("/")[2])

    def config(self) -> dict[str, Any]:
        """Return the options as the unit's charm sees them."""
        return configs.effective(self.charm.options, self.settings)


@dataclass
class Application:
    name: str
    charm: Charm
    status: Status
    lease: leadership.Lease
    settings: dict[str, Any] = field(default_factory=dict)
    bindings: dict[str, str] = field(default_factory=dict)
    storage: dict[str, storages.StorageRequest] = field(default_factory=dict)
    # The version begins at 1, so that every follower runs leader-settings-changed once.
    leader_settings: relations.Bag = field(default_factory=lambda: relations.Bag(version=1))
    default_space: str = spaces.ALPHA
    version: str = ""
    exposed: bool = False
    dying: bool = False
    next_unit: int = 0
    preferred_leader: str = ""  # The unit that wins the next election, if it is eligible.
    units: dict[str, Unit] = field(default_factory=dict)

    def space(self, endpoint: str) -> str:
        return self.bindings.get(endpoint, self.default_space)


@dataclass
class ModelSettings:
    update_status_seconds: float = 60.0
    lease_seconds: float = 3.0
    forced_hooks_seconds: float = 60.0
    forced_removal_seconds: float = 3.0
    last_hooks_seconds: float = 10.0
    provisioning_seconds: float = 0.0
    hook_seconds: float = 0.0  # Zero means no limit, as in Juju.
    retry_seconds: float = 1.0
    max_retry_seconds: float = 30.0
    others: dict[str, str] = field(default_factory=dict)  # Juju settings that have no effect here.
