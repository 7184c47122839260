"""Gives a charm a replicated SQLite database from the ha-controller charm. This library depends only on ops.

Declare the relation in `charmcraft.yaml`:

```yaml
requires:
  controller: {interface: controller, limit: 1}
```

Then write the connection files whenever they change, and pass the URL to your service:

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

The service needs the `dbaccessor` Python package, which rereads the files for each new connection, so it picks up new
addresses and certificates without a restart. Restart the service when the URL changes, because that means the operator
has handed over a different database, such as a restored one.

For a second database, declare a second endpoint, and give it its own `database_name`.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import pathlib
import secrets
import shutil
import tempfile
import urllib.parse

import ops

# The id is a placeholder. Charmhub accepts no new libraries, so copy this file into your charm.
LIBID = "00000000000000000000000000000000"
LIBAPI = 0
LIBPATCH = 3

_FIELDS = ("database", "endpoints", "tls-ca", "secret-tls")


@dataclasses.dataclass(frozen=True)
class Database:
    """The connection details for a database.

    `endpoints` lists the members as HOST:PORT. The `tls_` fields are in PEM format.
    """

    name: str
    endpoints: tuple[str, ...]
    tls_ca: str
    tls_cert: str
    tls_key: str = dataclasses.field(repr=False)

    @property
    def files(self) -> dict[str, str]:
        """The contents of the client's connection files, by name. Only the service's user should read `key.pem`."""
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
                temporary_file = pathlib.Path(scratch, name)
                temporary_file.touch(mode=0o600)
                with temporary_file.open("w") as file:
                    file.write(content)
                    file.flush()
                    os.fsync(file)
                if user is not None:
                    shutil.chown(temporary_file, user)
                temporary_file.replace(path / name)
        return self.url(path)


class DatabaseChangedEvent(ops.EventBase):
    """The database is ready, or its name, addresses or certificates may have changed."""


class DatabaseGoneEvent(ops.EventBase):
    """The relation was removed, or the controllers have withdrawn the database.

    The credential is no longer valid. The controllers keep the data.
    """


class DatabaseRequiresEvents(ops.ObjectEvents):
    """The events of `DatabaseRequires`."""

    database_changed = ops.EventSource(DatabaseChangedEvent)
    database_gone = ops.EventSource(DatabaseGoneEvent)


class DatabaseRequires(ops.Object):
    """Requests a database on the charm's `relation_name` endpoint.

    Each `database_name` identifies a separate database, and defaults to the application's name. Don't change it,
    because a new relation uses it to find the existing data. The actual name, `Database.name`, is chosen by the
    controllers.
    """

    on = DatabaseRequiresEvents()  # pyright: ignore[reportAssignmentType]
    _stored = ops.StoredState()  # type: ignore[no-untyped-call]

    def __init__(
        self, charm: ops.CharmBase, relation_name: str = "controller", database_name: str | None = None
    ) -> None:
        super().__init__(charm, relation_name)
        self._relation_name = relation_name
        self._database_name = database_name or charm.app.name
        self._stored.set_default(has_database=False, application_id="")
        events = charm.on[relation_name]
        for event in (events.relation_created, charm.on.leader_elected, charm.on.upgrade_charm):
            self.framework.observe(event, self._request)
        self.framework.observe(charm.on.upgrade_charm, self._on_upgrade)
        self.framework.observe(events.relation_changed, self._on_changed)
        self.framework.observe(events.relation_broken, self._on_gone)

    def get_database(self) -> Database | None:
        """Return the database, or None if there is no relation or the controllers have not responded yet."""
        response = self._read_answer()
        if response is None:
            return None
        try:
            # A new credential always comes in a new secret, so there are no revisions to track.
            secret = self.model.get_secret(id=response["secret-tls"]).get_content()
        except ops.ModelError as error:
            # Juju may show the databag before it grants the secret, and revoke the secret before the relation ends.
            if _is_refusal(error):
                return None
            raise
        endpoints = tuple(dict.fromkeys([*response["endpoints"].split(","), *self._read_unit_endpoints()]))
        return Database(response["database"], endpoints, response["tls-ca"], secret["tls-cert"], secret["tls-key"])

    def _read_answer(self) -> dict[str, str] | None:
        relation = self.model.get_relation(self._relation_name)
        if relation is None or relation.app is None:
            return None
        try:
            response = dict(relation.data[relation.app])
        except ops.ModelError as error:
            if _is_refusal(error):  # The other side was removed by force.
                return None
            raise
        return response if all(response.get(key) for key in _FIELDS) else None

    def _read_unit_endpoints(self) -> list[str]:
        """Return the endpoint that each unit publishes.

        The list in the application databag is out of date while the controllers' leader unit is being replaced.
        """
        relation = self.model.get_relation(self._relation_name)
        if relation is None:
            return []
        endpoints = []
        for unit in relation.units:
            with contextlib.suppress(ops.ModelError, KeyError):  # The unit may be gone, or run an older charm.
                endpoints.append(relation.data[unit]["endpoint"])
        return sorted(endpoints)

    def _request(self, _: ops.EventBase) -> None:
        relation = self.model.get_relation(self._relation_name)
        if relation is None or not self.model.unit.is_leader():
            return
        request = {
            "database": self._database_name,
            "application": self.model.app.name,
            "charm": self.framework.meta.name,
        }
        try:
            if self._is_in_another_model(relation):
                request["application-id"] = self._application_id(relation)
            relation.data[self.model.app].update(request)
        except ops.ModelError as error:
            if not _is_refusal(error):
                raise

    def _is_in_another_model(self, relation: ops.Relation) -> bool:
        try:
            return relation.remote_model.uuid != self.model.uuid
        except (ops.ModelError, AttributeError):  # Juju or ops is too old to tell.
            return True

    def _application_id(self, relation: ops.Relation) -> str:
        """Return the random id that identifies this application in a cross-model relation.

        The controllers echo it in their response, so that every unit can store it and a later leader can present it. It
        is not kept in a secret, because on Juju 4.0.12, removing a secret's owner empties all secrets in the model.
        """
        published_id = relation.data[self.model.app].get("application-id")
        self._stored.application_id = published_id or self._stored.application_id or secrets.token_hex(16)
        return str(self._stored.application_id)

    def _remember_id(self) -> None:
        response = self._read_answer()
        if response is not None and response.get("application-id"):
            self._stored.application_id = response["application-id"]

    def _on_upgrade(self, _: ops.UpgradeCharmEvent) -> None:
        """Rebuild the stored state, which is missing after an upgrade from an older library or in a new pod."""
        self._stored.has_database = self._read_answer() is not None
        self._remember_id()

    def _on_changed(self, event: ops.RelationChangedEvent) -> None:
        self._remember_id()
        if self.get_database() is not None:
            self._stored.has_database = True
            self.on.database_changed.emit()
        elif self._read_answer() is not None:
            event.defer()  # Juju runs no hook when it grants the secret, so check again in each later hook.
        elif self._stored.has_database:
            self._on_gone(event)

    def _on_gone(self, _: ops.RelationEvent) -> None:
        self._stored.has_database = False
        self.on.database_gone.emit()


def _is_refusal(error: ops.ModelError) -> bool:
    is_missing = isinstance(error, (ops.SecretNotFoundError, ops.RelationNotFoundError))
    return is_missing or any(phrase in str(error) for phrase in ("permission denied", "is not allowed to read"))
