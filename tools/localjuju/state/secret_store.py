"""Stores secrets with their revisions, labels and grants, and which unit tracks which revision. No I/O."""

from __future__ import annotations

import base64
import re
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime

from localjuju import versions

# The owner of user secrets, as Juju displays it.
USER = "<model>"
# Takes the place of the relation id in a grant that was made by the user.
NO_RELATION = -1
_KEY = re.compile(r"[a-z](-?[a-z0-9]){2,}")


class SecretProblem(Exception):
    """The request was rejected. The hook command prints this message after ERROR."""


@dataclass
class Tracking:
    revision: int
    announced: int = 0  # A revision that triggers secret-changed even though the unit already tracks it.
    label: str = ""

    def is_told_of(self, latest: int) -> bool:
        """Return whether this unit should get secret-changed for the latest revision."""
        return self.revision < latest or self.announced == latest


@dataclass
class Secret:
    id: str
    owner: str  # An application's or a unit's name, or USER.
    label: str = ""  # For a user secret, this is its name.
    description: str = ""
    rotate: str = "never"
    expire: str = ""
    revisions: dict[int, dict[str, str]] = field(default_factory=dict)
    latest: int = 0
    created: dict[int, float] = field(default_factory=dict)  # By revision.
    is_pruned: bool = False  # Whether old revisions are removed as soon as no unit tracks them.
    grants: set[tuple[str, int]] = field(default_factory=set)  # Each reader, and the relation that scopes its access.
    trackers: dict[str, Tracking] = field(default_factory=dict)
    lost_readers: int = 0

    def manager(self, unit: str, leader: bool) -> bool:
        """Return whether this unit may change the secret: it is the owner, or the leader of the owning application."""
        return self.owner == unit or (leader and self.owner == application_of(unit))

    def revise(self, content: dict[str, str], now: float) -> None:
        """Add a revision, unless the content is empty or the same as before."""
        if content and content != self.revisions.get(self.latest):
            self.latest += 1
            self.revisions[self.latest], self.created[self.latest] = content, now
        self.prune()

    def revoke(self, reader: str) -> None:
        self.grants = {grant for grant in self.grants if grant[0] != reader}

    def prune(self) -> None:
        if self.is_pruned:
            used = {self.latest, *(tracking.revision for tracking in self.trackers.values())}
            self.revisions = {number: content for number, content in self.revisions.items() if number in used}

    def reader(self, unit: str) -> bool:
        """Return whether this unit may read the secret."""
        app = application_of(unit)
        return self.owner in (unit, app) or any(grantee in (unit, app) for grantee, _ in self.grants)


@dataclass
class SecretStore:
    secrets: dict[str, Secret] = field(default_factory=dict)
    juju: versions.Version = versions.DEFAULT

    def add(self, secret_id: str, owner: str, content: dict[str, str], now: float, **meta: str) -> None:
        secret = Secret(secret_id, owner)
        for name, value in meta.items():
            setattr(secret, name, value)
        if secret.label and any(s.owner == owner and s.label == secret.label for s in self.secrets.values()):
            raise SecretProblem(f'secret with label "{secret.label}" already exists')
        if not content:
            raise SecretProblem("missing secret value or filename")
        secret.revise(content, now)
        self.secrets[secret_id] = secret

    def get(self, secret_id: str) -> Secret:
        key = id_of(secret_id)
        if key not in self.secrets:
            raise SecretProblem(f'secret "{key}" not found')
        return self.secrets[key]

    def managed(self, secret_id: str, unit: str, leader: bool) -> Secret:
        secret = self.get(secret_id)
        if not secret.manager(unit, leader):
            raise SecretProblem(f'secret "{secret.id}" not found' if not secret.reader(unit) else "permission denied")
        return secret

    def update(self, secret_id: str, unit: str, leader: bool, content: dict[str, str], now: float, **meta: str) -> None:
        secret = self.managed(secret_id, unit, leader)
        for name, value in meta.items():
            if value:
                setattr(secret, name, value)
        secret.revise(content, now)

    def remove(self, secret_id: str, unit: str, leader: bool, revision: int | None) -> None:
        secret = self.managed(secret_id, unit, leader)
        secret.revisions.pop(revision or 0, None)  # As in Juju, it is no error if that revision is gone already.
        if revision is None or not secret.revisions:
            del self.secrets[secret.id]

    def by_label(self, label: str, unit: str) -> Secret | None:
        """Look up a secret by label. An owner's label applies to all its units, and a reader's only to that reader."""
        for secret in self.secrets.values():
            if secret.label == label and secret.owner in (unit, application_of(unit)):
                return secret
            tracking = secret.trackers.get(unit)
            if tracking and tracking.label == label:
                return secret
        return None

    def read(self, secret_id: str, label: str, unit: str, *, refresh: bool, peek: bool) -> dict[str, str]:
        """Return the content for secret-get.

        This is the revision that the unit tracks, initially the latest. `refresh` and `peek` return the latest.
        """
        secret = self.get(secret_id) if secret_id else self.by_label(label, unit)
        if secret is None:
            raise SecretProblem(self.juju.no_such_label.format(label=label))
        if not secret.reader(unit):
            raise SecretProblem(self.juju.no_access_to_secret.format(unit=unit))
        tracking = secret.trackers.get(unit)
        if tracking is None:
            is_announced = self.juju.announces_first_read and secret.latest > 1
            tracking = secret.trackers[unit] = Tracking(secret.latest, secret.latest if is_announced else 0)
        if secret_id and label:
            tracking.label = label
        if refresh:
            tracking.revision = secret.latest
            secret.prune()
        revision = secret.latest if peek else tracking.revision
        if revision not in secret.revisions:
            raise SecretProblem(f'secret "{secret.id}" revision {revision} not found')
        return dict(secret.revisions[revision])

    def changed_for(self, unit: str) -> dict[str, int]:
        """Return the revisions for which the unit gets secret-changed, even if it owns their secrets."""
        return {
            s.id: s.latest
            for s in self.secrets.values()
            if unit in s.trackers and s.trackers[unit].is_told_of(s.latest)
        }

    def obsolete_for(self, unit: str, leader: bool) -> tuple[tuple[str, int, int], ...]:
        """Return the old revisions that no unit tracks, which Juju asks the secret's manager to remove.

        The third value counts the removed readers. Juju asks again after each one, even for revisions that are gone.
        """
        return tuple(
            (s.id, r, s.lost_readers)
            for s in self.secrets.values()
            if s.manager(unit, leader)
            for r in range(1, s.latest)
            if (r in s.revisions or s.lost_readers) and all(t.revision != r for t in s.trackers.values())
        )

    def forget_unit(self, unit: str) -> None:
        """Delete a removed unit's secrets, grants and tracked revisions."""
        for secret in list(self.secrets.values()):
            secret.lost_readers += secret.trackers.pop(unit, None) is not None
            secret.revoke(unit)
            if secret.owner == unit:
                del self.secrets[secret.id]

    def forget_relation(self, relation_id: int) -> None:
        """Revoke the grants that were scoped to a removed relation."""
        for secret in self.secrets.values():
            secret.grants = {grant for grant in secret.grants if grant[1] != relation_id}

    def forget_application(self, app: str) -> None:
        """Delete a removed application's secrets and grants."""
        for secret in self.secrets.values():
            secret.revoke(app)
        self.secrets = {s.id: s for s in self.secrets.values() if s.owner != app}


def application_of(unit: str) -> str:
    return unit.partition("/")[0]


def id_of(uri: str) -> str:
    """Return the id in `secret:ID` or `secret://MODEL/ID`."""
    return uri.removeprefix("secret:").rpartition("/")[2]


def parse_content(given: Mapping[str, str]) -> dict[str, str]:
    """Return a secret's content. The value of `KEY#base64` is decoded. Raises SecretProblem."""
    content = {}
    for word, value in given.items():
        key = word.removesuffix("#base64")
        if not _KEY.fullmatch(key):
            raise SecretProblem(f'key "{key}" not valid')
        try:
            content[key] = value if key == word else base64.b64decode(value, validate=True).decode()
        except ValueError:
            raise SecretProblem(f'the value of "{word}" is not base64-encoded text') from None
    return content


def time_text(moment: datetime) -> str:
    """Return a time as Juju prints it for secrets: RFC 3339 in UTC, without trailing zeros."""
    return moment.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f").rstrip("0").rstrip(".") + "Z"


def new_id() -> str:
    """Return twenty characters that look like one of Juju's ids."""
    return "d" + uuid.uuid4().hex[:19]
