"""Parses and writes the databags of the `db-cluster` peer relation.

A unit databag contains what only that unit knows. The application databag contains the leader unit's decisions
(`src/topology.py`). `parse` converts a raw databag into a value, and `dump` converts it back.

Lists and objects are encoded as JSON, and keys that don't apply are omitted.

| key | bag | purpose |
|---|---|---|
| `schema` | unit, app | `1`; a unit that sees a higher value keeps its controller.conf and asks for a refresh |
| `agent-id` | unit | the controller id, as a string; it never changes |
| `db-bind-address` | unit | the IP address that other controllers connect to, without a port |
| `db-state` | unit, app | the node's cluster, epoch, role, voters and last log index; the newest of all units |
| `code`, `serves-with` | unit | digests of the installed code and of the code last served with, to sequence a refresh |
| `generation` | app | the generation of controller.conf |
| `db-bind-addresses` | app | the IP address of each controller id |
| `db-unresolved` | app | the ids that have no address yet, including those of pending units |
| `departed` | app | the ids of removed units, which are never reused |
| `cluster-uuid`, `bootstrap-controller`, `bootstrapped` | app | the cluster, who bootstraps it, and whether it exists |
| `applications` | app | for each database relation: the database's name and owner, the authority, and the secret id |
| `database-owners` | app | a copy of the ownership records, with which the leader detects a missing database |
| `rendered`, `rendered-digest` | unit | generation and digest of the controller.conf on the unit's disk |
| `cluster-uuid` | unit | the cluster whose data is on the unit's disk, so that no leader bootstraps another |
| `local-addresses` | unit | all usable addresses, if there are several; other units compare them with their own |
| `certificate-request`, `certificate` | unit | the request, and a digest of the certificate in use |
| `certificates` | app | public data only: the authorities, each controller's certificate, and cross-certificates |
| `silent` | unit | the members that don't respond to this unit; a change triggers a hook on their units |
| `storage`, `storages` | unit, app | the Juju id of the unit's storage volume; that id for every controller |
| `former-members` | unit | the members recorded in a reused storage volume, until the unit's node has a leader |
| `units` | app | the unit of each controller id, which is not always the unit's number; "" while it has none |
| `first-id` | app | the lowest id for new controllers, if the cluster comes from an earlier application's storage |
| `management-subnets` | unit | the unit's subnets in the management space |
| `ports` | app | the ports of all controllers, if they are not the default ports |
| `management-space` | app | the management space with the subnets of all units |
| `data-lost-on` | app | the date on which an empty cluster replaced a lost one, until `accept-data-loss` or `adopted` |
| `backups`, `last-backup` | unit | the unit's backups, and the time of the cluster's last one (`backup.inventory`) |
| `adopted` | unit | whether the unit's data was restored or recovered from another cluster, which ends the loss |
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping, MutableMapping
from dataclasses import dataclass, field

import msgspec

from controller.api import scopes
from dbaccessor import conf
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from dbaccessor.state.identity import DbState
from options import LEASE_DEFAULT, Ports
from tls.certificates import PublishedCertificates

ENDPOINT = "db-cluster"
SCHEMA = 1
SERVES_WITH = "serves-with"
RESUMED = "resumed"
SILENT = "silent"
FORMER_MEMBERS = "former-members"
ID_STEP = 1000


class InvalidDatabag(ValueError):
    """This version cannot read the databag. The message is one sentence for the operator."""


class _PreviousCluster(msgspec.Struct, frozen=True):
    """The record of a loss that versions up to 0.10.0 stored. They never deleted it, but ignored it after epoch 1."""

    ended: str


@dataclass(frozen=True)
class UnitBag:
    """What one unit publishes about itself. An empty string stands for an absent key."""

    controller_id: str = ""
    address: str = ""
    # The addresses that the unit could use, if there are several.
    candidates: tuple[str, ...] = ()
    rendered_generation: int = 0
    digest: str = ""
    cluster_uuid: str = ""
    db_state: str = ""
    certificate_request: str = ""
    certificate: str = ""
    # The unit's subnets in the management space. None if it has not reported them, for example because its charm does
    # not support management spaces.
    management: tuple[str, ...] | None = None
    # `code` is a digest of the code installed on the unit's machine. `serves_with` is a digest of the code that its
    # controllerd last served with.
    code: str = ""
    serves_with: str = ""
    resumed: str = ""  # The code digest for which an operator has resumed a paused refresh on this unit.
    # True if another unit already uses this unit's machine, in which case this unit runs no controller and has never
    # had data.
    refused: bool = False
    storage: str = ""
    former_members: tuple[str, ...] = ()
    adopted: bool = False
    schema: int = SCHEMA

    @classmethod
    def parse(cls, raw: Mapping[str, str]) -> UnitBag:
        """Parse a unit databag. A missing or invalid value counts as not published."""
        ip = scopes.parse(raw.get("db-bind-address", ""))
        return cls(
            controller_id=raw.get("agent-id", ""),
            address="" if ip is None else str(ip),
            candidates=_parse_strings(raw.get("local-addresses", "")) or (),
            rendered_generation=_parse_number(raw.get("rendered")),
            digest=raw.get("rendered-digest", ""),
            cluster_uuid=raw.get("cluster-uuid", ""),
            db_state=raw.get("db-state", ""),
            certificate_request=raw.get("certificate-request", ""),
            certificate=raw.get("certificate", ""),
            management=_parse_strings(raw.get("management-subnets", "")),
            code=raw.get("code", ""),
            serves_with=raw.get(SERVES_WITH, ""),
            resumed=raw.get(RESUMED, ""),
            refused=raw.get("refused") == "true",
            storage=raw.get("storage", ""),
            former_members=_parse_strings(raw.get(FORMER_MEMBERS, "")) or (),
            adopted=raw.get("adopted") == "true",
            schema=_parse_number(raw.get("schema")) or SCHEMA,
        )

    def dump(self) -> dict[str, str]:
        return {
            "schema": str(self.schema),
            "agent-id": self.controller_id,
            "db-bind-address": self.address,
            "local-addresses": json.dumps(self.candidates) if self.candidates else "",
            "rendered": str(self.rendered_generation) if self.rendered_generation else "",
            "rendered-digest": self.digest,
            "cluster-uuid": self.cluster_uuid,
            "db-state": self.db_state,
            "certificate-request": self.certificate_request,
            "certificate": self.certificate,
            "management-subnets": "" if self.management is None else json.dumps(self.management),
            "code": self.code,
            SERVES_WITH: self.serves_with,
            RESUMED: self.resumed,
            "refused": "true" if self.refused else "",
            "storage": self.storage,
            FORMER_MEMBERS: json.dumps(self.former_members) if self.former_members else "",
            "adopted": "true" if self.adopted else "",
        }


@dataclass(frozen=True)
class AppBag:
    """What the leader unit has published: all of controller.conf except the values specific to one controller."""

    generation: int = 0
    cluster_uuid: str = ""
    bootstrap_controller: str = ""
    bootstrapped: bool = False
    addresses: Mapping[str, str] = field(default_factory=dict[str, str])
    unresolved: tuple[str, ...] = ()
    departed: tuple[str, ...] = ()
    units: Mapping[str, str] = field(default_factory=dict[str, str])
    db_state: str = ""
    pki: PublishedCertificates = field(default_factory=PublishedCertificates)
    management_space: conf.ManagementSpace | None = None
    ports: Ports = field(default_factory=Ports)
    data_lost_on: str = ""
    storages: Mapping[str, str] = field(default_factory=dict[str, str])
    first_id: int = 0

    @classmethod
    def parse(cls, raw: Mapping[str, str]) -> AppBag:
        """Parse the application databag. The generation is 0 if nothing has been published yet. Raises InvalidDatabag.

        A unit's address may be missing, because a hook of an older charm could be killed between writing two keys. Such
        a unit counts as unresolved until it has departed, so that controller.conf still lists its controller. Otherwise
        a node could find no other controller in the file, and wrongly continue as the only member.
        """
        if _parse_number(raw.get("schema")) > SCHEMA:
            raise InvalidDatabag(
                f"the leader uses schema {raw['schema']}, but this unit only supports {SCHEMA}: refresh this unit"
            )
        try:
            addresses = msgspec.json.decode(raw.get("db-bind-addresses") or "{}", type=dict[str, str])
            unresolved = msgspec.json.decode(raw.get("db-unresolved") or "[]", type=tuple[str, ...])
            departed = msgspec.json.decode(raw.get("departed") or "[]", type=tuple[str, ...])
            units = msgspec.json.decode(raw.get("units") or "{}", type=dict[str, str])
            addresses = {i: address for i, address in addresses.items() if i not in departed}
            return cls(
                generation=_parse_number(raw.get("generation")),
                cluster_uuid=raw.get("cluster-uuid", ""),
                bootstrap_controller=raw.get("bootstrap-controller", ""),
                bootstrapped=raw.get("bootstrapped") == "true",
                addresses=addresses,
                unresolved=tuple(sorted({*unresolved, *units} - {*addresses, *departed})),
                departed=departed,
                units=units,
                db_state=raw.get("db-state", ""),
                pki=PublishedCertificates.parse(raw.get("certificates", "")),
                management_space=msgspec.json.decode(
                    raw.get("management-space") or "null", type=conf.ManagementSpace | None
                ),
                ports=msgspec.json.decode(raw.get("ports") or "{}", type=Ports),
                data_lost_on=raw.get("data-lost-on") or _migrate_previous_cluster(raw),
                storages=msgspec.json.decode(raw.get("storages") or "{}", type=dict[str, str]),
                first_id=_parse_number(raw.get("first-id")),
            )
        except msgspec.DecodeError as error:
            raise InvalidDatabag(f"the {ENDPOINT} application databag cannot be read: {error}") from error

    def dump(self) -> dict[str, str]:
        return {
            "schema": str(SCHEMA),
            "generation": str(self.generation),
            "data-lost-on": self.data_lost_on,
            "previous-cluster": "",
            # As a precaution, this key comes before cluster-uuid. Otherwise, a partial write could combine a new
            # cluster-uuid with the old "true". The new cluster would appear to exist, so no controller would create it.
            "bootstrapped": "true" if self.bootstrapped else "false",
            "cluster-uuid": self.cluster_uuid,
            "bootstrap-controller": self.bootstrap_controller,
            "db-bind-addresses": json.dumps(dict(self.addresses), sort_keys=True),
            "db-unresolved": json.dumps(sorted(self.unresolved)),
            "departed": json.dumps(sorted(self.departed)),
            "units": json.dumps(dict(self.units), sort_keys=True),
            "storages": json.dumps(dict(self.storages), sort_keys=True) if self.storages else "",
            "first-id": str(self.first_id or ""),
            "db-state": self.db_state,
            "certificates": self.pki.dump(),
            "management-space": ""
            if self.management_space is None
            else json.dumps(msgspec.to_builtins(self.management_space), sort_keys=True),
            "ports": "" if self.ports == Ports() else msgspec.json.encode(self.ports).decode(),
        }

    def conf(
        self,
        controller_id: str,
        *,
        network_latency_ms: int,
        lease_seconds: int = LEASE_DEFAULT,
        extra: Mapping[str, object],
        application: str = "",
        units: Mapping[str, str] | None = None,
        dying: Collection[str] = (),
        removed: Collection[str] = (),
        pending: Collection[str] = (),
        metrics: conf.MetricsEndpoint | None = None,
        provisional_address: str | None = None,
        failure_domain: str = "",
    ) -> conf.ControllerConf:
        """Return the controller.conf values for the given controller.

        `units` overrides the published unit names. `dying` are the units that are being removed, but are still in
        Juju's goal-state, and `pending` have not started yet. `removed` are the ids of the controllers without a unit.
        """
        units = self.units if units is None else units
        db_state = DbState.parse(self.db_state)
        return conf.ControllerConf(
            controller_id=controller_id,
            generation=self.generation,
            cluster_uuid=self.cluster_uuid,
            bootstrap_controller=self.bootstrap_controller,
            bootstrapped=self.bootstrapped,
            db_bind_addresses=dict(self.addresses),
            db_unresolved=tuple(self.unresolved),
            departed=tuple(self.departed),
            leaving=tuple(sorted(i for i, unit in units.items() if unit in dying)),
            removed=tuple(sorted(removed)),
            pending_units=tuple(sorted(pending)),
            data_lost_on=self.data_lost_on,
            db_voters=db_state.voters if db_state else (),
            db_last_index=db_state.last_index if db_state else 0,
            db_last_term=db_state.last_term if db_state else 0,
            db_epoch=db_state.epoch.number if db_state else 0,
            dqlite_port=self.ports.dqlite,
            api_port=self.ports.api,
            network_latency_ms=network_latency_ms,
            lease_seconds=lease_seconds,
            management_space=self.management_space,
            application=application,
            metrics=metrics,
            provisional_address=provisional_address,
            failure_domain=failure_domain,
            units={i: unit for i, unit in units.items() if unit},
            extra=dict(extra),
        )

    def missing_address(self, address: str) -> Problem:
        """Return why the leader has not published this unit's address."""
        owner = next((i for i, published in self.addresses.items() if published == address), "")
        if not owner:
            return Code.ADDRESS_NOT_PUBLISHED()
        return Code.ADDRESS_TAKEN(ip=address, name=self.units.get(owner) or f"controller {owner}")

    def digest(self) -> str:
        return digest(self.conf("-", network_latency_ms=10, extra={}))


def digest(configuration: conf.ControllerConf) -> str:
    """Return a short digest of the values that must be equal in all controller.conf files of one generation."""
    text = json.dumps(configuration.covered(), sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def rendered_keys(on_disk: conf.ControllerConf) -> dict[str, str]:
    """Return the unit databag entries that identify the controller.conf on the unit's disk."""
    bag = UnitBag(rendered_generation=on_disk.generation, digest=digest(on_disk)).dump()
    return {key: bag[key] for key in ("rendered", "rendered-digest")}


def assigned_id(unit: str, app: AppBag) -> str:
    """Return the id for a new controller. This is normally its unit number, because Juju never reuses those.

    An earlier application had the same unit numbers, so `app.first_id` is added as an offset. If the id is still taken,
    `ID_STEP` is added until it is free.
    """
    taken = {*app.departed, *(i for i, owner in app.units.items() if owner != unit)}
    number = app.first_id + int(unit.rpartition("/")[2])
    while str(number) in taken:
        number += ID_STEP
    return str(number)


def controller_id(unit: str, bag: UnitBag, app: AppBag) -> str:
    """Return the id that the unit has published, or else the assigned id.

    A published id is ignored if the unit may have chosen it before it knew `app.first_id`.
    """
    is_premature = app.first_id and not (bag.rendered_generation or bag.former_members)
    return assigned_id(unit, app) if is_premature or not bag.controller_id else bag.controller_id


def write(bag: MutableMapping[str, str], wanted: Mapping[str, str]) -> None:
    """Write these values into a databag with a single relation-set, so that a killed hook writes all or none."""
    bag.update(wanted)


def _migrate_previous_cluster(raw: Mapping[str, str]) -> str:
    previous = msgspec.json.decode(raw.get("previous-cluster") or "null", type=_PreviousCluster | None)
    db_state = DbState.parse(raw.get("db-state", ""))
    return "" if previous is None or (db_state is not None and db_state.epoch.number > 1) else previous.ended


def _parse_strings(text: str) -> tuple[str, ...] | None:
    try:
        return msgspec.json.decode(text or "null", type=tuple[str, ...] | None)
    except msgspec.DecodeError:
        return None


def _parse_number(text: str | None) -> int:
    return int(text) if text is not None and text.isdecimal() else 0
