"""The relations of a model, with their databags: among the units of one application, or between two applications."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from localjuju.charm_files import Charm
from localjuju.state.secret_store import application_of


class BadRelation(Exception):
    """The relation does not exist or cannot be added. The message matches Juju's."""


@dataclass
class Bag:
    """A relation databag. `version` counts the changes."""

    content: dict[str, str] = field(default_factory=dict)
    version: int = 0

    def update(self, changes: dict[str, str]) -> bool:
        """Apply the changes, where "" deletes a key. If the content changed, increment the version and return True."""
        merged = {k: v for k, v in (self.content | changes).items() if v != ""}
        if merged == self.content:
            return False
        self.content = merged
        self.version += 1
        return True


@dataclass
class Relation:
    """One relation. `ends` maps each application to its endpoint, with the requirer first."""

    id: int
    interface: str
    ends: dict[str, str]
    bags: dict[str, Bag] = field(default_factory=dict)  # Kept after a unit is gone: relation-departed may read it.
    scope: set[str] = field(default_factory=set)
    dying: bool = False

    @property
    def is_peer(self) -> bool:
        return len(self.ends) == 1

    @property
    def key(self) -> str:
        """Juju's name for it: `app:db-cluster`, or `blog:db mysql:server`."""
        return " ".join(f"{app}:{endpoint}" for app, endpoint in self.ends.items())

    @property
    def roles(self) -> dict[str, str]:
        """The role of each application."""
        return dict(zip(self.ends, ("peer",) if self.is_peer else ("requirer", "provider"), strict=True))

    def remote(self, app: str) -> str:
        """Return the application at the other end. For a peer relation, that is the application itself."""
        return next((other for other in self.ends if other != app), app)

    def bag(self, owner: str) -> Bag:
        """Return the databag of a unit or of an application."""
        return self.bags.setdefault(owner, Bag())

    def has_entered(self, unit: str) -> bool:
        """Return whether the unit has ever entered the relation."""
        return "/" in unit and unit in self.bags

    def members(self, unit: str) -> dict[str, int]:
        """Return the units that this unit sees in the relation, with the versions of their databags."""
        remote = self.remote(application_of(unit))
        remote_units = {other for other in self.scope if other != unit and application_of(other) == remote}
        return {} if self.dying else {other: self.bag(other).version for other in remote_units}

    def enter(self, unit: str, address: str, keys: Iterable[str]) -> None:
        """Put the unit in scope. As in Juju, its databag initially contains its address on this endpoint."""
        self.scope.add(unit)
        subnet = f"{address}/{128 if ':' in address else 32}" if address else ""
        self.bag(unit).update({key: subnet if key == "egress-subnets" else address for key in keys})


class Relations(dict[int, Relation]):
    """The relations of a model by their ids. No id is used twice."""

    def __init__(self) -> None:
        super().__init__()
        self._next = 0

    def of(self, app: str) -> list[Relation]:
        """Return the relations that involve this application."""
        return [relation for relation in self.values() if app in relation.ends]

    def add(self, interface: str, ends: dict[str, str]) -> Relation:
        """Add a relation. Raises BadRelation if it exists."""
        for existing in self.values():
            if existing.ends == ends:
                state = "is being removed" if existing.dying else "already exists"
                raise BadRelation(f'cannot add relation "{existing.key}": relation {existing.key} {state}')
        relation = self[self._next] = Relation(self._next, interface, ends)
        self._next += 1
        return relation

    def between(self, ends: dict[str, str]) -> Relation:
        """Return the relation with these ends. Raises BadRelation if there is none."""
        for relation in self.values():
            if relation.ends == ends:
                return relation
        raise BadRelation(f'relation "{Relation(0, "", ends).key}" not found')


def match(charms: Mapping[str, Charm], first: str, second: str) -> tuple[str, dict[str, str]]:
    """Return the interface and the ends of the relation that `juju integrate FIRST SECOND` means. Raises BadRelation.

    Both are `app` or `app:endpoint`. `charms` has the charms of both applications.
    """
    candidates = []
    for requirer, provider in ((first, second), (second, first)):
        (requirer_app, requirer_filter), (provider_app, provider_filter) = (
            word.partition(":")[::2] for word in (requirer, provider)
        )
        for endpoint, interface in charms[requirer_app].requires.items():
            for provider_endpoint, provider_interface in charms[provider_app].provides.items():
                if (
                    interface == provider_interface
                    and requirer_filter in ("", endpoint)
                    and provider_filter in ("", provider_endpoint)
                    and requirer_app != provider_app
                ):
                    candidates.append((interface, {requirer_app: endpoint, provider_app: provider_endpoint}))
    if not candidates:
        raise BadRelation("no relations found")
    if len(candidates) > 1:
        choices = "; ".join(f'"{Relation(0, *choice).key}"' for choice in candidates)
        raise BadRelation(f'ambiguous relation: "{first} {second}" could refer to {choices}')
    return candidates[0]
