"""A unit's service manager, inside its pid 1: starts, watches, restarts and stops services as systemd would.

It supports the simple, exec, notify and oneshot service types, as well as `Restart`, start limits, timeouts, kill mode,
resource limits, niceness and environment. It also supports drop-ins, `Wants`, `PartOf`, `DynamicUser`, and sockets with
`Accept=yes`, whose services get the connection as their standard input. An instance of a template can also be started
by name, if `StandardInput=file:` names a socket.

systemd tracks a service's processes with a control group. Here each service leads its own session, and its processes
are found by that session or by its dynamic user.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import pwd
import re
import shutil
import signal
import socket
import subprocess
import time
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

from localjuju import forks, namespaces
from localjuju.systemd import connections, unit_file

UNIT_FOLDER = Path("/etc/systemd/system")
RUN_FOLDER = Path("/run/systemd/system")
WANTS = UNIT_FOLDER / "multi-user.target.wants"
JOURNAL = Path("/var/log/localjuju-journal")
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Refused(Exception):
    """An operation failed. systemctl prints the message."""


@dataclass
class Running:
    """A service's runtime state (active, activating, deactivating, inactive or failed) and its last result."""

    name: str
    spec: unit_file.Service
    state: str = "inactive"
    sub: str = "dead"
    result: str = "success"
    pid: int = 0
    restarts: int = 0
    exit_code: int = 0
    since: float = field(default_factory=time.time)
    starts: deque[float] = field(default_factory=deque)
    stopping: bool = False
    kill_at: float = 0.0  # When to send SIGKILL during a stop, by the monotonic clock.
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    ready: asyncio.Event = field(default_factory=asyncio.Event)
    keeper: asyncio.Task[None] | None = None
    frozen: bool = False
    connection: socket.socket | None = None  # The standard input of a template's instance.
    uid: int | None = None  # Set if the service has a dynamic user.
    close_listener: Callable[[], None] | None = None  # Set for a socket unit.

    @property
    def journal(self) -> Path:
        return JOURNAL / f"{self.spec.identifier or self.name}.log"

    def become(self, state: str, sub: str) -> None:
        """Set the state and substate, and record the time if the state changed."""
        if state != self.state:
            self.since = time.time()
        self.state, self.sub = state, sub


class Supervisor:
    """Owns every process of this host's services. As pid 1, it also reaps all orphans."""

    def __init__(self, fork_server: Path | None = None) -> None:
        self._fork_server = fork_server
        self.services: dict[str, Running] = {}
        self._specs: dict[str, unit_file.Service] = {}
        self._exit_callbacks: dict[int, Callable[[int], None]] = {}
        self._instances = itertools.count()

    # Processes

    def reap(self) -> None:
        """Reap the children that have exited, and notify the services that own them. Runs on SIGCHLD."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            on_exit = self._exit_callbacks.pop(pid, None)
            if on_exit:
                on_exit(status)

    def _spawn(self, running: Running, argv: tuple[str, ...], extra: dict[str, str]) -> tuple[int, asyncio.Future[int]]:
        spec = running.spec
        environment = self._environment(spec) | extra
        JOURNAL.mkdir(exist_ok=True)
        out = os.open(running.journal, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        uid = gid = running.uid
        if uid is None and spec.user not in ("", "root"):
            uid, gid = pwd.getpwnam(spec.user)[2:4]
        changes_user = uid is not None and not namespaces.has_one_user()

        def prepare() -> None:
            # pid 1 blocks or handles these signals, but a service must start with the defaults.
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            forks.apply_limits(spec.limits, spec.nice)
            if uid is not None and not changes_user:
                namespaces.become(uid)  # The service loses root's capabilities, but still owns root's files.

        command = unit_file.expand(argv, environment)
        is_plain = uid is None and running.connection is None
        fork_command = forks.forkable(command, environment) if self._fork_server and is_plain else None
        try:
            if self._fork_server and fork_command:
                program = forks.Program(
                    fork_command, environment, spec.folder, None, True, spec.umask, spec.nice, dict(spec.limits)
                )
                pid = forks.start_detached(self._fork_server, program, out)
            else:
                process = subprocess.Popen(
                    command,
                    stdin=running.connection or subprocess.DEVNULL,
                    stdout=out,
                    stderr=out,
                    cwd=spec.folder,
                    env=environment,
                    start_new_session=True,
                    umask=spec.umask,
                    user=uid if changes_user else None,
                    group=gid if changes_user else None,
                    extra_groups=() if changes_user else None,
                    preexec_fn=prepare,
                )
                process.returncode = 0  # reap() collects the status; subprocess must not look for this child again.
                pid = process.pid
        except (OSError, subprocess.SubprocessError, forks.ForkFailed) as error:
            raise Refused(f"cannot run {argv[0]}: {error}") from None
        finally:
            os.close(out)
        done: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        def on_exit(status: int) -> None:
            if not done.done():
                done.set_result(status)

        self._exit_callbacks[pid] = on_exit
        return pid, done

    def _environment(self, spec: unit_file.Service) -> dict[str, str]:
        values = {"PATH": _PATH, "LANG": "C.UTF-8", "HOME": "/root", "USER": spec.user or "root"} | dict(
            spec.environment
        )
        for path, optional in spec.environment_files:
            try:
                values |= unit_file.environment_file(Path(path).read_text())
            except OSError as error:
                if not optional:
                    raise Refused(f"Failed to load environment file {path}: {error.strerror}") from None
        return values

    async def _run_all(self, running: Running, commands: tuple[unit_file.Command, ...], limit: float) -> None:
        extra = {"MAINPID": str(running.pid)} if running.pid else {}
        for command in commands:
            pid, done = self._spawn(running, command.argv, extra)
            try:
                async with asyncio.timeout(limit):
                    status = await done
            except TimeoutError:
                os.kill(pid, signal.SIGKILL)
                raise Refused(f"{command.argv[0]} timed out") from None
            if status != 0 and not command.may_fail:
                raise Refused(f"{command.argv[0]} failed (wait status {status})")

    # Services

    def load(self, name: str) -> Running:
        """Return the named service. Its unit file is read on first use, and again after daemon-reload."""
        name = name if "." in name.rpartition("/")[2] else name + ".service"
        if name in self.services and self.services[name].connection:
            return self.services[name]
        template = re.sub(r"@.+\.", "@.", name)
        if template != name and (UNIT_FOLDER / template).exists() and (spec := self._spec(template)).input_socket:
            instance = name.partition("@")[2].removesuffix(".service")
            return Running(name, replace(spec, input_socket=spec.input_socket.replace("%i", instance)))
        path = UNIT_FOLDER / name
        if name not in self._specs:
            if not path.exists():
                if name in self.services and self.services[name].state != "inactive":
                    return self.services[name]  # The file is gone, but the service can still be stopped.
                raise Refused(f"Unit {name} not found.")
            if os.path.realpath(path) == "/dev/null":
                raise Refused(f"Unit {name} is masked.")
        spec = self._spec(name)
        running = self.services.setdefault(name, Running(name, spec))
        running.spec = spec
        return running

    def _spec(self, name: str) -> unit_file.Service:
        if name not in self._specs:
            drop_ins = [file for folder in (RUN_FOLDER, UNIT_FOLDER) for file in (folder / f"{name}.d").glob("*.conf")]
            parts = [UNIT_FOLDER / name, *sorted(drop_ins, key=lambda file: file.name)]
            self._specs[name] = unit_file.parse(name, "\n".join(part.read_text() for part in parts))
        return self._specs[name]

    def _serve(self, template: str, connection: socket.socket) -> None:
        """Run an instance of a socket's service for one connection."""
        try:
            running = Running(template.replace("@", f"@{next(self._instances)}"), self._spec(template))
        except (OSError, unit_file.BadUnitFile):
            connection.close()
            return
        self._run_instance(running, connection)

    def _run_instance(self, running: Running, connection: socket.socket) -> None:
        """Run an instance of a template with this standard input, and then forget it."""
        running.connection, self.services[running.name] = connection, running

        async def run() -> None:
            with connection:
                await self._supervise(running)
            del self.services[running.name]

        running.keeper = asyncio.create_task(run())

    def forget_files(self) -> None:
        """Implement daemon-reload: unit files are read again on their next use."""
        self._specs.clear()

    async def start(self, running: Running) -> None:
        """Start the service and wait until it is ready, as defined by its Type=. Raises Refused on failure."""
        if running.state in ("active", "activating", "reloading") and not running.stopping:
            return
        if running.spec.socket:
            template = running.name.removesuffix(".socket") + "@.service"
            running.close_listener = connections.listen(
                running.spec.socket, lambda connection: self._serve(template, connection)
            )
            running.become("active", "listening")
            return
        if running.spec.input_socket:
            self._run_instance(running, connections.connect(running.spec.input_socket))
            return
        for name in running.spec.wants:
            with contextlib.suppress(Refused, unit_file.BadUnitFile, OSError):
                await self.start(self.load(name))
        if running.keeper and not running.keeper.done():
            await asyncio.wait([running.keeper], timeout=running.spec.stop_seconds + 1)
        running.stopping, running.restarts = False, 0
        running.ready = asyncio.Event()
        running.become("activating", "start")
        running.keeper = asyncio.create_task(self._supervise(running))
        limit = running.spec.start_seconds
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None if limit == float("inf") else limit):
                await running.ready.wait()
        if running.result == "assert":
            raise Refused(f"Assertion failed on job for {running.name}.")
        if running.state not in ("active",) and not (running.spec.kind == "oneshot" and running.result == "success"):
            raise Refused(
                f"Job for {running.name} failed because the service did not start: {running.result}.\n"
                f'See "journalctl -u {running.name}" for details.'
            )

    async def _supervise(self, running: Running) -> None:
        """Start a service, wait for it to exit, and restart it according to Restart=."""
        while True:
            now = time.monotonic()
            spec = running.spec
            if unmet := spec.unmet_assertion():
                self._journal(running, f"Starting requested but asserts failed: {unmet}")
                self._mark_stopped(running, "assert")
                return
            while running.starts and now - running.starts[0] > spec.limit_interval:
                running.starts.popleft()
            if spec.limit_burst and spec.limit_interval and len(running.starts) >= spec.limit_burst:
                self._mark_stopped(running, "start-limit-hit")
                return
            running.starts.append(now)
            clean, by_signal = await self._run_once(running)
            if running.stopping:
                self._mark_stopped(running, "success" if clean or by_signal else running.result)
                return
            if not spec.restarts_after(clean=clean, by_signal=by_signal, timed_out=running.result == "timeout"):
                if not (clean and spec.remain):
                    self._mark_stopped(running, running.result)
                return
            running.become("activating", "auto-restart")
            running.ready.set()  # The caller of start() sees the failure while the restart continues.
            running.restarts += 1
            await asyncio.sleep(spec.restart_seconds)  # stop() cancels us here.

    def _mark_stopped(self, running: Running, result: str) -> None:
        running.result = result
        is_ok = result in ("success", "assert")  # A service that was not started has not failed.
        running.become("inactive" if is_ok else "failed", "dead" if is_ok else "failed")
        running.pid, running.frozen = 0, False
        running.ready.set()
        for name in () if running.spec.keeps_run_folders else running.spec.run_folders:
            shutil.rmtree(Path("/run") / name, ignore_errors=True)

    async def _run_once(self, running: Running) -> tuple[bool, bool]:
        """Run the service once. Return whether it exited cleanly, and whether it was killed by a signal."""
        spec = running.spec
        for base, names in (("/var/lib", spec.state_folders), ("/run", spec.run_folders)):
            for name in names:
                (Path(base) / name).mkdir(parents=True, exist_ok=True)
        running.ended = asyncio.Event()
        status = 1 << 8
        if spec.has_dynamic_user:
            running.uid = connections.free_user({other.uid for other in self.services.values()})
        try:
            await self._run_all(running, spec.start_pre, spec.start_seconds)
            with contextlib.suppress(Refused):
                spec = self.load(running.name).spec  # As in systemd, daemon-reload applies from the next command.
            with self._notify_socket(running) as extra:
                for command in spec.start:
                    running.pid, done = self._spawn(running, command.argv, extra)
                    if spec.kind in ("simple", "exec"):
                        self._mark_running(running)
                        await self._run_all(running, spec.start_post, spec.start_seconds)
                    status = await done
                    self._signal(running, signal.SIGKILL)
                    if status != 0 and not command.may_fail:
                        break
        except (Refused, unit_file.BadUnitFile) as error:
            self._journal(running, str(error))
        code = os.waitstatus_to_exitcode(status)
        by_signal = code < 0
        is_clean_signal = by_signal and -code in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGPIPE)
        clean = code == 0 or code in spec.exit_ok or is_clean_signal
        running.exit_code = code
        running.result = "success" if clean else "signal" if by_signal else "exit-code"
        self._journal(running, f"Main process exited, {'signal ' + str(-code) if by_signal else 'status ' + str(code)}")
        running.pid = 0
        with contextlib.suppress(Refused):
            await self._run_all(running, spec.stop_post, spec.stop_seconds)
        if clean and spec.kind == "oneshot":
            running.become("active" if spec.remain else "inactive", "exited" if spec.remain else "dead")
            running.ready.set()
        running.ended.set()
        return clean, by_signal

    def _mark_running(self, running: Running) -> None:
        running.become("active", "running")
        running.result = "success"
        running.ready.set()

    @contextlib.contextmanager
    def _notify_socket(self, running: Running) -> Iterator[dict[str, str]]:
        """Listen for sd_notify messages: READY=1 activates the service, and EXTEND_TIMEOUT_USEC delays SIGKILL.

        A descriptor that is sent for the file descriptor store stays open until the service has been killed.
        """
        if not running.spec.may_notify:
            yield {}
            return
        address = f"/run/systemd/notify-{running.name}"
        Path(address).unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        listener.bind(address)
        Path(address).chmod(0o666)
        stored: list[int] = []
        listener.setblocking(False)
        loop = asyncio.get_running_loop()

        def on_notification() -> None:
            with contextlib.suppress(BlockingIOError):
                message, descriptors, _, _ = socket.recv_fds(listener, bufsize=4096, maxfds=1)
                stored.extend(descriptors)
                for line in message.splitlines():
                    name, _, value = line.partition(b"=")
                    if line == b"READY=1":
                        self._mark_running(running)
                    elif name == b"EXTEND_TIMEOUT_USEC" and value.isdigit():
                        running.kill_at = max(running.kill_at, time.monotonic() + int(value) / 1e6)

        loop.add_reader(listener, on_notification)
        try:
            yield {"NOTIFY_SOCKET": address}
        finally:
            loop.remove_reader(listener)
            listener.close()
            for descriptor in stored:
                os.close(descriptor)
            Path(address).unlink(missing_ok=True)

    async def stop(self, running: Running) -> None:
        """Run ExecStop, send the kill signal, and send SIGKILL after TimeoutStopSec. Then stop the PartOf= units."""
        await self._stop(running)
        for part in [other for other in self.services.values() if running.name in other.spec.part_of]:
            await self.stop(part)

    async def _stop(self, running: Running) -> None:
        if running.close_listener:
            running.close_listener()
            running.close_listener = None
            self._mark_stopped(running, "success")
            return
        running.stopping = True
        keeper = running.keeper
        if keeper is None or keeper.done():
            if running.state == "active":  # A oneshot service with RemainAfterExit=.
                self._mark_stopped(running, "success")
            return
        if running.sub == "auto-restart":
            keeper.cancel()
            await asyncio.wait([keeper])
            self._mark_stopped(running, "success")
            return
        running.become("deactivating", "stop-sigterm")
        spec = running.spec
        if running.pid:
            with contextlib.suppress(Refused):
                await self._run_all(running, spec.stop, spec.stop_seconds)
        if running.pid:
            number = getattr(signal, spec.kill_signal)
            main_only = spec.kill_mode in ("mixed", "process")
            self.thaw(running)
            self._signal(running, number, main_only=main_only)
        running.kill_at = time.monotonic() + spec.stop_seconds
        while not keeper.done() and (remaining_seconds := running.kill_at - time.monotonic()) > 0:
            await asyncio.wait([keeper], timeout=None if remaining_seconds == float("inf") else remaining_seconds)
        if not keeper.done():
            running.result = "timeout"
            self._signal(running, signal.SIGKILL)
            await asyncio.wait([keeper], timeout=10)

    async def reload(self, running: Running) -> None:
        if not running.spec.reload or not running.pid:
            raise Refused(f"Job type reload is not applicable for unit {running.name}.")
        await self._run_all(running, running.spec.reload, running.spec.start_seconds)

    def kill(self, running: Running, number: int, *, main_only: bool) -> None:
        if not running.pid:
            raise Refused(f"{running.name} has no process to kill")
        self._signal(running, number, main_only=main_only)

    def freeze(self, running: Running) -> None:
        if running.pid:
            running.frozen = True
            self._signal(running, signal.SIGSTOP)

    def thaw(self, running: Running) -> None:
        if running.frozen and running.pid:
            self._signal(running, signal.SIGCONT)
        running.frozen = False

    def _signal(self, running: Running, number: int, *, main_only: bool = False) -> None:
        """Signal a service's main process, and unless main_only all its other processes."""
        if running.uid is not None and not main_only:
            connections.signal_user(running.uid, number)
            return
        if not running.pid:  # Its first command has not started yet.
            return
        targets = {running.pid} if main_only else {running.pid, *_session_members(running.pid)}
        for pid in targets:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def _journal(self, running: Running, text: str) -> None:
        with running.journal.open("a") as file:
            file.write(f"systemd[1]: {running.name}: {text}\n")

    async def boot(self) -> None:
        """Start the enabled units, as multi-user.target would."""
        JOURNAL.mkdir(parents=True, exist_ok=True)
        for link in sorted(WANTS.iterdir()) if WANTS.is_dir() else []:
            with contextlib.suppress(Refused, unit_file.BadUnitFile):
                await self.start(self.load(link.name))


def _session_members(leader: int) -> list[int]:
    members = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError, IndexError):
                fields = (entry / "stat").read_text().rpartition(")")[2].split()
                if int(fields[3]) == leader:
                    members.append(int(entry.name))
    return members
