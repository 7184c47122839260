"""The secret-* hook commands.

They are part of `localjuju.hooks.tools`, and have their own module only because of their size.
"""

from __future__ import annotations

import contextlib
from datetime import UTC, datetime, timedelta
from typing import Any

from localjuju.hooks.context import BadArgument, HookContext, ToolError
from localjuju.hooks.tool_args import Options, pairs, show
from localjuju.state import secret_store
from localjuju.systemd import unit_file


def secret_add(c: HookContext, o: Options, stdin: bytes) -> str:
    now = c.model.clock()
    meta = _meta(o, now)
    owner = c.unit.name if o.get("--owner") == "unit" else c.unit.app
    if owner == c.unit.app and not c.is_leader():
        raise ToolError("this unit is not the leader")
    secret_id, content = secret_store.new_id(), secret_store.parse_content(pairs(o.rest))
    c.write_secret(lambda store: store.add(secret_id, owner, content, now, **meta))
    return f"secret://{c.model.uuid}/{secret_id}\n"


def secret_set(c: HookContext, o: Options, stdin: bytes) -> None:
    secret_id, content, leader = _id(o), secret_store.parse_content(pairs(o.rest[1:])), c.is_leader()
    now = c.model.clock()
    meta = _meta(o, now)
    c.write_secret(lambda store: store.update(secret_id, c.unit.name, leader, content, now, **meta))


def secret_get(c: HookContext, o: Options, _: bytes) -> str:
    label, secret_id = o.get("--label"), (*o.rest, "")[0]
    if not label and not secret_id:
        raise ToolError("require either a secret ID or label")
    content = c.read_secret(secret_id, label, refresh="--refresh" in o.switches, peek="--peek" in o.switches)
    return show(o, content.get(o.rest[1]) if len(o.rest) > 1 else content)


def secret_info_get(c: HookContext, o: Options, _: bytes) -> str:
    label = o.get("--label")
    if o.rest:
        secret = c.secrets().get(o.rest[0])
    else:
        labelled_secret = c.secrets().by_label(label, c.unit.name)
        if labelled_secret is None or not labelled_secret.manager(c.unit.name, c.is_leader()):
            raise ToolError(f'secret "{label}" not found')
        secret = labelled_secret
    if not secret.manager(c.unit.name, c.is_leader()):
        raise ToolError(f'secret "{secret.id}" not found')
    info: dict[str, Any] = {
        "revision": secret.latest,
        "label": secret.label,
        "owner": "application" if secret.owner == c.unit.app else "unit",
        "rotation": secret.rotate,
    }
    if secret.description:
        info["description"] = secret.description
    if secret.expire:
        info["expiry"] = secret.expire
    return show(o, {secret.id: info})


def secret_ids(c: HookContext, o: Options, _: bytes) -> str:
    managed_ids = [s.id for s in c.secrets().secrets.values() if s.manager(c.unit.name, c.is_leader())]
    return show(o, sorted(managed_ids) or None)


def secret_remove(c: HookContext, o: Options, _: bytes) -> None:
    secret_id, leader = _id(o), c.is_leader()
    revision = int(o.get("--revision")) if o.get("--revision") else None
    c.write_secret(lambda store: store.remove(secret_id, c.unit.name, leader, revision))


def secret_grant(c: HookContext, o: Options, _: bytes) -> None:
    _change_grant(c, o, grant=True)


def secret_revoke(c: HookContext, o: Options, _: bytes) -> None:
    _change_grant(c, o, grant=False)


def _change_grant(c: HookContext, o: Options, *, grant: bool) -> None:
    secret_id, leader = _id(o), c.is_leader()
    grantee = o.get("--unit") or o.get("--app", "--application")
    relation = c.relation(o.get("--relation", "-r")) if grant or not grantee else None
    reader = grantee or (relation.remote(c.unit.app) if relation else "")

    def change(store: secret_store.SecretStore) -> None:
        secret = store.managed(secret_id, c.unit.name, leader)
        if grant and relation:
            secret.grants = secret.grants | {(reader, relation.id)}
        else:
            secret.revoke(reader)

    c.write_secret(change)


def _id(options: Options) -> str:
    if not options.rest:
        raise ToolError("missing secret ID")
    return options.rest[0]


def _meta(options: Options, now: float) -> dict[str, str]:
    metadata = {name: options.get(f"--{name}") for name in ("label", "description", "rotate", "expire")}
    if metadata["expire"]:
        metadata["expire"] = secret_store.time_text(_expiry(metadata["expire"], now))
    return {name: value for name, value in metadata.items() if value}


def _expiry(text: str, now: float) -> datetime:
    """Parse an expiry given as a timestamp or a duration. The default time zone is UTC. Raises BadArgument."""
    if "T" in text:
        with contextlib.suppress(ValueError):
            moment = datetime.fromisoformat(text)
            return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    elif text.endswith(("h", "m", "s")):
        with contextlib.suppress(unit_file.BadUnitFile, OverflowError):
            return datetime.fromtimestamp(now, UTC) + timedelta(seconds=unit_file.seconds(text))
    raise BadArgument(f'expire time or duration "{text}" not valid')
