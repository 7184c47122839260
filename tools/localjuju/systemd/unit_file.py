"""Parses systemd unit files, supporting the settings that a charm's services use. Only the assertions do I/O."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

_SPAN = re.compile(r"(\d+(?:\.\d+)?)\s*([a-z]*)\s*")
_UNITS = {
    **dict.fromkeys(("us", "usec"), 1e-6),
    **dict.fromkeys(("ms", "msec"), 1e-3),
    **dict.fromkeys(("", "s", "sec", "second", "seconds"), 1.0),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60.0),
    **dict.fromkeys(("h", "hr", "hour", "hours"), 3600.0),
}


class BadUnitFile(Exception):
    """The unit file is invalid or unsupported. The message explains why."""


@dataclass(frozen=True)
class Command:
    argv: tuple[str, ...]
    may_fail: bool


@dataclass(frozen=True)
class Socket:
    """A Unix socket that starts an instance of its service for each connection."""

    path: str
    mode: int
    folder_mode: int


@dataclass(frozen=True)
class Service:
    name: str
    description: str
    kind: str = "simple"  # simple, exec, notify, oneshot
    start: tuple[Command, ...] = ()
    start_pre: tuple[Command, ...] = ()
    start_post: tuple[Command, ...] = ()
    stop: tuple[Command, ...] = ()
    stop_post: tuple[Command, ...] = ()
    reload: tuple[Command, ...] = ()
    restart: str = "no"
    restart_seconds: float = 0.1
    stop_seconds: float = 90.0
    start_seconds: float = 90.0
    kill_signal: str = "SIGTERM"
    kill_mode: str = "control-group"
    remain: bool = False
    folder: str = "/"
    environment: Mapping[str, str] = field(default_factory=dict)
    environment_files: tuple[tuple[str, bool], ...] = ()  # (path, may be missing)
    limits: Mapping[str, int] = field(default_factory=dict)
    umask: int = 0o022
    nice: int | None = None
    user: str = ""
    state_folders: tuple[str, ...] = ()
    run_folders: tuple[str, ...] = ()
    limit_interval: float = 10.0
    limit_burst: int = 5
    exit_ok: frozenset[int] = frozenset()
    wanted_by: tuple[str, ...] = ()
    assert_paths: tuple[str, ...] = ()  # Paths that must exist; "!" before a path: it must not.
    wants: tuple[str, ...] = ()
    part_of: tuple[str, ...] = ()
    socket: Socket | None = None  # Only in a socket's unit.
    has_dynamic_user: bool = False
    input_socket: str = ""  # The path in StandardInput=file:, which must be a Unix socket here.
    keeps_run_folders: bool = False
    may_notify: bool = False
    identifier: str = ""  # For `journalctl -t`.

    def unmet_assertion(self) -> str:
        """Return the first AssertPathExists= setting that currently fails, or "" if all of them hold."""
        for text in self.assert_paths:
            if Path(text.lstrip("!")).exists() == text.startswith("!"):
                return f"AssertPathExists={text}"
        return ""

    def restarts_after(self, *, clean: bool, by_signal: bool, timed_out: bool) -> bool:
        """Return whether systemd would restart the service after its main process has ended in this way."""
        match self.restart:
            case "always":
                return True
            case "on-success":
                return clean
            case "on-failure":
                return not clean
            case "on-abnormal":
                return (by_signal and not clean) or timed_out
            case "on-abort":
                return by_signal and not clean
            case _:
                return False


def parse(name: str, text: str) -> Service:
    """Parse a service file. Raises BadUnitFile if systemd would refuse it, or if a setting is not supported here."""
    entries = _entries(text)
    if name.endswith(".timer"):  # Timers never fire here. Start the service manually.
        return Service(
            name, f"{name}, which localjuju never fires", "oneshot", (Command(("/bin/true",), False),), remain=True
        )

    def last(section: str, key: str, default: str = "") -> str:
        return next((v for s, k, v in reversed(entries) if (s, k) == (section, key)), default)

    def all_values(key: str, section: str = "Service") -> list[str]:
        values: list[str] = []
        for s, k, v in entries:
            if (s, k) == (section, key):
                values = [*values, v] if v else []  # An empty assignment clears the list, as in systemd.
        return values

    def commands(key: str) -> tuple[Command, ...]:
        return tuple(_command(v) for v in all_values(key))

    part_of = tuple(w for v in all_values("PartOf", "Unit") for w in v.split())
    if name.endswith(".socket"):
        path = last("Socket", "ListenStream")
        if not path.startswith("/") or not _parse_bool(last("Socket", "Accept")):
            raise BadUnitFile(f"{name}: localjuju supports only a path in ListenStream=, with Accept=yes")
        modes = int(last("Socket", "SocketMode", "0666"), 8), int(last("Socket", "DirectoryMode", "0755"), 8)
        return Service(name, last("Unit", "Description", name), socket=Socket(path, *modes), part_of=part_of)
    kind = last("Service", "Type", "simple")
    if kind not in ("simple", "exec", "notify", "oneshot"):
        raise BadUnitFile(f"{name}: Type={kind} is not supported by localjuju")
    start = commands("ExecStart")
    if not start:
        raise BadUnitFile(f"{name}: Service has no ExecStart= setting. Refusing.")
    environment: dict[str, str] = {}
    for line in all_values("Environment"):
        environment.update(w.partition("=")[::2] for w in shlex.split(line))
    stop_timeout = last("Service", "TimeoutStopSec") or last("Service", "TimeoutSec", "90")
    start_timeout = last("Service", "TimeoutStartSec") or last("Service", "TimeoutSec", "90")
    return Service(
        name=name,
        description=last("Unit", "Description", name),
        kind=kind,
        start=start,
        start_pre=commands("ExecStartPre"),
        start_post=commands("ExecStartPost"),
        stop=commands("ExecStop"),
        stop_post=commands("ExecStopPost"),
        reload=commands("ExecReload"),
        restart=last("Service", "Restart", "no"),
        restart_seconds=seconds(last("Service", "RestartSec", "100ms")),
        stop_seconds=seconds(stop_timeout),
        start_seconds=seconds(start_timeout),
        kill_signal=last("Service", "KillSignal", "SIGTERM"),
        kill_mode=last("Service", "KillMode", "control-group"),
        remain=_parse_bool(last("Service", "RemainAfterExit", "no")),
        folder=last("Service", "WorkingDirectory", "/"),
        environment=environment,
        environment_files=tuple((v.lstrip("-"), v.startswith("-")) for v in all_values("EnvironmentFile")),
        limits=_limits(entries),
        umask=int(last("Service", "UMask", "0022"), 8),
        nice=_nice(last("Service", "Nice")),
        user=last("Service", "User"),
        state_folders=tuple(w for v in all_values("StateDirectory") for w in v.split()),
        run_folders=tuple(w for v in all_values("RuntimeDirectory") for w in v.split()),
        limit_interval=seconds(last("Unit", "StartLimitIntervalSec", "10s")),
        limit_burst=int(last("Unit", "StartLimitBurst", "5")),
        exit_ok=frozenset(int(w) for v in all_values("SuccessExitStatus") for w in v.split() if w.isdigit()),
        wanted_by=tuple(w for v in all_values("WantedBy", "Install") for w in v.split()),
        assert_paths=tuple(all_values("AssertPathExists", "Unit")),
        wants=tuple(w for v in all_values("Wants", "Unit") for w in v.split()),
        part_of=part_of,
        has_dynamic_user=_parse_bool(last("Service", "DynamicUser")),
        input_socket=last("Service", "StandardInput").partition("file:")[2],
        keeps_run_folders=_parse_bool(last("Service", "RuntimeDirectoryPreserve")),
        may_notify=kind == "notify" or last("Service", "NotifyAccess", "none") != "none",
        identifier=last("Service", "SyslogIdentifier"),
    )


def seconds(text: str) -> float:
    """Convert a systemd time span, such as `5`, `100ms`, `1min 30s` or `infinity`, to seconds."""
    text = text.strip()
    if text == "infinity":
        return float("inf")
    total, rest = 0.0, text
    while rest:
        match = _SPAN.match(rest)
        if match is None or match[2] not in _UNITS:
            raise BadUnitFile(f"{text!r} is not a time span")
        total += float(match[1]) * _UNITS[match[2]]
        rest = rest[match.end() :]
    return total


def expand(argv: tuple[str, ...], environment: Mapping[str, str]) -> list[str]:
    """Return the words with variables replaced, as systemd does.

    `${NAME}` inside a word becomes the value. A whole word `$NAME` becomes as many words as the value has.
    """
    words: list[str] = []
    for word in argv:
        if re.fullmatch(r"\$\w+", word):
            words.extend(environment.get(word[1:], "").split())
        else:
            words.append(re.sub(r"\$\{(\w+)\}", lambda m: environment.get(m[1], ""), word).replace("$$", "$"))
    return words


def environment_file(text: str) -> dict[str, str]:
    """Return the variables in an EnvironmentFile."""
    values: dict[str, str] = {}
    for line in text.splitlines():
        key, separator, value = line.strip().partition("=")
        if separator and not key.startswith(("#", ";")):
            values[key.strip()] = " ".join(shlex.split(value))
    return values


def _entries(text: str) -> list[tuple[str, str, str]]:
    section, entries = "", []
    for raw in re.sub(r"\\\n", " ", text).splitlines():
        line = raw.strip()
        if not line or line.startswith(("#", ";")):
            continue
        if line.startswith("[") and line.endswith("]"):
            section = line[1:-1]
            continue
        key, separator, value = line.partition("=")
        if not separator:
            raise BadUnitFile(f"not an assignment: {line!r}")
        entries.append((section, key.strip(), value.strip()))
    return entries


def _command(line: str) -> Command:
    bare = line.lstrip("-@:+!")
    argv = tuple(shlex.split(bare))
    if not argv or not argv[0].startswith("/"):
        raise BadUnitFile(f"not an absolute path: {line!r}")
    return Command(argv, "-" in line[: len(line) - len(bare)])


def _limits(entries: list[tuple[str, str, str]]) -> dict[str, int]:
    limits: dict[str, int] = {}
    for section, key, value in entries:
        if section == "Service" and key.startswith("Limit"):
            first = value.partition(":")[0]
            limits["RLIMIT_" + key.removeprefix("Limit")] = -1 if first == "infinity" else int(first)
    return limits


def _nice(text: str) -> int | None:
    if not text:
        return None
    if not re.fullmatch(r"[+-]?\d+", text) or not -20 <= int(text) <= 19:
        raise BadUnitFile(f"Nice={text} is not a whole number from -20 to 19")
    return int(text)


def _parse_bool(text: str) -> bool:
    return text.lower() in ("yes", "true", "on", "1")
