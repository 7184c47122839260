"""Controls a run from Python: starts it, sends it requests, waits for a status and runs commands on units."""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from localjuju import home as homes
from localjuju import namespaces, prerequisites, versions


class ClientError(Exception):
    """The request was rejected, or the daemon did not respond. The message explains why."""


class NotRunning(ClientError):
    """There is no run in this home."""


class WaitTimeout(ClientError):
    """The condition was not met in time. The message shows the last state."""


def result(verb: str, answer: bytes) -> Any:
    """Extract the result from the daemon's response. Raises ClientError if the daemon reported an error."""
    if not answer:
        raise NotRunning(f"{verb}: localjuju stopped before it responded")
    decoded = json.loads(answer)
    if not decoded["ok"]:
        raise ClientError(decoded["error"])
    return decoded["result"]


def _lxd_image() -> Path:
    from localjuju.lxd import image

    try:
        return image.ensure()
    except image.NoImage as error:
        raise ClientError(str(error)) from None


class Client:
    """A client for the run in one home directory. Every call has a timeout."""

    def __init__(self, home: Path | str | None = None) -> None:
        self.home = homes.Home(Path(home).absolute() if home else homes.default_path())

    def bootstrap(
        self,
        *,
        die_with: int = 0,
        model: str = "controller",
        update_status_interval: float = 60.0,
        lease_seconds: float = 3.0,
        keep_logs: Path | None = None,
        preload: Sequence[str] = (),
        cloud: str = "",
        juju_version: str = versions.DEFAULT.name,
        timeout_seconds: float = 20.0,
    ) -> None:
        """Start a run in this home and wait until its daemon responds. Raises ClientError if it fails to start.

        `preload` lists packages that hooks and services share. They then start as forks of a process that has already
        imported those packages.

        With `cloud="lxd"`, each unit's host is an LXD container. Building the image takes a minute the first time.

        `juju_version` is the version to imitate, "3.6" or "4.0".
        """
        if juju_version not in versions.BY_NAME:
            raise ClientError(f'localjuju cannot imitate Juju "{juju_version}": choose {" or ".join(versions.BY_NAME)}')
        if cloud == "lxd" and os.geteuid() != 0:
            raise ClientError("the lxd cloud requires root: run localjuju with sudo")
        if self.home.is_locked():
            raise ClientError(f"localjuju is already running in {self.home.path}; stop it with `localjuju destroy`")
        if keep_logs:
            try:
                keep_logs.mkdir(parents=True, exist_ok=True)
            except OSError as error:
                raise ClientError(f"cannot save logs in {keep_logs}: {error.strerror}") from None
        if problem := prerequisites.problem():
            raise ClientError(problem)
        self.home.remove()  # Clean up after a watcher that was killed.
        try:
            self.home.prepare()
        except homes.BadHome as error:
            raise ClientError(str(error)) from None
        argv = [sys.executable, "-m", "localjuju.watcher", "--home", str(self.home.path)]
        if die_with:
            argv += ["--die-with", str(die_with)]
        if keep_logs:
            argv += ["--keep-logs", str(Path(keep_logs).absolute())]
        argv += ["--", "--model", model, "--juju-version", juju_version]
        argv += ["--update-status-interval", str(update_status_interval), "--lease-seconds", str(lease_seconds)]
        argv += ["--preload", ",".join(preload)] if preload else []
        argv += ["--lxd-image", str(_lxd_image())] if cloud == "lxd" else []
        environment = {
            "PATH": f"{prerequisites.SYSTEM_PATH}:{os.environ.get('PATH', '')}",
            "PYTHONPATH": str(Path(__file__).resolve().parent.parent),
            "LANG": "C.UTF-8",
        }
        with self.home.log.open("ab") as log:
            watcher = subprocess.Popen(
                argv, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True, cwd="/"
            )
        deadline = time.monotonic() + timeout_seconds
        while True:
            with contextlib.suppress(ClientError):
                self.call("ping", deadline_seconds=2)
                watcher.returncode = 0  # The watcher outlives this process, so suppress Popen's warning.
                return
            if watcher.poll() is not None or time.monotonic() > deadline:
                log_tail = self.home.log.read_text(errors="replace")[-2000:] if self.home.log.exists() else ""
                with contextlib.suppress(ProcessLookupError):
                    watcher.terminate()
                raise ClientError(f"localjuju failed to start: {log_tail.strip() or 'no output'}")
            select.select([], [], [], 0.02)

    def destroy(self, timeout_seconds: float = 180.0) -> bool:
        """Stop the run and remove everything that it created. Return False if there was no run.

        This can be slow with LXD, because each container's root file system has to be deleted.
        """
        existed = self.home.is_locked() or self.home.path.joinpath(".localjuju").exists()
        deadline = time.monotonic() + timeout_seconds
        with contextlib.suppress(ClientError):
            self.call("destroy", deadline_seconds=3)
        killed = False
        while self.home.is_locked():
            run = self.home.read_run()
            is_overdue = time.monotonic() > deadline - timeout_seconds + 3
            if run and is_overdue and not killed:  # The daemon hangs. Killing the run's pid 1 kills all its processes.
                with contextlib.suppress(ProcessLookupError):
                    os.kill(run.init, signal.SIGKILL)
                killed = True
            if time.monotonic() > deadline:
                raise ClientError(f"the run in {self.home.path} did not stop within {timeout_seconds:.0f} s")
            select.select([], [], [], 0.02)
        self.home.remove()
        return existed

    def call(self, verb: str, *, deadline_seconds: float = 30.0, **params: Any) -> Any:
        """Send a request and return its result. Raises ClientError if it fails, or NotRunning if there is no daemon."""
        try:
            with homes.connect(self.home.path / "api.socket", deadline_seconds) as connection:
                connection.sendall(json.dumps({"verb": verb, "params": params}).encode() + b"\n")
                response = connection.makefile("rb").readline()
        except TimeoutError:
            raise ClientError(f"{verb}: no response within {deadline_seconds:.0f} s") from None
        except OSError as error:
            raise NotRunning(
                f"localjuju is not running in {self.home.path} ({error.strerror}); start it with `localjuju bootstrap`"
            ) from None
        return result(verb, response)

    def juju(self) -> versions.Version:
        """Return the version of Juju that this run imitates."""
        return versions.BY_NAME[self.call("ping")["juju-version"]]

    def status(self) -> dict[str, Any]:
        """Return what `juju status --format json` prints."""
        shape: dict[str, Any] = self.call("status")
        return shape

    def units(self, app: str) -> dict[str, Any]:
        """Return the application's units from the status."""
        units: dict[str, Any] = self.status()["applications"].get(app, {}).get("units", {})
        return units

    def wait(self, predicate: Callable[[dict[str, Any]], bool], timeout_seconds: float, what: str) -> dict[str, Any]:
        """Return the first status that satisfies the predicate. Raises WaitTimeout, with `what` in the message."""
        deadline = time.monotonic() + timeout_seconds
        while True:
            status = self.status()
            if predicate(status):
                return status
            if time.monotonic() > deadline:
                from localjuju.server import view

                raise WaitTimeout(f"timed out after {timeout_seconds:.0f} s: {what}\n{view.text(status)}")
            select.select([], [], [], 0.1)

    def wait_settled(self, timeout_seconds: float = 60.0) -> None:
        """Wait until no unit has a hook left to run."""
        deadline = time.monotonic() + timeout_seconds
        while pending_work := self.call("busy"):
            if time.monotonic() > deadline:
                raise WaitTimeout(f"not settled within {timeout_seconds:.0f} s: {pending_work}")
            select.select([], [], [], 0.05)

    def inside(self, argv: Sequence[str]) -> list[str]:
        """Return a command line that runs *argv* where every unit is reachable. The command dies with its caller."""
        run = self.home.read_run()
        if run is None:
            raise NotRunning(f"localjuju is not running in {self.home.path}; start it with `localjuju bootstrap`")
        if os.geteuid() == 0:
            return [*namespaces.enter_command(run.init), *argv]
        # The command becomes root, so it gets root's PATH, as under sudo.
        path = f"PATH={prerequisites.SYSTEM_PATH}:{os.environ.get('PATH', '')}"
        return [*namespaces.enter_command(run.init, with_users=True), "env", path, *argv]

    def on_unit(self, unit: str, argv: Sequence[str], folder: str = "/root") -> list[str]:
        """Return the command line that runs *argv* on a unit's host. The command dies with its caller."""
        pid = self.call("enter", unit=unit)["pid"]
        prefix = namespaces.enter_command(pid, is_container=self.home.has_containers())
        return self.inside([*prefix, "env", "-C", folder, *argv])

    def on_instance(self, instance: str, argv: Sequence[str], folder: str = "/root") -> list[str]:
        """Return the command line that runs *argv* on a cloud instance's host."""
        pid = self.call("enter-instance", instance=instance)["pid"]
        return self.inside([*namespaces.enter_command(pid), "env", "-C", folder, *argv])

    def exec(self, unit: str, argv: Sequence[str], timeout_seconds: float = 60.0) -> subprocess.CompletedProcess[str]:
        """Run a command on a unit's host and capture its output. Raises subprocess.TimeoutExpired."""
        line = self.on_unit(unit, argv)
        return subprocess.run(line, capture_output=True, text=True, timeout=timeout_seconds, check=False)
