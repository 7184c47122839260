"""The daemon's secret commands. The user can view any secret, but can only change user secrets.

The `secret` parameter is a secret's URI or id, or the name of a user secret.
"""

from __future__ import annotations

import base64
import hashlib
import json
from datetime import UTC, datetime
from typing import Any

from localjuju.server.daemon import Daemon
from localjuju.state import secret_store
from localjuju.state.model import Model, Refused
from localjuju.state.secret_store import NO_RELATION, USER, Secret


class SecretVerbs:
    """A mixin for `localjuju.server.verbs.Verbs`."""

    _daemon: Daemon

    async def do_add_secret(self, name: str, content: dict[str, str], info: str = "") -> str:
        """Add a user secret and return its URI."""
        model, secret_id = self._daemon.model, secret_store.new_id()
        self._check_name(name)
        model.secrets.add(
            secret_id, USER, secret_store.parse_content(content), model.clock(), label=name, description=info
        )
        return f"secret:{secret_id}"

    async def do_update_secret(
        self, secret: str, content: dict[str, str], info: str = "", name: str = "", auto_prune: bool = False
    ) -> None:
        model, record, parsed = self._daemon.model, self._user_secret(secret), secret_store.parse_content(content)
        if name and name != record.label:
            self._check_name(name)
        record.is_pruned |= auto_prune
        model.secrets.update(record.id, USER, False, parsed, model.clock(), label=name, description=info)
        model.touch()

    async def do_remove_secret(self, secret: str, revision: int | None = None) -> None:
        self._daemon.model.secrets.remove(self._user_secret(secret).id, USER, False, revision)
        self._daemon.model.touch()

    async def do_grant_secret(self, secret: str, apps: list[str]) -> None:
        record = self._user_secret(secret)
        record.grants |= {(self._daemon.model.app(app).name, NO_RELATION) for app in apps}

    async def do_revoke_secret(self, secret: str, apps: list[str]) -> None:
        record = self._user_secret(secret)
        for app in apps:
            record.revoke(self._daemon.model.app(app).name)

    async def do_secrets(self, owner: str = "") -> dict[str, Any]:
        """Return what `juju secrets` prints. `owner` is a tag, such as application-web."""
        model = self._daemon.model
        return {s.id: _summary(s) for s in model.secrets.secrets.values() if owner in ("", _tag(model, s.owner))}

    async def do_show_secret(
        self, secret: str, reveal: bool = False, revision: int | None = None, revisions: bool = False
    ) -> dict[str, Any]:
        """Return what `juju show-secret` prints."""
        model, record = self._daemon.model, self._secret(secret)
        shape = _summary(record)
        if reveal:
            if (number := revision or record.latest) not in record.revisions:
                raise Refused(f'secret "{record.id}" revision {number} not found')
            shape |= {
                "checksum": _checksum(record.revisions[max(record.revisions)]),
                "content": {"Data": record.revisions[number]},
            }
        if revisions:
            times = {number: _time(record.created[number]) for number in record.revisions}
            shape["revisions"] = [
                {"revision": number, "backend": "internal", "created": time, "updated": time}
                for number, time in times.items()
            ]
        if record.grants:
            shape["access"] = [_access(model, *grant) for grant in sorted(record.grants)]
        return {record.id: shape}

    def _secret(self, reference: str) -> Secret:
        store = self._daemon.model.secrets
        return store.by_label(reference, USER) or store.get(reference)

    def _user_secret(self, reference: str) -> Secret:
        return self._daemon.model.secrets.managed(self._secret(reference).id, USER, False)

    def _check_name(self, name: str) -> None:
        if self._daemon.model.secrets.by_label(name, USER):
            raise Refused(f'secret with name "{name}" already exists')


def _summary(secret: Secret) -> dict[str, Any]:
    shape = {
        "revision": secret.latest,
        "expires": secret.expire,
        "rotation": secret.rotate,
        "owner": secret.owner,
        "description": secret.description,
        "name" if secret.owner == USER else "label": secret.label,
        "created": _time(secret.created[1]),
        "updated": _time(secret.created[secret.latest]),
    }
    return {key: value for key, value in shape.items() if value}


def _access(model: Model, reader: str, relation_id: int) -> dict[str, str]:
    scope = _tag(model, USER)
    if relation_id != NO_RELATION:
        scope = "relation-" + model.relations[relation_id].key.replace(":", ".").replace(" ", "#")
    return {"target": _tag(model, reader), "scope": scope, "role": "view"}


def _tag(model: Model, name: str) -> str:
    """Return Juju's tag for the user's model, a unit or an application."""
    if name == USER:
        return f"model-{model.uuid}"
    return f"unit-{name.replace('/', '-')}" if "/" in name else f"application-{name}"


def _checksum(content: dict[str, str]) -> str:
    encoded = {key: base64.b64encode(value.encode()).decode() for key, value in content.items()}
    return hashlib.sha256(json.dumps(encoded, sort_keys=True, separators=(",", ":")).encode()).hexdigest()


def _time(moment: float) -> str:
    return secret_store.time_text(datetime.fromtimestamp(int(moment), UTC))
