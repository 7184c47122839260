"""Gives a database and a credential to each application that asks for them on the endpoint `controller`.

The leader unit creates both, and publishes an `Access` for each relation in the peer relation. From these, every unit
writes the grants that its controllerd enforces (`dbaccessor.network.tls.grants`). A unit leaves out the relations that
it no longer sees, so ending an access needs neither a quorum nor the leader unit. No backup contains a grant, so a
restore brings none back.
"""

from __future__ import annotations

import contextlib
import datetime
import hashlib
import logging
import re
from collections.abc import Mapping

import msgspec
import ops

import db_cluster
import options
import paths
from applications import client_relation
from controller.unit import control_client
from controller.unit.failure import NO_QUORUM, UNREACHABLE, Failure
from dbaccessor.network.tls import grants
from dbaccessor.support import files
from hook_facts import Facts
from hook_status import HookStatus
from tls import certificate_files

logger = logging.getLogger(__name__)

PEER_KEY = "applications"
# For all units of one application together, on each controller.
MAX_CONNECTIONS = 128
# The names are those of Canonical's data interfaces.
_FIELDS = ("database", "endpoints", "tls", "tls-ca", "secret-tls")
_PLAIN_NAME = re.compile(r"app-[a-z0-9-]{1,59}(?<!-wal)(?<!-shm)(?<!-journal)")


class Access(msgspec.Struct, frozen=True):
    """The public part of a relation's credential. `secret` is an id, and `renew` the day on which it is replaced."""

    database: str
    owner: str
    authority: str
    secret: str
    renew: datetime.date


def sync(charm: ops.CharmBase, facts: Facts, status: HookStatus, *, serves: bool) -> bool:
    """Bring databases, secrets, databags and grants in line with the relations. Return False if work is left.

    `serves` says whether this unit's node serves. Addresses and authorities are published even if it does not.
    """
    if facts.relation is None or facts.problem:
        return True
    peers = facts.relation.data[charm.app]
    accesses = _parse(peers.get(PEER_KEY, "{}"))
    is_complete = True
    if charm.unit.is_leader():
        relations = client_relation.existing(charm)
        if serves:
            is_complete = _settle(charm, relations, accesses, status)
            db_cluster.write(peers, {PEER_KEY: msgspec.json.encode(accesses).decode() if accesses else ""})
        for relation in relations:
            db_cluster.write(relation.data[charm.app], _describe(accesses.get(relation.id), peers))
    related = {relation.id for relation in charm.model.relations[client_relation.ENDPOINT]}
    with status.going_on_after_a_failed_write():
        _write_grants([accesses[i] for i in sorted(related & accesses.keys())], facts.options.application_mib)
    return is_complete


def database_name(owner: str) -> str:
    """Return `app-APPLICATION` if that is a valid name. Otherwise a dot and a digest keep the names apart."""
    name = f"app-{owner}"
    if _PLAIN_NAME.fullmatch(name):
        return name
    readable = re.sub(r"[^a-z0-9]+", "-", name.partition("@")[0])[:46]
    return f"{readable}.{hashlib.sha256(owner.encode()).hexdigest()[:16]}"


def _parse(text: str) -> dict[int, Access]:
    try:
        return msgspec.json.decode(text, type=dict[int, Access])
    except msgspec.DecodeError as error:
        logger.warning("applications need new credentials, because the key %s cannot be read: %s", PEER_KEY, error)
        return {}


def _settle(
    charm: ops.CharmBase, relations: list[ops.Relation], accesses: dict[int, Access], status: HookStatus
) -> bool:
    """Update `accesses`, which has the relations' ids as keys. Return False if work is left."""
    for gone in accesses.keys() - {relation.id for relation in relations}:
        _withdraw(charm.model, accesses, gone)
    is_complete = True
    for relation in relations:
        try:
            if relation.id in accesses or relation.data[relation.app].get("database"):
                _provide(charm, relation, accesses, status)
        except (Failure, ops.ModelError) as error:
            is_complete = False
            problem = f"{relation.app.name} waits for its database: {' '.join(str(error).split())}"
            logger.info("leader: %s", problem)
            if not (isinstance(error, Failure) and error.code in (NO_QUORUM, UNREACHABLE)):
                status.add(ops.WaitingStatus(problem))
    return is_complete


def _provide(charm: ops.CharmBase, relation: ops.Relation, accesses: dict[int, Access], status: HookStatus) -> None:
    """Create what the relation lacks. Ask for the database each time, because a restore may have replaced it."""
    access = accesses.get(relation.id)
    owner = _owner(charm.model, relation) if access is None else access.owner
    name = database_name(owner)
    request = {"name": name, "owner": owner}
    if control_client.post(paths.STATE_DIR, "/databases/add-application", request, dict[str, str])["owner"] != owner:
        _withdraw(charm.model, accesses, relation.id)
        application = relation.app.name
        status.add(ops.BlockedStatus(f"database {name} has another owner: deploy {application} under another name"))
    elif access is None or not _is_usable(charm.model, access):
        fresh = _issue(charm, relation, name, owner)
        _withdraw(charm.model, accesses, relation.id)
        accesses[relation.id] = fresh


def _owner(model: ops.Model, relation: ops.Relation) -> str:
    """Return the application's name, with its model's uuid if that is another model.

    Without the uuid of this model, an application finds its data in a backup that was restored in a new model.
    """
    uuid = relation.remote_model.uuid
    return relation.app.name if uuid == model.uuid else f"{relation.app.name}@{uuid}"


def _is_usable(model: ops.Model, access: Access) -> bool:
    try:
        model.get_secret(id=access.secret)
    except ops.SecretNotFoundError:
        return False
    return datetime.datetime.now(datetime.UTC).date() < access.renew


def _issue(charm: ops.CharmBase, relation: ops.Relation, database: str, owner: str) -> Access:
    # Import it only here: it loads the cryptography package, which most hooks do not need.
    from dbaccessor.network.tls import signing

    logger.info("leader: %s gets a credential for the database %s", owner, database)
    credential = signing.new_application_credential(datetime.datetime.now(datetime.UTC))
    content = {"tls-cert": credential.certificate, "tls-key": credential.key}
    secret = charm.app.add_secret(content, description=f"The credential for the database {database}")
    secret.grant(relation)
    renew = signing.ends(credential.certificate) - signing.LEAF_RENEWAL
    return Access(database, owner, credential.authority, secret.id or secret.get_info().id, renew.date())


def _withdraw(model: ops.Model, accesses: dict[int, Access], relation_id: int) -> None:
    if (access := accesses.pop(relation_id, None)) is not None:
        logger.info("leader: a credential of %s ends, and the database %s stays", access.owner, access.database)
        with contextlib.suppress(ops.ModelError):  # Without its grant, the secret opens nothing.
            model.get_secret(id=access.secret).remove_all_revisions()


def _describe(access: Access | None, peers: Mapping[str, str]) -> dict[str, str]:
    """Return the fields for an application's databag. `peers` has what the leader unit has just published."""
    if access is None:
        return dict.fromkeys(_FIELDS, "")
    cluster = db_cluster.AppBag.parse(peers)
    hosts = sorted(f"[{ip}]" if ":" in ip else ip for ip in cluster.addresses.values())
    return {
        "database": access.database,
        "endpoints": ",".join(f"{host}:{cluster.ports.dqlite}" for host in hosts),
        "tls": "True",
        # A client also checks its own certificate against these authorities.
        "tls-ca": "".join((*cluster.pki.trusted, access.authority)),
        "secret-tls": access.secret,
    }


def _write_grants(accesses: list[Access], max_mib: int | None) -> None:
    """Replace this unit's grants. `max_mib` is None while the option is invalid."""
    folder = paths.STATE_DIR / certificate_files.DIRECTORY
    if not accesses:
        (folder / grants.FILE_NAME).unlink(missing_ok=True)
        return
    max_mib = max_mib or next((grant.max_mib for grant in grants.read(folder)), options.APPLICATION_MIB_DEFAULT)
    wanted = (grants.Grant(access.database, access.authority, max_mib, MAX_CONNECTIONS) for access in accesses)
    folder.mkdir(mode=0o700, exist_ok=True)
    files.replace(folder / grants.FILE_NAME, grants.render(wanted))
