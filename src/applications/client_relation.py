"""Gives each related application what it needs to log in to the API: addresses, authorities and a user.

Only the leader does this, for the endpoint `controller`. It compares the users in the database with the relations: it
adds the missing users, and removes those whose relation is gone, even if no unit ran when the relation was removed. The
password is in a Juju secret, which Juju gives only to the related application.

A user's name is `APPLICATION-RELATION-RANDOM@relation`. The relation's id distinguishes applications that have the same
name in different models. Every new password gets a new user name, with a new random part. So if a hook fails and Juju
drops the new password, the next hook replaces that user. The random part also keeps our users apart from those in a
restored backup of another cluster.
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
from controller.unit import control_client
from controller.unit.failure import NO_QUORUM, UNREACHABLE, Failure
from hook_status import HookStatus

logger = logging.getLogger(__name__)

ENDPOINT = "controller"
SCHEMA = 1
_USER = "user"
_SECRET = "user-secret"
_DOMAIN = "@relation"
_NAME = re.compile(r".+-(\d+)-[0-9a-f]{8}" + _DOMAIN)
_MAX_CHARACTERS = 60
# A short timeout: without a quorum, controllerd cannot answer a read, and the hook must go on with its other work.
_READ_SECONDS = 2.0


def sync(charm: ops.CharmBase, node: control_socket.Status | None, status: HookStatus) -> str | None:
    """Update the users, secrets and databags, so that they match the relations.

    This happens only if this unit leads and its node serves. The result is

    - a digest of the data that the related applications have now;
    - None if another unit leads, or if no application is related;
    - "" if some work is left for another hook, which controllerd requests as soon as it can read the database.
    """
    if not charm.unit.is_leader():
        return None
    relations = existing(charm)
    if node is None or not node.serves:
        return "" if relations else None  # When the node serves again, controllerd requests a hook.
    told: str | None = ""
    try:
        users = {user["name"] for user in _read("/users")["users"] if user["name"].endswith(_DOMAIN)}
        told = _settle(charm, relations, users, status) if relations or users else None
    except (Failure, ops.ModelError) as error:
        problem = " ".join(str(error).split())
        logger.info("cannot update the users of related applications: %s", problem)
        if not (isinstance(error, Failure) and error.code in (NO_QUORUM, UNREACHABLE)):  # The node's status says that.
            status.add(ops.WaitingStatus(f"related applications are waiting for API access: {problem}"))
    return told


def existing(charm: ops.CharmBase) -> list[ops.Relation]:
    """Return the relations of the endpoint. Only the leader unit may call this."""
    return [relation for relation in charm.model.relations[ENDPOINT] if _exists(charm, relation)]


def _exists(charm: ops.CharmBase, relation: ops.Relation) -> bool:
    """Return False for a relation that Juju still lists after its consumer or model was removed by force.

    Juju 3.6 refuses to read its databags. On 4.0.12 they read as empty, and only a write shows that it is gone. If a
    secret were granted to it, Juju would fail the hook afterwards, and every retry too.
    """
    try:
        if relation.app is None:
            raise ops.RelationNotFoundError
        dict(relation.data[relation.app])
    except ops.ModelError as error:
        # Any other error proves nothing. The callers meet it again, and leave this relation as it is.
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


def _settle(charm: ops.CharmBase, relations: Sequence[ops.Relation], users: set[str], status: HookStatus) -> str | None:
    """Do the updates for `sync`, and return the digest. `users` are the applications' users now in the database."""
    details = _read("/client-details") if relations else {}
    digest: str | None = details.get("digest")
    wanted = set()
    for relation in relations:
        try:
            wanted.add(_offer(charm, relation, details, users))
        except ops.ModelError as error:
            problem = f"{relation.app.name} is waiting for API access: {' '.join(str(error).split())}"
            logger.info("leader: %s", problem)
            status.add(ops.WaitingStatus(problem))
            wanted |= {user for user in users if _relation_of(user) == str(relation.id)}
            digest = ""
    _remove(charm.model, users - wanted, {str(relation.id) for relation in relations})
    return digest


def _relation_of(user: str) -> str | None:
    found = _NAME.fullmatch(user)
    return None if found is None else found[1]


def _remove(model: ops.Model, users: set[str], ids: set[str]) -> None:
    """Remove these users. Remove a user's secret too if its relation is gone. `ids` are the relations that exist."""
    for user in sorted(users):
        logger.info("leader: removing user %s, which no relation uses", user)
        relation_id = _relation_of(user)
        if relation_id is not None and relation_id not in ids:
            with contextlib.suppress(ops.ModelError):  # Without its user, the secret opens nothing.
                model.get_secret(label=_label(relation_id)).remove_all_revisions()
        _post("/users/remove", user=user)


def _offer(charm: ops.CharmBase, relation: ops.Relation, details: dict[str, Any], users: set[str]) -> str:
    """Write the application's databag, and add its user if that is missing. Return the user's name."""
    bag = relation.data[charm.app]
    user = bag.get(_USER, "")
    secret = bag.get(_SECRET, "")
    if user not in users or not secret:
        secret, login = _credentials(charm, relation)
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


def _credentials(charm: ops.CharmBase, relation: ops.Relation) -> tuple[str, dict[str, str]]:
    """Return the id and the content of the relation's secret. Create the secret if there is none."""
    label = _label(relation.id)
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
    safe = re.sub(r"[^a-z0-9]+", "-", application.lower()).strip("-")[:_MAX_CHARACTERS]
    return f"{safe or 'application'}-{relation_id}-{secrets.token_hex(4)}{_DOMAIN}"


def _label(relation_id: int | str) -> str:
    return f"{ENDPOINT}-relation-{relation_id}"


def _read(target: str) -> dict[str, Any]:
    return control_client.get(paths.STATE_DIR, target, dict[str, Any], _READ_SECONDS)


def _post(target: str, **wanted: str) -> None:
    control_client.post(paths.STATE_DIR, target, wanted, dict[str, Any])
