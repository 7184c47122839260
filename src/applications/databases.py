"""Gives a database and a credential to each application that requests one on the `controller` endpoint.

The leader unit creates both, and publishes an `Access` for each relation in the peer databag. Every unit turns these
into the grants that its controllerd enforces (`dbaccessor.network.tls.grants`). A unit omits the relations that it no
longer sees, so revoking access needs neither a quorum nor the leader unit. The leader unit also lists the credentials
in the controller database, so that a unit with outdated grants accepts neither a revoked credential, nor one whose
database a restore has filled with another owner's data.

Every unit also publishes its own endpoint, because the leader unit publishes nothing while it is leaving, or before it
has installed the charm.
"""

from __future__ import annotations

import contextlib
import datetime
import logging
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec
import ops

import controller_conf
import db_cluster
import hook_facts
import options
import paths
import workload
from applications import client_relation, ownership, records, remembered
from applications.ownership import Decision, Duplicate, Granted, Missing, Requester, Uncertain
from controller.unit.database_records import Change, Credential, Record
from controller.unit.failure import NO_QUORUM, UNREACHABLE, Failure
from dbaccessor.network.tls import grants
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.support import files
from hook_facts import Facts
from hook_status import HookStatus
from tls import certificate_files

logger = logging.getLogger(__name__)

PEER_KEY = "applications"
# The limit on each controller, shared by all units of an application.
MAX_CONNECTIONS = 128
# The field names match Canonical's data interfaces.
_FIELDS = ("database", "endpoints", "tls", "tls-ca", "secret-tls", "application-id")
_MAX_ID_CHARACTERS = 100
# The operator passes this as the `database` parameter to hand over a new, empty database.
NEW = "new"


class Access(msgspec.Struct, frozen=True):
    """The public part of a relation's credential. `secret` is the secret's id, and `renew` is the renewal date.

    `request` and `charm` are the values that the application's databag had in the last hook.
    """

    database: str
    owner: str
    authority: str
    secret: str
    renew: datetime.date
    request: str = ""
    charm: str = ""


@dataclass(frozen=True)
class Requests:
    """The database requests of all relations.

    `being_removed` contains the databases of applications that Juju is removing. `unreadable` has the error for each
    relation that could not be read.
    """

    requesters: list[Requester]
    being_removed: set[str]
    unreadable: dict[ops.Relation, ops.ModelError]

    def decide(
        self, found: Sequence[Record], accesses: Mapping[int, Access], missing: Sequence[Record]
    ) -> dict[int, Decision]:
        """Return a decision for each relation id. `found` contains the cluster's current records."""
        busy = {accesses[relation.id].database for relation in self.unreadable if relation.id in accesses}
        return ownership.decide(self.requesters, found, busy, self.being_removed, missing)


def sync(charm: ops.CharmBase, facts: Facts, status: HookStatus, *, serves: bool) -> bool:
    """Update the databases, secrets, databags and grants to match the relations. Return False if work remains.

    `serves` is whether this unit's node is serving. Addresses and CA certificates are published even if it is not.
    """
    if facts.relation is None or facts.problem:
        return True
    peers = facts.relation.data[charm.app]
    is_complete = True
    if charm.unit.is_leader():
        accesses = read_accesses(charm)
        relations = client_relation.existing_relations(charm)
        if serves:
            is_complete = _assign_databases(charm, relations, accesses, status)
            db_cluster.write(peers, {PEER_KEY: msgspec.json.encode(accesses).decode() if accesses else ""})
        for relation in relations:
            try:
                db_cluster.write(relation.data[charm.app], _build_databag(relation, accesses.get(relation.id), peers))
            except ops.ModelError as error:
                is_complete = False
                _report_problem(relation, error, status)
        write_grants(charm, facts, status)
    _publish_endpoint(charm, facts)
    return is_complete


def write_grants(charm: ops.CharmBase, facts: Facts, status: HookStatus) -> None:
    """Give the related applications access to this unit's controllerd. Call this before the node can join and vote."""
    if facts.relation is not None and not facts.problem:
        with status.report_disk_errors():
            _write_grants(list(accesses_in_force(charm).values()), facts.options.application_mib)


def _publish_endpoint(charm: ops.CharmBase, facts: Facts) -> None:
    """Tell each application that has a database where this unit's node listens."""
    conf = controller_conf.read(paths.STATE_DIR)
    address = conf.local_address if conf is not None else None
    accesses = accesses_in_force(charm)
    for relation in charm.model.relations[client_relation.ENDPOINT]:
        endpoint = _format_endpoint(address, facts.ports.dqlite) if address and relation.id in accesses else ""
        try:
            db_cluster.write(relation.data[charm.unit], {"endpoint": endpoint})
        except ops.ModelError as error:  # Juju may still list a relation that was removed by force.
            logger.info("cannot publish this unit's endpoint on relation %s: %s", relation.id, error)


def _format_endpoint(ip: str, port: int) -> str:
    return f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"


def read_accesses(charm: ops.CharmBase) -> dict[int, Access]:
    """Return the accesses that the leader unit has published, by relation id."""
    peers = charm.model.get_relation(db_cluster.ENDPOINT)
    text = "{}" if peers is None else peers.data[charm.app].get(PEER_KEY, "{}")
    try:
        return msgspec.json.decode(text, type=dict[int, Access])
    except msgspec.DecodeError as error:
        logger.warning(
            "applications need new credentials, because the peer databag key %s cannot be read: %s", PEER_KEY, error
        )
        return {}


def accesses_in_force(charm: ops.CharmBase) -> dict[int, Access]:
    """Return the accesses of the relations that this unit sees."""
    related = {relation.id for relation in charm.model.relations[client_relation.ENDPOINT]}
    accesses = read_accesses(charm) if related else {}
    return {relation: accesses[relation] for relation in sorted(related & accesses.keys())}


def read_missing(charm: ops.CharmBase, found: Sequence[Record]) -> list[Record]:
    """Return the records of databases that the cluster once had, but that are not in `found`, its current records.

    Versions before 0.7.0 remembered only the accesses, so those are used as a fallback.
    """
    past_records = remembered.read(charm) or [
        Record(name=access.database, owner=access.owner, request=access.request, charm=access.charm, relation=relation)
        for relation, access in read_accesses(charm).items()
    ]
    # A new deployment remembers nothing, but the backup that it has restored may know the owners.
    past_records += [
        record for record in records.read_missing() if all(record.name != past.name for past in past_records)
    ]
    return ownership.find_missing(past_records, found)


def serves_another_model(charm: ops.CharmBase) -> bool:
    """Return whether an application in another model has a database."""
    return any("@" in access.owner for access in accesses_in_force(charm).values())


def read_requests(model: ops.Model, relations: Sequence[ops.Relation], accesses: Mapping[int, Access]) -> Requests:
    requests = Requests([], set(), {})
    for relation in relations:
        access = accesses.get(relation.id)
        try:
            bag = relation.data[relation.app]
            if access is None and not bag.get("database"):
                continue
            requester = ownership.parse(
                bag,
                relation=relation.id,
                name=relation.app.name,
                model=_other_model(model, relation, access),
                granted=Granted() if access is None else Granted(access.database, access.request, access.charm),
            )
            requests.requesters.append(requester)
        except ops.ModelError as error:
            requests.unreadable[relation] = error
    if any(not requester.current for requester in requests.requesters):
        requests.being_removed.update(_find_leaving_databases(relations, accesses))
    return requests


def _find_leaving_databases(relations: Sequence[ops.Relation], accesses: Mapping[int, Access]) -> Iterator[str]:
    """Yield the databases of applications that are leaving.

    goal-state omits the consumers of offers, so such a consumer counts as leaving when the relation has no units.
    """
    goal = hook_facts.goal_state()
    for relation in relations:
        if (access := accesses.get(relation.id)) is None:
            continue
        if "@" in access.owner:
            if not relation.units:
                yield access.database
        elif goal is not None and access.owner in goal.leaving_applications:
            yield access.database


def _other_model(model: ops.Model, relation: ops.Relation, access: Access | None) -> str:
    """Return the UUID of the application's model, or "" if it is in the same model as the controllers."""
    if access is not None:
        return access.owner.partition("@")[2]
    uuid = relation.remote_model.uuid
    return "" if uuid == model.uuid else uuid


def _assign_databases(
    charm: ops.CharmBase, relations: list[ops.Relation], accesses: dict[int, Access], status: HookStatus
) -> bool:
    """Assign databases to the relations and update `accesses` in place. Return False if work remains."""
    by_id = {relation.id: relation for relation in relations}
    has_had_databases = bool(accesses or remembered.read(charm))
    is_listed = True
    for relation_id in accesses.keys() - by_id.keys():
        _revoke_credential(charm.model, accesses, relation_id)
    requests = read_requests(charm.model, relations, accesses)
    problems: dict[ops.Relation, Exception] = dict(requests.unreadable)
    try:
        db_records = records.read() if requests.requesters else []
        missing = read_missing(charm, db_records) if requests.requesters else []
    except Failure as error:
        # A permanent failure doesn't affect applications that already have their database.
        waiting = (requester for requester in requests.requesters if not requester.current or _is_transient(error))
        problems |= {by_id[requester.relation]: error for requester in waiting}
    else:
        decisions = requests.decide(db_records, accesses, missing)
        stored = {record.name: record for record in db_records}
        entitled: dict[int, Record] = {}
        for requester in requests.requesters:
            relation = by_id[requester.relation]
            decision = decisions[relation.id]
            try:
                if not isinstance(decision, Record) or decision.name != requester.current:
                    _revoke_credential(charm.model, accesses, relation.id)
                if isinstance(decision, Record):
                    _store_record(decision, stored)
                    _ensure_credential(charm, relation, requester, decision.name, accesses)
                    entitled[relation.id] = decision
                else:
                    status.add(_explain_wait(decision, requester, stored, missing, charm.app.name))
            except (Failure, ops.ModelError) as error:
                problems[relation] = error
        if requests.requesters:
            remembered.write(charm, ownership.remember(missing, stored.values()))
        if accesses or has_had_databases:
            is_listed = _list_credentials(accesses, entitled, status)
    for relation, problem in problems.items():
        _report_problem(relation, problem, status)
    return is_listed and not problems


def _list_credentials(accesses: Mapping[int, Access], entitled: Mapping[int, Record], status: HookStatus) -> bool:
    """Make the cluster accept only the credentials in `accesses`. Return False if a later hook must try again."""
    credentials = [
        Credential(grants.digest(access.database, access.authority), entitled.get(relation_id))
        for relation_id, access in accesses.items()
    ]
    try:
        records.set_credentials(credentials)
    except Failure as error:
        problem = Code.CREDENTIALS_DELAYED(detail=" ".join(str(error).split()))
        logger.info("leader: %s", problem)
        if not _is_transient(error) and workload.restart_pending_seconds() is None:
            status.add(problem)
        return False
    return True


def _explain_wait(
    decision: Duplicate | Uncertain | Missing,
    requester: Requester,
    stored: Mapping[str, Record],
    missing: Sequence[Record],
    app_name: str,
) -> Problem:
    """Return the problem of a requester that gets no database."""
    title = requester.title
    if isinstance(decision, Duplicate):
        return Code.DATABASE_REQUESTED_TWICE(title=title, request=requester.request, relation=requester.relation)
    command = {"app": app_name, "application": requester.name, "request": shlex.quote(requester.request)}
    if isinstance(decision, Missing):
        return Code.DATABASE_MISSING(title=title, database=decision.database, **command)
    likeliest = decision.databases[0]
    return Code.DATABASE_OWNER_UNKNOWN(
        title=title,
        databases=" or ".join(decision.databases[:3]),
        database=likeliest,
        holder=any(record.name == likeliest for record in missing) and stored[likeliest].known_as,
        is_restoring=not stored[likeliest].is_whole,
        **command,
    )


def _report_problem(relation: ops.Relation, error: Exception, status: HookStatus) -> None:
    problem = Code.DATABASE_DELAYED(application=relation.app.name, detail=" ".join(str(error).split()))
    logger.info("leader: %s", problem)
    if not _is_transient(error):
        status.add(problem)


def _is_transient(error: Exception) -> bool:
    """Return whether the error means no quorum or no controllerd, which the node's status already reports."""
    return isinstance(error, Failure) and error.code in (NO_QUORUM, UNREACHABLE)


def _store_record(record: Record, stored: dict[str, Record]) -> None:
    """Create the database and update its record.

    Call this before issuing the credential, so that a credential never gives access to another owner's data.
    """
    old_record = stored.get(record.name) or records.create(record)
    if old_record != record:
        records.update([Change(old_record, record)])
        stored[record.name] = record
    records.create(record)  # Complete a creation that was interrupted by a kill or a restore.


def _ensure_credential(
    charm: ops.CharmBase, relation: ops.Relation, requester: Requester, database: str, accesses: dict[int, Access]
) -> None:
    """Give the relation a credential for the database, unless it has one."""
    access = accesses.get(relation.id)
    if access is None or not _is_usable(charm.model, access):
        access = _issue_credential(charm, relation, database, requester.owner)
        _revoke_credential(charm.model, accesses, relation.id)
    if requester.request:
        access = msgspec.structs.replace(access, request=requester.request, charm=requester.charm)
    accesses[relation.id] = access


def _is_usable(model: ops.Model, access: Access) -> bool:
    try:
        model.get_secret(id=access.secret)
    except ops.SecretNotFoundError:
        return False
    return datetime.datetime.now(datetime.UTC).date() < access.renew


def _issue_credential(charm: ops.CharmBase, relation: ops.Relation, database: str, owner: str) -> Access:
    # Imported lazily because it loads the cryptography package, which most hooks don't need.
    from dbaccessor.network.tls import signing

    logger.info("leader: issuing %s a credential for database %s", owner, database)
    credential = signing.new_application_credential(datetime.datetime.now(datetime.UTC))
    content = {"tls-cert": credential.certificate, "tls-key": credential.key}
    secret = charm.app.add_secret(content, description=f"Credential for database {database}")
    secret.grant(relation)
    renew = signing.ends(credential.certificate) - signing.LEAF_RENEWAL
    return Access(database, owner, credential.authority, secret.id or secret.get_info().id, renew.date())


def _revoke_credential(model: ops.Model, accesses: dict[int, Access], relation_id: int) -> None:
    if (access := accesses.pop(relation_id, None)) is not None:
        logger.info("leader: revoking a credential of %s; database %s is kept", access.owner, access.database)
        with contextlib.suppress(ops.ModelError):  # The secret is useless without its grant anyway.
            model.get_secret(id=access.secret).remove_all_revisions()


def _build_databag(relation: ops.Relation, access: Access | None, peers: Mapping[str, str]) -> dict[str, str]:
    """Return the fields for an application's databag. `peers` has what the leader unit has just published."""
    if access is None:
        return dict.fromkeys(_FIELDS, "")
    cluster = db_cluster.AppBag.parse(peers)
    return {
        "database": access.database,
        "endpoints": ",".join(_format_endpoint(ip, cluster.ports.dqlite) for ip in sorted(cluster.addresses.values())),
        "tls": "True",
        # A client also checks its own certificate against these authorities.
        "tls-ca": "".join((*cluster.pki.trusted, access.authority)),
        "secret-tls": access.secret,
        # Echo the id to all of the application's units, because only its leader can read its application databag.
        "application-id": relation.data[relation.app].get("application-id", "")[:_MAX_ID_CHARACTERS],
    }


def limit_mib(option: int | None) -> int:
    """Return the size limit for each database. If the option is invalid (None), the last valid value applies."""
    current_limits = (grant.max_mib for grant in grants.read(paths.STATE_DIR / certificate_files.DIRECTORY))
    return option or next(current_limits, options.APPLICATION_MIB_DEFAULT)


def _write_grants(accesses: list[Access], max_mib: int | None) -> None:
    """Replace this unit's grants. `max_mib` is None while the option is invalid."""
    directory = paths.STATE_DIR / certificate_files.DIRECTORY
    if not accesses:
        (directory / grants.FILE_NAME).unlink(missing_ok=True)
        (directory / grants.OWNERS_FILE_NAME).unlink(missing_ok=True)
        return
    max_mib = limit_mib(max_mib)
    new_grants = (grants.Grant(access.database, access.authority, max_mib, MAX_CONNECTIONS) for access in accesses)
    directory.mkdir(mode=0o700, exist_ok=True)
    files.replace(directory / grants.FILE_NAME, grants.render(new_grants))
    owners = {access.database: access.owner for access in accesses}
    files.replace(directory / grants.OWNERS_FILE_NAME, msgspec.json.encode(owners, order="sorted"))
