"""Gets a replicated SQLite database from the charm ha-controller. This library needs only ops.

Declare the relation in `charmcraft.yaml`:

```yaml
requires:
  controller: {interface: controller, limit: 1}
```

Then write the connection's files whenever they change, and give your service the URL:

```python
from charms.ha_controller.v0.database import DatabaseRequires


class Shop(ops.CharmBase):
    def __init__(self, framework: ops.Framework) -> None:
        super().__init__(framework)
        self.controller = DatabaseRequires(self, "controller")
        framework.observe(self.controller.on.database_changed, self._reconcile)
        framework.observe(self.controller.on.database_gone, self._reconcile)

    def _reconcile(self, _: ops.EventBase) -> None:
        if database := self.controller.get_database():
            self._start_service(url=database.write("/var/lib/shop/database"))
        else:
            self._stop_service()
```

The service needs the Python package `dbaccessor`. It reads the files again for each new connection, so it follows new
addresses and certificates without a restart.
"""

from __future__ import annotations

import dataclasses
import os
import pathlib
import shutil
import tempfile
import urllib.parse

import ops

# Charmhub assigns the id: replace it with the one from `charmcraft create-lib` before the first publication.
LIBID = "00000000000000000000000000000000"
LIBAPI = 0
LIBPATCH = 1


@dataclasses.dataclass(frozen=True)
class Database:
    """All that a client needs. `endpoints` are the members as HOST:PORT, and the other texts but `name` are PEM."""

    name: str
    endpoints: tuple[str, ...]
    tls_ca: str
    tls_cert: str
    tls_key: str = dataclasses.field(repr=False)

    @property
    def files(self) -> dict[str, str]:
        """The content of a client's folder, by file name. Only the service's user may be able to read `key.pem`."""
        members = ",".join(self.endpoints)
        return {"ca.pem": self.tls_ca, "key.pem": self.tls_key, "cert.pem": self.tls_cert, "members": members}

    def url(self, folder: str | os.PathLike[str]) -> str:
        """Return the URL for SQLAlchemy. For the DB-API, call `dbaccessor.connect(tls=folder, database=name)`."""
        return f"dbaccessor:///{self.name}?tls={urllib.parse.quote(os.fspath(folder))}"

    def write(self, folder: str | os.PathLike[str], user: str | int | None = None) -> str:
        """Replace each of `files` in `folder` atomically, and return the URL. Only `user` and root can read them."""
        path = pathlib.Path(folder).absolute()
        path.mkdir(parents=True, exist_ok=True)
        for name, content in self.files.items():
            with tempfile.TemporaryDirectory(dir=path) as scratch:
                new = pathlib.Path(scratch, name)
                new.touch(mode=0o600)
                with new.open("w") as file:
                    file.write(content)
                    file.flush()
                    os.fsync(file)
                if user is not None:
                    shutil.chown(new, user)
                new.replace(path / name)
        return self.url(path)


class DatabaseChangedEvent(ops.EventBase):
    """The database is ready, or its addresses or certificates may have changed."""


class DatabaseGoneEvent(ops.EventBase):
    """The relation was removed. The credential opens nothing any more, and the data stays with the controllers."""


class DatabaseRequiresEvents(ops.ObjectEvents):
    """The events of `DatabaseRequires`."""

    database_changed = ops.EventSource(DatabaseChangedEvent)
    database_gone = ops.EventSource(DatabaseGoneEvent)


class DatabaseRequires(ops.Object):
    """Asks for a database on the charm's endpoint `relation_name`. The controllers choose the database's name."""

    on = DatabaseRequiresEvents()  # pyright: ignore[reportAssignmentType]

    def __init__(self, charm: ops.CharmBase, relation_name: str = "controller") -> None:
        super().__init__(charm, relation_name)
        self._relation_name = relation_name
        events = charm.on[relation_name]
        for event in (events.relation_created, charm.on.leader_elected, charm.on.upgrade_charm):
            self.framework.observe(event, self._request)
        self.framework.observe(events.relation_changed, self._on_changed)
        self.framework.observe(events.relation_broken, self._on_broken)

    def get_database(self) -> Database | None:
        """Return the database; None without a relation, and until the controllers have answered."""
        relation = self.model.get_relation(self._relation_name)
        if relation is None:
            return None
        told = relation.data[relation.app]
        if not all(told.get(key) for key in ("database", "endpoints", "tls-ca", "secret-tls")):
            return None
        try:
            # A new credential comes in a new secret, so there is no revision to follow.
            secret = self.model.get_secret(id=told["secret-tls"]).get_content()
        except ops.ModelError as error:
            # Juju may revoke the secret before this unit learns that the relation is being removed.
            is_revoked = any(words in str(error) for words in ("permission denied", "is not allowed to read"))
            if is_revoked or isinstance(error, ops.SecretNotFoundError):
                return None
            raise
        endpoints = tuple(told["endpoints"].split(","))
        return Database(told["database"], endpoints, told["tls-ca"], secret["tls-cert"], secret["tls-key"])

    def _request(self, _: ops.EventBase) -> None:
        relation = self.model.get_relation(self._relation_name)
        if relation is not None and self.model.unit.is_leader():
            relation.data[self.model.app]["database"] = self.model.app.name

    def _on_changed(self, _: ops.RelationChangedEvent) -> None:
        if self.get_database() is not None:
            self.on.database_changed.emit()

    def _on_broken(self, _: ops.RelationBrokenEvent) -> None:
        self.on.database_gone.emit()
