"""The arguments of `dbaccessor.connect` that say where the cluster is, checked."""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TypedDict, Unpack

from dbaccessor import conf, errors, ownconf, timing
from dbaccessor.database.connectors import OutsideConnector
from dbaccessor.embedded.directoryconnector import DirectoryConnector
from dbaccessor.text import pem
from dbaccessor.tls import certfiles
from dbaccessor.tls.handshake import Keyring

Location = str | os.PathLike[str]
# IP addresses, which then also are the members' ids, or an address for each id. Text has commas between the entries.
Members = str | Iterable[str] | Mapping[str, str]

DEFAULT_CLUSTER = "embedded"
_MAKE_SECRET = "make one with `python -m dbaccessor.authority found DIR`, and copy DIR/authority.json to every member"
_MAKE_CLIENT = "make a client's files with `python -m dbaccessor.authority client`"


class Options(TypedDict, total=False):
    """docs/reference/database.md describes them."""

    secret: Location | None
    tls: Location | None
    port: int
    cluster: str
    departed: str | Iterable[str]
    failure_domain: str
    network_latency_ms: int


@dataclass(frozen=True)
class Settings:
    """`address` is None for a client. A client on a member's machine has only `directory`."""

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

    @property
    def own_id(self) -> str:
        return next(member for member, address in self.members if address == self.address)

    @property
    def keyring(self) -> Keyring | None:
        folder = self.directory / certfiles.DIRECTORY if self.directory and self.secret else self.tls
        return None if folder is None else Keyring(folder)

    def connector(self) -> OutsideConnector:
        """Return a new connector to the cluster. Raises Refused."""
        if self.directory is None:
            return OutsideConnector(lambda: dict(self.members), self.port, self.cluster, self.keyring)
        if self.members:
            return DirectoryConnector(self.directory, lambda: dict(self.members), self.port, self.cluster, self.keyring)
        reader = conf.ConfReader(self.directory / conf.FILE_NAME)
        reader.read()
        if (first := reader.conf) is None:
            raise errors.Refused(reader.problem or f"no member has run in {self.directory}: give address and members")

        def addresses() -> Mapping[str, str]:
            reader.read()
            return (reader.conf or first).db_bind_addresses

        keyring = None if first.tls == "off" else Keyring(self.directory / certfiles.DIRECTORY)
        if first.application and first.cluster_uuid:  # The charm's name for a cluster is random.
            return OutsideConnector(addresses, first.dqlite_port, first.cluster_uuid, keyring)
        return DirectoryConnector(self.directory, addresses, first.dqlite_port, first.cluster_uuid or None, keyring)

    def write_conf(self, state_dir: Path, *, found: bool) -> None:
        ownconf.write(
            state_dir,
            self.own_id,
            dict(self.members),
            cluster=self.cluster or DEFAULT_CLUSTER,
            found=found,
            departed=self.departed,
            tls="off" if self.secret is None else "required",
            dqlite_port=self.port,
            network_latency_ms=self.network_latency_ms,
            failure_domain=self.failure_domain,
            changes=conf.Changes(),
        )


def parse(directory: Location | None, address: str | None, members: Members, **options: Unpack[Options]) -> Settings:
    """Raises Refused with the remedy, and TypeError for an unknown option."""
    if unknown := options.keys() - Options.__optional_keys__:
        raise TypeError(f"unknown option {min(unknown)!r}")
    own = None if address is None else _ip(address)
    addresses = _addresses(members) or ({own: own} if own else {})
    settings = Settings(
        _path(directory),
        own,
        tuple(sorted(addresses.items())),
        secret=_private_path("secret", options.get("secret"), _MAKE_SECRET),
        tls=_private_path("tls", options.get("tls"), _MAKE_CLIENT, must_exist=False),
        port=options.get("port", Settings.port),
        cluster=options.get("cluster", DEFAULT_CLUSTER if own else None),
        departed=tuple(_entries(options.get("departed", ()))),
        failure_domain=options.get("failure_domain", ""),
        network_latency_ms=options.get("network_latency_ms", Settings.network_latency_ms),
    )
    if problem := _problem(settings):
        raise errors.Refused(problem)
    return settings


def _problem(settings: Settings) -> str | None:
    addresses = [address for _, address in settings.members]
    remote = next((address for address in addresses if not conf.is_loopback(address)), None)
    if not 1 <= settings.port <= 65535:
        return f"{settings.port} is not a port"
    if settings.address is None:
        if (settings.directory is None) == (not addresses):
            return "give directory, address and members for a member; for a client, only directory or only members"
        if settings.secret is not None:
            return f"only a member takes the secret: {_MAKE_CLIENT}"
        return (
            f"{remote} is on another machine, so give tls, the folder of a client"
            if remote and not settings.tls
            else None
        )
    if settings.directory is None:
        return "a member needs a directory for its data"
    if settings.address not in addresses:
        return f"this member's address {settings.address} is not among the members ({', '.join(addresses)})"
    if settings.tls is not None:
        return "a member takes secret, not tls: it makes its own certificate"
    if remote and settings.secret is None:
        return f"{remote} is not a loopback address, so the members need TLS and a secret: {_MAKE_SECRET}"
    return None


def _addresses(members: Members) -> dict[str, str]:
    if isinstance(members, Mapping):
        return {str(member): _ip(address) for member, address in members.items()}
    pairs = (entry.rpartition("=") for entry in _entries(members))
    return {member.strip() or _ip(address): _ip(address) for member, _, address in pairs}


def _entries(given: str | Iterable[str]) -> list[str]:
    return [entry.strip() for entry in (given.split(",") if isinstance(given, str) else given) if entry.strip()]


def _ip(text: str) -> str:
    try:
        ip = ipaddress.ip_address(text.strip())
    except ValueError:
        raise errors.Refused(f"{text[:60]!r} is not an IP address: give no host name, and the port in `port`") from None
    if ip.is_unspecified:
        raise errors.Refused(f"{ip} names no machine: give the address at which the other members reach this one")
    return str(ip)


def _private_path(argument: str, given: Location | None, remedy: str, *, must_exist: bool = True) -> Path | None:
    """Like `_path`, but an error never quotes the value: it may be the key itself, in any encoding."""
    if given is None:
        return None
    try:
        path = _path(given)
        if path is not None and (path.exists() or not (must_exist or pem.may_be_key(str(given)))):
            return path
    except PermissionError:
        raise errors.Refused(f"this user may not read the path in `{argument}`") from None
    except (OSError, ValueError, TypeError, RuntimeError):
        pass
    raise errors.Refused(f"`{argument}` takes a path, not a file's content, and this path does not exist: {remedy}")


def _path(given: Location | None) -> Path | None:
    return None if given is None else Path(given).expanduser().resolve()
