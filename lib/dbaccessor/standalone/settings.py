"""Parses and validates the `dbaccessor.connect` arguments that specify where the cluster is."""

from __future__ import annotations

import contextlib
import functools
import json
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypedDict, Unpack

import msgspec

from dbaccessor import conf, errors, timing
from dbaccessor.client.connectors import OutsideConnector
from dbaccessor.client.directory_connector import DirectoryConnector
from dbaccessor.client.following_connector import FollowingConnector
from dbaccessor.modes import Rule
from dbaccessor.network import lookup
from dbaccessor.network.tls import cert_files
from dbaccessor.network.tls.tls_contexts import Keyring
from dbaccessor.standalone import argument_values, member_client, member_names, paths
from dbaccessor.state import member_list
from dbaccessor.state.reading import NewerFile, StateReader
from dbaccessor.support import decoding
from dbaccessor.support.text import host_port, spelling
from dbaccessor.support.text import reader as text_reader

Location = str | os.PathLike[str]
# A list of addresses, or a mapping of ids to addresses. A string is comma-separated, and each entry may be ID=ADDRESS.
Members = str | Iterable[str] | Mapping[str, str] | None

DEFAULT_CLUSTER = "embedded"
# A client without `members` reads this file from its `tls` directory, each time it searches for the leader.
MEMBERS_FILE = "members"
_SECRET_REMEDY = (
    "create one with `python -m dbaccessor.authority found DIR` and copy DIR/authority.json to every member"
)
_CLIENT_REMEDY = "create a client's files with `python -m dbaccessor.authority client`"


class Options(TypedDict, total=False):
    """The keyword options of `dbaccessor.connect`. See docs/reference/database.md."""

    secret: Location | None
    tls: Location | None
    listen: str | None
    port: int | str | None
    cluster: str | None
    departed: str | Iterable[str] | None
    failure_domain: str | None
    network_latency_ms: int | str | None
    local_reads: bool | str | None
    max_value_mib: int | str | None
    history_hours: int | str | None


@dataclass(frozen=True)
class Settings:
    """Validated connection settings.

    `address` is None for a client. A client on a member's machine has only `directory`.

    `members` contains (id, address) pairs. If the caller gave no id, the address is used as the id. `cluster` is
    exactly what the caller passed, because an existing cluster may have that literal name.
    """

    directory: Path | None
    address: str | None
    members: tuple[tuple[str, str], ...]
    secret: Path | None = None
    tls: Path | None = None
    port: int = 17666
    cluster: str | None = None
    departed: tuple[str, ...] = ()
    failure_domain: str = ""
    network_latency_ms: int = timing.LATENCY_DEFAULT_MS
    listen: str | None = None
    local_reads: bool = True
    max_value_mib: int | None = None
    history_hours: int = conf.HISTORY_DEFAULT_HOURS

    @property
    def listed_id(self) -> str:
        return next(member for member, address in self.members if address == self.address)

    @property
    def local_id(self) -> str:
        """Return this member's id: the one that the caller gave, or else the stored one, or else the address."""
        assert self.directory is not None
        if self.listed_id != self.address:
            return self.listed_id
        current_conf = conf.written_conf(self.directory)
        identity = StateReader(self.directory).identity()
        return member_list.stored_id(self.listed_id, dict(self.members), current_conf, identity)

    @property
    def listen_address(self) -> str:
        assert self.address is not None
        return conf.listen_address(self.address, self.listen, self.port)

    @property
    def keyring(self) -> Keyring | None:
        folder = self.directory / cert_files.DIRECTORY if self.directory and self.secret else self.tls
        return None if folder is None else Keyring(folder)

    @property
    def cluster_name(self) -> str:
        """The name to give a new cluster."""
        return spelling.clean(self.cluster or "") or DEFAULT_CLUSTER

    def means_cluster(self, name: str) -> bool:
        """Return whether `cluster` matches this name, in which versions up to 0.4.0 may have left quotes or spaces."""
        return bool(name) and (spelling.clean(name) or DEFAULT_CLUSTER) == self.cluster_name

    def count_members(self) -> int:
        """Return how many of `members` have not been removed by a command."""
        if self.directory is None or (current_conf := conf.written_conf(self.directory)) is None:
            return len(self.members)
        # `departed` has the real id of a member that `members` lists by a later address.
        return min(len(dict(self.members).keys() - set(current_conf.departed)), len(current_conf.db_bind_addresses))

    def connector(self) -> OutsideConnector:
        """Return a new connector to the cluster. Raises Refused, or NotReady if the member is not in a cluster yet."""
        if self.directory is None:
            return self._connector_of_remote_client()
        lookup.add_fallback(self.directory, functools.partial(member_client.known_ips, self.directory))
        if self.members:
            return self._connector_of_member(self.directory)
        return _connector_of_local_client(self.directory)

    @property
    def _expected_cluster(self) -> str | None:
        """The name of the cluster to accept. None accepts any."""
        return spelling.clean(self.cluster or "") or None

    def _connector_of_remote_client(self) -> FollowingConnector:
        if self.tls is not None and not self.members:
            addresses = _follow_file(self.tls / MEMBERS_FILE, self.port)
            return FollowingConnector(addresses, self.port, self._expected_cluster, self.keyring)
        return FollowingConnector(lambda: dict(self.members), self.port, self._expected_cluster, self.keyring)

    def _connector_of_member(self, directory: Path) -> DirectoryConnector:
        cluster = self._expected_cluster
        if cluster and (current_conf := conf.written_conf(directory)) and not spelling.clean(current_conf.cluster_uuid):
            cluster = None  # Versions up to 0.4.0 took an empty variable's quotes or line ending as the name.
        addresses = dict(self.members)
        if self.listen:
            addresses[self.listed_id] = from_here(self.listen_address)
        return DirectoryConnector(directory, lambda: addresses, self.port, cluster, self.keyring)

    def with_local_id(self, local_id: str) -> Settings | None:
        """Return a copy with an id for this member, or None if `members` already gives it one or contains that id."""
        if self.listed_id != self.address or local_id in dict(self.members):
            return None
        return replace(self, members=tuple(sorted((local_id if a == self.address else i, a) for i, a in self.members)))


def parse(directory: Location | None, address: str | None, members: Members, **options: Unpack[Options]) -> Settings:
    """Validate the arguments and return them as Settings. An option that is None takes its default.

    Raises Refused with the remedy, and TypeError for an unknown option.
    """
    if unknown := options.keys() - Options.__optional_keys__:
        raise TypeError(f"unknown option {min(unknown)!r}")
    if isinstance(members, Iterator):
        members = list(members)  # It is read twice.
    port = argument_values.number("port", options.get("port"), default=Settings.port, highest=65535)
    state_dir = argument_values.directory(directory)
    own, addresses = _own_and_all_addresses(address, members, port, state_dir)
    cluster = argument_values.text_of("cluster", options.get("cluster"))
    listen = spelling.clean(argument_values.text_of("listen", options.get("listen")))
    value_mib = argument_values.number(
        "max_value_mib", options.get("max_value_mib"), default=0, lowest=conf.MIN_VALUE_MIB, highest=conf.MAX_VALUE_MIB
    )
    secret_remedy = f"correct the path or, for a new cluster only, {_SECRET_REMEDY}"
    settings = Settings(
        directory=state_dir,
        address=own,
        members=tuple(sorted(addresses.items())),
        secret=argument_values.private_path("secret", options.get("secret"), secret_remedy),
        tls=argument_values.private_path("tls", options.get("tls"), _CLIENT_REMEDY, must_exist=False),
        port=port,
        cluster=cluster or (DEFAULT_CLUSTER if own else None),
        departed=_departed(options.get("departed"), state_dir),
        failure_domain=_failure_domain(options.get("failure_domain"), state_dir),
        network_latency_ms=argument_values.number(
            "network_latency_ms", options.get("network_latency_ms"), default=Settings.network_latency_ms, highest=10_000
        ),
        listen=str(member_names.host_and_port("listen", listen)) if listen else None,
        local_reads=argument_values.switch("local_reads", options.get("local_reads"), default=Settings.local_reads),
        max_value_mib=value_mib or None,
        history_hours=argument_values.number(
            "history_hours",
            options.get("history_hours"),
            default=Settings.history_hours,
            lowest=0,
            highest=conf.MAX_HISTORY_HOURS,
        ),
    )
    if problem := _problem(settings):
        raise errors.Refused(problem)
    if settings.secret is not None:
        check_complete(settings, members)
    return settings


def check_complete(settings: Settings, members: Members) -> None:
    """Raise Refused if a new member would bootstrap alone because `members` is missing or appears to be truncated."""
    if len(settings.members) > 1 or not _is_new(settings.directory):
        return
    if settings.secret is not None and not members and not isinstance(members, str):
        raise errors.Refused(
            f"{settings.directory} has no data and `members` is not set, so this member would start its own cluster:"
            " list all members in `members` (--members, DBACCESSOR_MEMBERS); for a new single-member cluster, list"
            f" only {settings.address}"
        )
    if isinstance(members, str) or (isinstance(members, list | tuple) and members):
        text = spelling.trim(argument_values.joined("members", members))
        if not text and settings.secret is None:
            return  # This is the usual way to run alone during development.
        if not spelling.words(text) or text != text.strip(",;") or spelling.has_comment(text):
            raise errors.Refused(
                f"`members` is {text[:80]!r}, which is empty or truncated, so this member would start its own cluster:"
                " list all members, separated by commas and without spaces; to run alone, list only"
                f" {settings.address}"
            )


def pack(settings: Settings) -> dict[str, Any]:
    return dict(json.loads(json.dumps(msgspec.to_builtins(settings, enc_hook=str))))


def unpack(packed: dict[str, Any]) -> Settings:
    return decoding.convert(packed, Settings, dec_hook=lambda _, text: Path(text))


def check_database(given: object) -> None:
    """Raise Refused unless the `database` argument is a string. In sqlite3, that argument is a path."""
    if not isinstance(given, str):
        raise errors.Refused(
            f'`database` must be a name such as "main", not {type(given).__name__}: the data\'s path goes in'
            " `directory`"
        )


def _connector_of_local_client(directory: Path) -> OutsideConnector:
    """Return a connector that reads the addresses and certificates from a member's directory."""
    reader = conf.ConfReader(directory / conf.FILE_NAME)
    reader.read()
    if (initial := reader.conf) is None:
        if not reader.problem and (state := member_client.ask(directory)) is not None:
            raise errors.NotReady(f"the member in {directory} is not in a cluster yet: {state.waits_for}")
        raise errors.Refused(reader.problem or _no_member(directory))

    store = StateReader(directory)

    def addresses() -> Mapping[str, str]:
        reader.read()
        current = reader.conf or initial
        with contextlib.suppress(OSError, NewerFile):
            current = member_list.corrected(current, store.recorded_members())
        if current.listen and current.listen_address:
            return {**current.db_bind_addresses, current.controller_id: from_here(current.listen_address)}
        return current.db_bind_addresses

    keyring = None if initial.tls == "off" else Keyring(directory / cert_files.DIRECTORY)
    if initial.has_rule(Rule.NAME_IDENTIFIES_CLUSTER) and initial.cluster_uuid:
        return OutsideConnector(addresses, initial.dqlite_port, initial.cluster_uuid, keyring)
    return DirectoryConnector(directory, addresses, initial.dqlite_port, initial.cluster_uuid or None, keyring)


def _follow_file(path: Path, port: int) -> Callable[[], Mapping[str, str]]:
    """Return a function that returns the file's last valid member list. Raises Refused if it is invalid now."""

    def read() -> dict[str, str]:
        try:
            if parsed := _addresses(text_reader.read(path), port, None):
                return parsed
            problem = "it is empty"
        except PermissionError:
            remedy = "run as the owner of the `tls` directory; a charm sets the owner with write(folder, user=...)"
            raise errors.Refused(f"this user cannot read {path}: {remedy}") from None
        except (OSError, text_reader.Unreadable, errors.Refused) as error:
            problem = str(error)
        raise errors.Refused(f"pass `members`, or write a comma-separated list of their addresses to {path}: {problem}")

    last_valid = read()

    def addresses() -> Mapping[str, str]:
        nonlocal last_valid
        with contextlib.suppress(errors.Refused):
            last_valid = read()
        return last_valid

    return addresses


def _no_member(directory: Path) -> str:
    call = f"dbaccessor.connect({str(directory)!r}, address='127.0.0.1')"
    return (
        f"no member has run in {directory}: check the path, or start that member first. For a new single-member"
        f" cluster, call {call}; for several members, add `members`"
    )


def from_here(listen_address: str) -> str:
    """Return the address at which a local program can reach the member. Behind NAT, its public one may not work."""
    endpoint = host_port.parse(listen_address)
    return str(endpoint._replace(host="127.0.0.1")) if endpoint.is_wildcard else listen_address


def _problem(settings: Settings) -> str | None:
    """Return why the arguments are inconsistent, or None."""
    if settings.directory is not None and os.path.isfile(settings.directory):  # noqa: PTH113  # It never raises.
        return (
            f"`directory` must be a directory, but {settings.directory} is a file: use `dbaccessor import` to load a"
            " SQLite file"
        )
    return _client_problem(settings) if settings.address is None else _member_problem(settings)


def _client_problem(settings: Settings) -> str | None:
    has_directory = settings.directory is not None
    has_members = bool(settings.members) or (not has_directory and settings.tls is not None)  # `tls` may list them.
    if has_directory == has_members:
        return "for a member, pass directory, address and members; for a client, pass either directory or members"
    if settings.listen is not None:
        return "only a member can listen: also pass directory and address, or omit `listen`"
    if settings.secret is not None:
        return f"only a member takes the secret: {_CLIENT_REMEDY}"
    if (remote := _remote_address(settings)) and not settings.tls:
        return f"{remote} is on another machine, so pass tls, the directory with the client's certificate"
    return None


def _member_problem(settings: Settings) -> str | None:
    addresses = [address for _, address in settings.members]
    if settings.directory is None:
        return "a member needs a directory for its data"
    if settings.address not in addresses:
        return f"this member's address {settings.address} is not among the members ({', '.join(addresses)})"
    if settings.tls is not None:
        return "a member takes secret, not tls: it creates its own certificate"
    if (remote := _remote_address(settings)) and settings.secret is None:
        return f"{remote} is not a loopback address, so the members need TLS and a secret: {_SECRET_REMEDY}"
    return None


def _remote_address(settings: Settings) -> str | None:
    """Return the first address in `members` or `listen` that is not on loopback, or None."""
    addresses = [address for _, address in settings.members]
    if settings.listen:
        addresses.append(settings.listen)
    return next((address for address in addresses if host_port.parse(address).is_remote), None)


def _own_and_all_addresses(
    address: str | None, members: Members, port: int, directory: Path | None
) -> tuple[str | None, dict[str, str]]:
    """Return this member's address as spelled in `members` (None for a client), and all addresses by member id."""
    if address is None:
        return None, _addresses(members, port, directory)
    own = member_names.address("address", argument_values.text_of("address", address))
    addresses = _addresses(members, port, directory) or {own: own}
    if own not in addresses.values():
        own = member_names.find(own, {listed: listed for listed in addresses.values()}, port) or own
    return own, addresses


def _addresses(members: Members, port: int, directory: Path | None) -> dict[str, str]:
    if isinstance(members, Mapping):
        return member_names.by_id(
            ((str(i), argument_values.text_of("members", address)) for i, address in members.items()), port
        )
    text = argument_values.joined("members", members)
    # Versions up to 0.4.0 split only at commas, and accepted any string as an id. Their clusters keep those ids.
    entries = (entry.rpartition("=") for entry in text.split(",") if entry.strip())
    literal = [(member.strip(), address) for member, _, address in entries]
    odd_ids = {member for member, _ in literal if "#" in member or not member_names.is_plain_id(member)}
    if odd_ids and odd_ids & _stored_ids(directory):
        return member_names.by_id(literal, port)
    try:
        return member_names.parse(text, port)
    except errors.Refused:
        if directory is None and odd_ids:  # A client learns the true ids from the members.
            return member_names.by_id(literal, port)
        raise


def _departed(value: object, directory: Path | None) -> tuple[str, ...]:
    text = argument_values.joined("departed", value)
    literal = [entry.strip() for entry in text.split(",") if entry.strip()]
    cleaned = spelling.words(text) if literal else []
    odd_ids = set(literal) - set(cleaned)
    if odd_ids and odd_ids & _stored_ids(directory):  # As in `_addresses`, a 0.4.0 cluster keeps its ids.
        return tuple(literal)
    return tuple(cleaned)


def _stored_ids(directory: Path | None) -> set[str]:
    if directory is None:
        return set()
    if (current_conf := conf.written_conf(directory)) is not None:
        return {*current_conf.db_bind_addresses, *current_conf.departed}
    with contextlib.suppress(OSError, NewerFile):
        if (identity := StateReader(directory).identity()) is not None:
            return {identity.controller_id}
    return set()


def _is_new(directory: Path | None) -> bool:
    return directory is not None and not paths.has_member(directory)


def _failure_domain(value: object, directory: Path | None) -> str:
    text = spelling.clean(argument_values.text_of("failure_domain", value))
    if (variable := spelling.unexpanded(text)) and _is_new(directory):
        raise errors.Refused(f"`failure_domain` contains the unexpanded variable {variable}: use its value instead")
    return text
