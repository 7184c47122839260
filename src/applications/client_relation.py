"""Gives each related application what it needs to log in to the API: addresses, CA certificates and a user.

The leader unit does this for the `controller` endpoint. It compares the users in the database with the relations, adds
missing users, and removes those whose relation is gone, even if no unit was running when the relation was removed. The
password is in a Juju secret that is granted only to the related application.

User names have the form `APPLICATION-RELATION-RANDOM@relation`. The relation id distinguishes applications with the
same name in different models. Every new password comes with a new random part, so if a hook fails and Juju discards the
password, the next hook replaces the user. The random part also avoids clashes with the users in a backup that was
restored from another cluster.
"""

from __future__ import annotations

import contextlib
import json
import logging
import re
import secrets
from collections.abc import Sequence
from typing import Any

import ops

import control_socket
import db_cluster
import paths
from control_socket import ClientUpdate
from controller.unit import control_client
from controller.unit.failure import NO_QUORUM, UNREACHABLE, Failure
from dbaccessor.problems.catalogue import Code
from hook_status import HookStatus

logger = logging.getLogger(__name__)

ENDPOINT = "controller"
SCHEMA = 1
_USER = "user"
_SECRET = "user-secret"
_DOMAIN = "@relation"
_USER_NAME = re.compile(r".+-(\d+)-[0-9a-f]{8}" + _DOMAIN)
_MAX_CHARACTERS = 60
# The timeout is short because controllerd cannot serve reads without a quorum, and the hook has other work to do.
_READ_SECONDS = 2.0


def sync(charm: ops.CharmBase, node: control_socket.Status | None, status: HookStatus) -> ClientUpdate:
    """Update the users, secrets and databags to match the relations.

    Nothing is changed unless this is the leader unit and its node is serving.
    """
    if not charm.unit.is_leader():
        return ClientUpdate()
    relations = existing_relations(charm)
    if node is None or not node.serves:
        return ClientUpdate(is_complete=not relations)
    try:
        users = {user["name"] for user in _read("/users")["users"] if user["name"].endswith(_DOMAIN)}
        return _sync_users(charm, relations, users, status) if relations or users else ClientUpdate()
    except (Failure, ops.ModelError) as error:
        problem = " ".join(str(error).split())
        logger.info("cannot update the users of related applications: %s", problem)
        # The node's status already reports these two errors.
        if not (isinstance(error, Failure) and error.code in (NO_QUORUM, UNREACHABLE)):
            status.add(Code.API_ACCESS_DELAYED(names="related applications", count=2, detail=problem))
        return ClientUpdate(is_complete=False)


def existing_relations(charm: ops.CharmBase) -> list[ops.Relation]:
    """Return the endpoint's relations that still exist. Only the leader unit may call this."""
    return [relation for relation in charm.model.relations[ENDPOINT] if _exists(charm, relation)]


def _exists(charm: ops.CharmBase, relation: ops.Relation) -> bool:
    """Return False for a relation that Juju still lists after its consumer or model was removed by force.

    Juju 3.6 refuses to read the databags of such a relation. On 4.0.12 they appear empty, and only a write reveals that
    the relation is gone. Granting it a secret would make Juju fail the hook afterwards, including on every retry.
    """
    try:
        if relation.app is None:
            raise ops.RelationNotFoundError
        dict(relation.data[relation.app])
    except ops.ModelError as error:
        # Any other error is inconclusive. The callers will hit it again and leave this relation unchanged.
        return not (isinstance(error, ops.RelationNotFoundError) or "permission denied" in str(error))
    try:
        bag = relation.data[charm.app]
        if not bag:
            bag["schema"] = str(SCHEMA)
            del bag["schema"]
    except ops.ModelError as error:
        # Juju also denies this databag to a unit that has just lost its leadership.
        return not isinstance(error, ops.RelationNotFoundError)
    return True


def _sync_users(
    charm: ops.CharmBase, relations: Sequence[ops.Relation], users: set[str], status: HookStatus
) -> ClientUpdate:
    """Apply the updates for `sync`. `users` are the application users now in the database."""
    details = _read("/client-details") if relations else {}
    is_complete = True
    needed_users = set()
    for relation in relations:
        try:
            needed_users.add(_publish_login(charm, relation, details, users))
        except ops.ModelError as error:
            problem = Code.API_ACCESS_DELAYED(names=relation.app.name, detail=" ".join(str(error).split()))
            logger.info("leader: %s", problem)
            status.add(problem)
            needed_users |= {user for user in users if _relation_id_of(user) == str(relation.id)}
            is_complete = False
    _remove(charm.model, users - needed_users, {str(relation.id) for relation in relations})
    return ClientUpdate(details.get("digest"), is_complete)


def _relation_id_of(user: str) -> str | None:
    match = _USER_NAME.fullmatch(user)
    return None if match is None else match[1]


def _remove(model: ops.Model, users: set[str], relation_ids: set[str]) -> None:
    """Remove these users, and the secrets of those whose relation is not in `relation_ids`."""
    for user in sorted(users):
        logger.info("leader: removing user %s, which no relation uses", user)
        relation_id = _relation_id_of(user)
        if relation_id is not None and relation_id not in relation_ids:
            with contextlib.suppress(ops.ModelError):  # The secret is useless without its user anyway.
                model.get_secret(label=_secret_label(relation_id)).remove_all_revisions()
        _post("/users/remove", user=user)


def _publish_login(charm: ops.CharmBase, relation: ops.Relation, details: dict[str, Any], users: set[str]) -> str:
    """Write the application's databag, and add its user if that is missing. Return the user's name."""
    bag = relation.data[charm.app]
    user = bag.get(_USER, "")
    secret = bag.get(_SECRET, "")
    if user not in users or not secret:
        secret, login = _ensure_secret(charm, relation)
        user = login["username"]
        logger.info("leader: adding user %s for application %s", user, relation.app.name)
        _post("/users/add-application", user=user, password=login["password"])
    values = {
        "schema": str(SCHEMA),
        "controller-uuid": details["controller-uuid"],
        "api-endpoints": json.dumps(details["api-endpoints"]),
        "ca-cert": details["ca-cert"],
        _USER: user,
        _SECRET: secret,
    }
    db_cluster.write(bag, values)
    return user


def _ensure_secret(charm: ops.CharmBase, relation: ops.Relation) -> tuple[str, dict[str, str]]:
    """Return the id and the content of the relation's secret. Create the secret if there is none."""
    label = _secret_label(relation.id)
    try:
        secret = charm.model.get_secret(label=label)
        login = secret.get_content()
    except ops.SecretNotFoundError:
        login = {"username": new_name(relation.app.name, relation.id), "password": secrets.token_urlsafe(24)}
        secret = charm.app.add_secret(login, label=label, description="API login for a related application")
    secret.grant(relation)
    return secret.id or secret.get_info().id, login


def new_name(application: str, relation_id: int) -> str:
    """Return the name of a new user. In `application`, everything except letters and digits becomes hyphens."""
    safe_name = re.sub(r"[^a-z0-9]+", "-", application.lower()).strip("-")[:_MAX_CHARACTERS]
    return f"{safe_name or 'application'}-{relation_id}-{secrets.token_hex(4)}{_DOMAIN}"


def _secret_label(relation_id: int | str) -> str:
    return f"{ENDPOINT}-relation-{relation_id}"


def _read(target: str) -> dict[str, Any]:
    return control_client.get(paths.STATE_DIR, target, dict[str, Any], _READ_SECONDS)


def _post(target: str, **fields: str) -> None:
    control_client.post(paths.STATE_DIR, target, fields, dict[str, Any])
