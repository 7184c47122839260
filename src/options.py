"""Parses and validates the charm's options. Pure.

An invalid value is ignored, and the previous value stays in use. The exception is `pause-after-unit-refresh`: an
invalid value counts as `all`, the safest choice. The unit status lists all invalid values together.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from addresses import management_space
from dbaccessor import conf
from dbaccessor.network.tls import grants

LATENCY = "network-latency-ms"
LATENCY_RANGE = range(5, 1001)
LATENCY_DEFAULT = 60
SPACE = management_space.OPTION
LEASE = "lease-seconds"
LEASE_RANGE = range(5, 301)
LEASE_DEFAULT = conf.LEASE_DEFAULT_SECONDS
HISTORY = "history-hours"
HISTORY_RANGE = range(conf.MAX_HISTORY_HOURS + 1)
LOG_LEVEL = "log-level"
LOG_LEVELS = ("debug", "info", "warning", "error")
LOG_LEVEL_DEFAULT = "info"
PAUSE = "pause-after-unit-refresh"
PAUSES = ("none", "first", "all")
DQLITE_PORT = "dqlite-port"
API_PORT = "api-port"
METRICS_PORT = "metrics-port"
METRICS_PORT_DEFAULT = 17667
METRICS_PORT_RANGE = range(65536)
SCHEDULE = "backup-schedule"
KEEP = "backup-keep"
KEEP_RANGE = range(1, 1001)
PORT_RANGE = range(1, 65536)
APPLICATION_MIB = "application-database-mib"
APPLICATION_MIB_RANGE = range(1, grants.MAX_MIB + 1)
APPLICATION_MIB_DEFAULT = 1024
HOSTNAMES = "api-hostnames"
ROOT_CA = "api-root-ca"
_TIME_OF_DAY = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])(?::00)?(?: ?utc)?")
_HOSTNAME = re.compile(r"(?=.{1,253}$)[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)*")


class Ports(msgspec.Struct, frozen=True):
    """The ports that every controller uses. All controllers must agree, so the ports are fixed at bootstrap."""

    dqlite: int = 17666
    api: int = 17070


@dataclass(frozen=True)
class Backups:
    """The backup schedule as a systemd OnCalendar value ("" for never), and the number of backups to keep."""

    calendar: str = ""
    keep: int = 7


@dataclass(frozen=True)
class Options:
    """The validated options. None means that an option is invalid and its previous value stays in use.

    controllerd reads `latency_ms`, `lease_seconds` and `log_level` only at startup, so changing them requires a
    restart.
    """

    latency_ms: int = LATENCY_DEFAULT
    log_level: str = LOG_LEVEL_DEFAULT
    space: str | None = ""
    ports: Ports | None = field(default_factory=Ports)
    problems: tuple[str, ...] = ()
    backups: Backups | None = Backups()
    metrics_port: int | None = METRICS_PORT_DEFAULT  # 0: serve no metrics.
    lease_seconds: int = LEASE_DEFAULT
    pause: str = PAUSES[0]  # A refresh pauses after no unit, the first or all. An invalid value counts as `all`.
    hostnames: tuple[str, ...] | None = ()
    application_mib: int | None = APPLICATION_MIB_DEFAULT
    history_hours: int | None = conf.HISTORY_DEFAULT_HOURS

    @property
    def restart_key(self) -> str:
        """A string that changes whenever an option that requires a restart changes."""
        return f"{self.latency_ms} {self.log_level} {self.lease_seconds}"

    def find_problems(self, used: Ports) -> tuple[str, ...]:
        """Return all problems, including any port that differs from `used`, the ports chosen at bootstrap."""
        if self.ports is None:
            return self.problems
        pairs = ((DQLITE_PORT, self.ports.dqlite, used.dqlite), (API_PORT, self.ports.api, used.api))
        port_problems = (
            f"option {name} is {configured}, but the cluster was bootstrapped with {port}: change it back"
            for name, configured, port in pairs
            if configured != port
        )
        return (*self.problems, *port_problems)


def read(given: Mapping[str, object], *, latency_ms: int, lease_seconds: int, log_level: str) -> Options:
    """Validate the raw options. The keyword arguments are the values now in use, which replace invalid ones."""
    problems: list[str] = []

    def read_number(name: str, default: int, allowed: range, fallback: int) -> int:
        value = given.get(name, default)
        if isinstance(value, int) and value in allowed:
            return value
        problems.append(f"option {name} is {value}: set it to a value from {allowed[0]} to {allowed[-1]}")
        return fallback

    def read_string(name: str, default: str = "") -> str:
        return str(given.get(name, default)).strip().lower()

    latency_ms = read_number(LATENCY, LATENCY_DEFAULT, LATENCY_RANGE, latency_ms)
    lease_seconds = read_number(LEASE, LEASE_DEFAULT, LEASE_RANGE, lease_seconds)
    level = read_string(LOG_LEVEL, LOG_LEVEL_DEFAULT)
    if level not in LOG_LEVELS:
        problems.append(f"option {LOG_LEVEL} is {level}: set it to {', '.join(LOG_LEVELS[:-1])} or {LOG_LEVELS[-1]}")
        level = log_level
    space: str | None = str(given.get(SPACE, "")).strip()
    if space and (problem := conf.own_space_problem(space)):
        problems.append(f"option {SPACE}: {problem}")
        space = None
    dqlite = read_number(DQLITE_PORT, Ports().dqlite, PORT_RANGE, -1)
    api = read_number(API_PORT, Ports().api, PORT_RANGE, -1)
    if dqlite == api != -1:
        problems.append(f"options {DQLITE_PORT} and {API_PORT} are both {api}: choose different ports")
    ports = None if dqlite == api or -1 in (dqlite, api) else Ports(dqlite, api)
    metrics_port: int | None = read_number(METRICS_PORT, METRICS_PORT_DEFAULT, METRICS_PORT_RANGE, -1)
    if metrics_port != -1 and metrics_port in (dqlite, api):
        problems.append(
            f"option {METRICS_PORT} is {metrics_port}, which another port option already uses: choose a different port"
        )
    if metrics_port in (-1, dqlite, api):
        metrics_port = None
    keep = read_number(KEEP, Backups().keep, KEEP_RANGE, 0)
    schedule = read_string(SCHEDULE)
    calendar = f"*-*-* {match[1]:0>2}:{match[2]}:00 UTC" if (match := _TIME_OF_DAY.fullmatch(schedule)) else schedule
    if is_bad_schedule := calendar == schedule and schedule not in ("", "hourly"):
        problems.append(f"option {SCHEDULE} is {schedule}: set it to hourly or to a UTC time such as 03:30")
    backups = None if is_bad_schedule or not keep else Backups(calendar, keep)
    pause = read_string(PAUSE, PAUSES[0])
    if pause not in PAUSES:
        problems.append(f"option {PAUSE} is {pause}: set it to {', '.join(PAUSES[:-1])} or {PAUSES[-1]}")
        pause = PAUSES[-1]
    names = tuple(name.removesuffix(".") for name in read_string(HOSTNAMES).replace(",", " ").split())
    if bad_names := [name for name in names if not _HOSTNAME.fullmatch(name)]:
        problems.append(
            f"option {HOSTNAMES} contains the invalid name {bad_names[0] or '.'}: use hostnames such as api.example.com"
        )
    hosts = None if bad_names else names
    application_mib = read_number(APPLICATION_MIB, APPLICATION_MIB_DEFAULT, APPLICATION_MIB_RANGE, 0) or None
    history_hours = read_number(HISTORY, conf.HISTORY_DEFAULT_HOURS, HISTORY_RANGE, -1)
    return Options(
        latency_ms,
        level,
        space,
        ports,
        tuple(problems),
        backups,
        metrics_port,
        lease_seconds,
        pause,
        hosts,
        application_mib,
        None if history_hours == -1 else history_hours,
    )
