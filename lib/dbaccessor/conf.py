"""Parses and validates controller.conf, and returns a frozen ControllerConf.

This module defines the file's format (see `docs/explanation/controller-ha.md`). The charm and the dbaccessor worker
both read the file with `parse`, so they always interpret it in the same way.
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from dbaccessor import modes, timing
from dbaccessor.modes import Mode, Rule
from dbaccessor.support import decoding, natural_order
from dbaccessor.support.text import host_port, reader, yaml_text

FILE_NAME = "controller.conf"
SCHEMA = 1

LEASE_DEFAULT_SECONDS: Final = 5
HISTORY_DEFAULT_HOURS: Final = 24
MAX_HISTORY_HOURS: Final = 720
MAX_VALUE_KEY: Final = "max-value-mib"
# The range of `max-value-mib`: from the maximum request size, so that any parameter fits, to SQLite's limit of 1 GB.
MIN_VALUE_MIB: Final = 64
MAX_VALUE_MIB: Final = 954
# Juju's name for the space with all subnets that belong to no other space.
DEFAULT_SPACE: Final = "alpha"
# The largest number that the database can store.
_MAX_INTEGER: Final = 2**63 - 1
_MAX_SPACE_CHARACTERS: Final = 250
_SPACE: Final = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*")


class BadConf(ValueError):
    """The text is not a valid controller configuration. The message is one sentence that names the key."""


class ManagementSpace(msgspec.Struct, frozen=True, rename="kebab"):
    """The Juju space whose addresses agents connect to. `subnets` are those that network-get reports on the units."""

    name: str
    subnets: tuple[str, ...] = ()


class MetricsEndpoint(msgspec.Struct, frozen=True):
    """Where this controller serves its metrics over HTTP, without authentication.

    `parse` does not check the addresses or the port: a mistake in them would make the whole file invalid, and the
    database would not get its new configuration.
    """

    port: int
    addresses: tuple[str, ...]


class Change(msgspec.Struct, frozen=True):
    """The latest membership command's effect on one member. `epoch` is the number of the epoch in which it ran."""

    number: int
    address: str
    removed: bool = False
    epoch: int = 0

    @property
    def rank(self) -> tuple[int, int, bool, str]:
        """The sort key for changes to one member. The change with the higher rank wins."""
        return self.number, self.epoch, self.removed, self.address


class Changes(msgspec.Struct, frozen=True, rename="kebab"):
    """The members that commands have added to the cluster with this id, or removed from it."""

    cluster_id: str = ""
    members: dict[str, Change] = {}

    @classmethod
    def of_cluster(cls, cluster_id: str, told: Iterable[Changes]) -> Changes:
        """Merge the changes in `told`, keeping the latest for each member. Changes from other clusters are ignored."""
        pairs = (pair for changes in told if changes.cluster_id == cluster_id for pair in changes.members.items())
        return cls(cluster_id, dict(sorted(pairs, key=lambda pair: (pair[0], pair[1].rank))))

    def includes(self, changes: Mapping[str, Change]) -> bool:
        return all(i in self.members and self.members[i].rank >= change.rank for i, change in changes.items())


class ControllerConf(msgspec.Struct, frozen=True, rename="kebab", kw_only=True):
    """One published controller configuration, as seen by one controller.

    - `db_bind_addresses` maps controller ids to addresses (`dbaccessor.support.text.host_port`). `dqlite_port` applies
      to those without a port. The charm's file has only IP addresses without a port.
    - `listen` is the address to listen on, if that is not this controller's own.
    - `db_voters`, `db_epoch`, `db_last_index` and `db_last_term` are advisory keys: they can only prevent a node from
      starting or from becoming the only member. They contain the latest report that any member gave its charm: the
      cluster's voters and epoch, and the end of the reporting member's log (0 if unknown). See
      `docs/contribute/decisions.md`.
    - `generation` increases when one of the values in `covered()` changes. It stays the same when only other keys
      change: the advisory keys, `leaving`, `removed`, `pending_units`, `units`, `data_lost_on`, and the per-controller
      keys (`controller_id`, the ports, the latency, `lease_seconds`, `tls`, `application`, `metrics`,
      `provisional_address`, `failure_domain`, `listen`, `max_value_mib`, `history_hours`).
    - `provisional_address` is this controller's address while `db_bind_addresses` has none for it. The charm sets it
      when a unit must join although Juju's leader unit may be unable to publish.
    - `failure_domain` names the zone or rack of this controller, "" if it is unknown. Voters spread over domains.
    - `history_hours` is how long this controller keeps its data history. With 0, it keeps none.
    - `units` maps controller ids to Juju's units, for the status.
    - `leaving` are the controllers whose units Juju is removing, but still lists.
    - `pending_units` are the units that Juju has added, but that have not started. Departures wait for them, and
      `removed` are the controllers whose units no longer exist meanwhile. Both keys only affect the status.
    - `data_lost_on` is the date on which the charm started this cluster in place of one whose data was gone. It is ""
      once the operator has restored the data or accepted the loss, and only affects the status.
    - `management_space` is set if the charm's option names a space. Then only the charm may change the space.
    - `metrics` is None if the metrics are only on control.socket and in the API.
    - `application` is the charm's name in Juju, "" without a charm. With `changes`, it determines `mode`.
    - `changes` is None unless `dbaccessor.connect` or `serve` has written the file. The other keys include its effect.
    - `kept` are the members that stay listed although `members` omits them (`dbaccessor.state.member_list`).
    - `tls` is "required" or "off". It may be "off" only if every address belongs to this machine, so that no
      unencrypted data leaves it. Host names then resolve only to their loopback addresses.
    """

    controller_id: str
    generation: int
    schema: int = SCHEMA
    cluster_uuid: str = ""
    bootstrap_controller: str = ""
    bootstrapped: bool = False
    db_bind_addresses: dict[str, str] = {}
    db_unresolved: tuple[str, ...] = ()
    departed: tuple[str, ...] = ()
    leaving: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    pending_units: tuple[str, ...] = ()
    data_lost_on: str = ""
    db_voters: tuple[str, ...] = ()
    db_last_index: int = 0
    db_last_term: int = 0
    db_epoch: int = 0
    dqlite_port: int = 17666
    api_port: int = 17070
    network_latency_ms: int = timing.LATENCY_DEFAULT_MS
    lease_seconds: int = LEASE_DEFAULT_SECONDS
    history_hours: int = HISTORY_DEFAULT_HOURS
    tls: Literal["required", "off"] = "required"
    management_space: ManagementSpace | None = None
    application: str = ""
    metrics: MetricsEndpoint | None = None
    provisional_address: str | None = None
    failure_domain: str = ""
    listen: str | None = None
    units: dict[str, str] = {}
    changes: Changes | None = None
    kept: tuple[str, ...] | None = None
    extra: dict[str, Any] = {}

    @property
    def mode(self) -> Mode:
        """How this member is run. `connect` and `serve` of 0.3.0 wrote no `changes`, so their file is IN_PROCESS."""
        if self.application:
            return Mode.CHARM
        return Mode.IN_PROCESS if self.changes is None else Mode.STANDALONE

    @property
    def noun(self) -> str:
        return self.mode.noun

    def has_rule(self, rule: Rule) -> bool:
        """Return whether the rule applies to this member (`dbaccessor.modes`)."""
        if self.changes is not None and rule in modes.RULES_OF_A_PARTIAL_LIST:
            return True
        return self.mode in modes.RULES[rule]

    @property
    def local_address(self) -> str | None:
        return self.db_bind_addresses.get(self.controller_id, self.provisional_address)

    @property
    def listen_address(self) -> str | None:
        local = self.local_address
        return None if local is None else listen_address(local, self.listen, self.dqlite_port)

    @property
    def max_value_mib(self) -> int | None:
        """The value size limit while this controller leads, or None for the default.

        It is stored in `extra` so that the charm preserves it.
        """
        return self.extra.get(MAX_VALUE_KEY)

    @property
    def others(self) -> dict[str, str]:
        return {i: a for i, a in self.db_bind_addresses.items() if i != self.controller_id}

    def covered(self) -> tuple[object, ...]:
        """Return the values that cannot change without a new `generation`. All files of a generation agree on them."""
        return (
            self.cluster_uuid,
            self.bootstrap_controller,
            self.bootstrapped,
            self.db_bind_addresses,
            tuple(sorted(self.db_unresolved)),
            tuple(sorted(self.departed)),
            # Omit an unset management space: older versions lack this key, and must compute the same tuple.
            *(() if self.management_space is None else (msgspec.to_builtins(self.management_space),)),
        )


_KNOWN_KEYS = {f.encode_name for f in msgspec.structs.fields(ControllerConf)} - {"extra"}


def parse(text: str) -> ControllerConf:
    """Return the configuration in `text`. Unknown keys are kept in `extra`.

    Raises BadConf, with one sentence, if the configuration is incomplete or contradicts itself.
    """
    document = _load(text)
    schema = document.get("schema", SCHEMA)
    if isinstance(schema, int) and schema > SCHEMA:
        raise BadConf(
            f"schema {schema} is newer than schema {SCHEMA}, which this version supports: refresh this unit or program"
        )
    fields = {k: v for k, v in document.items() if k in _KNOWN_KEYS}
    extra = {k: v for k, v in document.items() if k not in _KNOWN_KEYS}
    if fields.get("tls") is False:  # YAML reads `off` without quotes as False.
        fields["tls"] = "off"
    try:
        conf = decoding.convert({**fields, "extra": extra}, ControllerConf)
    except msgspec.ValidationError as error:
        raise BadConf(str(error)) from error
    _check(conf)
    return conf


def successor_problem(old: ControllerConf | None, new: ControllerConf) -> str | None:
    """Return why `new` must not replace `old`, or None if it may."""
    if old is None:
        return None
    if new.controller_id != old.controller_id:
        return f"controller-id changed from {old.controller_id} to {new.controller_id} on a running {old.noun}"
    if new.generation < old.generation:
        return f"generation went backwards, from {old.generation} to {new.generation}"
    if new.generation == old.generation and new.covered() != old.covered():
        return f"generation {new.generation} was published twice with different content"
    return None


class ConfReader:
    """Reads one file. `conf` is its last valid configuration, and `problem` describes what is currently wrong with it.

    `floor` is the highest generation that this controller ever accepted. A file with a lower generation is refused.
    """

    def __init__(self, path: Path, *, floor: int = 0) -> None:
        self.path = path
        self.conf: ControllerConf | None = None
        self.problem: str | None = None
        self._floor = floor
        self._text: str | None = None

    def read(self) -> bool:
        """Read the file again. Return whether `conf` or `problem` changed. Never raises."""
        before = (self.conf, self.problem)
        try:
            text = reader.read(self.path)
        except FileNotFoundError:
            self._text = None
            self.problem = (
                None if self.conf is None else f"{self.path} is missing; its last valid contents remain in effect"
            )
        except (OSError, reader.Unreadable) as error:
            self._text = None
            self.problem = f"{self.path} cannot be read: {error}"
        else:
            if text != self._text:
                self._text = text
                self._accept(text)
        return (self.conf, self.problem) != before

    def _accept(self, text: str) -> None:
        try:
            new = parse(text)
        except BadConf as error:
            self.problem = f"{self.path} is not valid ({error}); its last valid contents remain in effect"
            return
        problem = successor_problem(self.conf, new)
        if new.generation < self._floor:
            problem = f"generation {new.generation} is older than {self._floor}, which was already seen"
        if problem is None:
            self.conf = new
            self.problem = None
        else:
            self.problem = f"{self.path} was rejected: {problem}"


def written_conf(state_dir: str | os.PathLike[str]) -> ControllerConf | None:
    """Return the controller.conf in a state directory, None if it is missing, unreadable or not valid."""
    conf_reader = ConfReader(Path(state_dir, FILE_NAME))
    conf_reader.read()
    return conf_reader.conf


def space_problem(name: str) -> str | None:
    """Return why this is not a valid space name, or None if it is valid."""
    if len(name) <= _MAX_SPACE_CHARACTERS and _SPACE.fullmatch(name):
        return None
    form = f"use up to {_MAX_SPACE_CHARACTERS} lowercase letters, digits and single hyphens"
    return f"{name[:80]!r} is not a valid space name: {form}"


def own_space_problem(name: str) -> str | None:
    """Like `space_problem`, but also refuse Juju's default space, to which no subnets can be assigned."""
    if name == DEFAULT_SPACE:
        return (
            f"{name!r} cannot be assigned subnets, because Juju uses it for all unassigned subnets: choose another name"
        )
    return space_problem(name)


def is_loopback(address: str) -> bool:
    """Return whether this is a loopback IP address without a port."""
    return host_port.HostPort(address).is_loopback


def listen_address(local: str, listen: str | None, common_port: int) -> str:
    """Return where the member with the address `local` listens, as HOST:PORT. Raises BadAddress."""
    return host_port.with_port(listen or local, host_port.split(local, common_port)[1])


def _load(text: str) -> Mapping[str, Any]:
    with contextlib.suppress(msgspec.DecodeError, UnicodeEncodeError):
        return decoding.from_json(text, dict[str, Any])  # See `ownconf.render`.
    try:
        document = yaml_text.load(text)
    except yaml_text.NotYaml as error:
        raise BadConf(str(error)) from None
    if not isinstance(document, dict):
        raise BadConf("not a mapping of keys to values")
    for key in document:
        if not isinstance(key, str):
            raise BadConf(f"key {key!r} is not a string")
    return document


def _check(conf: ControllerConf) -> None:
    numbers = (conf.generation, conf.db_last_index, conf.db_last_term, conf.db_epoch)
    if conf.schema < 1 or min(numbers) < 0:
        raise BadConf("schema, generation, db-last-index, db-last-term and db-epoch must not be negative")
    if max(numbers) > _MAX_INTEGER:
        raise BadConf(f"generation, db-last-index, db-last-term and db-epoch must not be larger than {_MAX_INTEGER}")
    if not conf.controller_id:
        raise BadConf("controller-id is empty")
    for key, port in (("dqlite-port", conf.dqlite_port), ("api-port", conf.api_port)):
        if not 1 <= port <= 65535:
            raise BadConf(f"{key} is {port}, which is not a valid port")
    if not 1 <= conf.network_latency_ms <= 10_000:
        raise BadConf(f"network-latency-ms is {conf.network_latency_ms}, but must be between 1 and 10000")
    if not 1 <= conf.lease_seconds <= 3600:
        raise BadConf(f"lease-seconds is {conf.lease_seconds}, but must be between 1 and 3600")
    if not 0 <= conf.history_hours <= MAX_HISTORY_HOURS:
        raise BadConf(f"history-hours is {conf.history_hours}, but must be between 0 and {MAX_HISTORY_HOURS}")
    if conf.max_value_mib is not None and not _is_value_limit(conf.max_value_mib):
        raise BadConf(f"{MAX_VALUE_KEY} must be a whole number between {MIN_VALUE_MIB} and {MAX_VALUE_MIB}")
    _check_addresses(conf)
    for key, ids in (("db-unresolved", conf.db_unresolved), ("departed", conf.departed)):
        overlap = natural_order.sort(set(ids) & set(conf.db_bind_addresses))
        if overlap:
            raise BadConf(f"{conf.noun} {overlap[0]} is listed in both db-bind-addresses and {key}")
    if (space := conf.management_space) is None:
        return
    if problem := own_space_problem(space.name):
        raise BadConf(f"management-space: {problem}")
    for subnet in space.subnets:
        try:
            ipaddress.ip_network(subnet)
        except ValueError as error:
            raise BadConf(f"management-space: {subnet!r} is not a valid subnet: {error}") from error


def _is_value_limit(value: object) -> bool:
    return isinstance(value, int) and MIN_VALUE_MIB <= value <= MAX_VALUE_MIB


def _check_addresses(conf: ControllerConf) -> None:
    owners: dict[tuple[str, int], str] = {}
    local = {} if conf.local_address is None else {conf.controller_id: conf.local_address}
    for controller_id, address in {**conf.db_bind_addresses, **local}.items():
        endpoint = _parse_address(f"db-bind-addresses of {conf.noun} {controller_id}", address)
        if conf.has_rule(Rule.IP_ADDRESSES_ONLY) and (endpoint.is_name or endpoint.port is not None):
            raise BadConf(f"db-bind-addresses: {address!r} of {conf.noun} {controller_id} is not an IP address")
        owner = owners.setdefault((endpoint.host, endpoint.port or conf.dqlite_port), controller_id)
        if owner != controller_id:
            raise BadConf(f"db-bind-addresses: {conf.noun}s {owner} and {controller_id} both have {endpoint}")
        if conf.tls == "off" and endpoint.is_remote:
            raise BadConf(
                f"tls is off, but {address} of {conf.noun} {controller_id} is not a loopback address: remove the tls"
                " setting"
            )
    if conf.listen is not None and _parse_address("listen", conf.listen).is_remote and conf.tls == "off":
        raise BadConf(
            f"tls is off, but listen is {conf.listen}, which is not a loopback address: remove the tls setting"
        )


def _parse_address(key: str, text: str) -> host_port.HostPort:
    try:
        return host_port.parse(text)
    except host_port.BadAddress as error:
        raise BadConf(f"{key}: {error}") from None
