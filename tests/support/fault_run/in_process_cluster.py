"""Operates member processes that write their own configuration (see in_process_member.py)."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from dbaccessor.dqlite import quorum
from dbaccessor.state import status_socket
from dbaccessor.support import files
from plugins import member_processes
from system import preloaded

_STOP_SECONDS = 15
_WAIT_SECONDS = 90


@dataclass
class Machine:
    """One machine and the settings in its start script.

    If set, `members` and `departed` override the cluster's lists.
    """

    directory: Path
    uses_accessor: bool
    members: dict[str, str] | None = None
    departed: list[str] | None = None
    leaves: bool = False
    process: preloaded.Process | None = field(default=None, repr=False)


class MixedModeCluster:
    """Members by id, at 127.<block>.<by process>.<10 + id>. A context manager that stops whatever it started.

    `secret` is the CA's file, or None without TLS. `crashes` lists the processes that died from a signal that the test
    did not send.
    """

    def __init__(self, root: Path, block: int, secret: Path | None) -> None:
        self.root = root
        self.secret = secret
        self.machines: dict[str, Machine] = {}
        self.listed: list[str] = []
        self.departed: list[str] = []
        self.crashes: list[str] = []
        self._block = block
        root.mkdir(exist_ok=True)

    def __enter__(self) -> MixedModeCluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill(*self.machines)

    def address(self, member: str) -> str:
        return f"127.{self._block}.{os.getpid() % 250}.{10 + int(member)}"

    def addresses(self) -> dict[str, str]:
        return {member: self.address(member) for member in self.listed}

    def add(self, members: Iterable[str], *, uses_accessor: Callable[[str], bool] = lambda _: False) -> None:
        """Add new machines to the list, without starting them or notifying the others."""
        for member in members:
            self.machines[member] = Machine(self.root / member, uses_accessor(member))
            self.listed.append(member)

    def publish(self, *members: str) -> None:
        """Write these members' current arguments. A running member picks up the change."""
        for member in members:
            machine = self.machines[member]
            arguments = {
                "directory": str(machine.directory),
                "address": self.address(member),
                "members": machine.members or self.addresses(),
                "departed": self.departed if machine.departed is None else machine.departed,
                "secret": self.secret and str(self.secret),
            }
            told = {"id": member, "arguments": arguments, "accessor": machine.uses_accessor, "leave": machine.leaves}
            files.replace(self.root / f"{member}.json", json.dumps(told).encode())

    def start(self, *members: str) -> None:
        """Start any of these members that are not running."""
        for member in members:
            if self.runs(member):
                continue
            self.kill(member)
            self.publish(member)
            with (self.root / f"{member}.log").open("ab", buffering=0) as log:
                log.write(f"--- starts in {self.machines[member].directory.name} at {time.monotonic():.2f}\n".encode())
                words, streams = [str(self.root / f"{member}.json")], (0, log.fileno(), log.fileno())
                started = preloaded.start("fault_run.in_process_member", words, preloaded.environment(), streams)
            self.machines[member].process = started

    def runs(self, member: str) -> bool:
        process = self.machines[member].process
        return process is not None and process.poll() is None

    def signal(self, member: str, number: int) -> None:
        if (process := self.machines[member].process) is not None:
            process.send_signal(number)
            member_processes.send(self.machines[member].directory, number)

    def kill(self, *members: str) -> None:
        for member in members:
            self.signal(member, signal.SIGKILL)
        for member in members:
            machine = self.machines[member]
            if machine.process is not None and -machine.process.wait() not in (0, -1, signal.SIGKILL, signal.SIGTERM):
                self.crashes.append(f"member {member} ended with status {machine.process.returncode}")
            if machine.process is not None:
                member_processes.kill(machine.directory)
            machine.process = None

    def stop(self, member: str) -> None:
        """Stop a member cleanly, falling back to a kill as systemd does."""
        if (process := self.machines[member].process) is not None:
            process.terminate()
            self.signal(member, signal.SIGCONT)
            try:
                process.wait(_STOP_SECONDS)
            except subprocess.TimeoutExpired:
                pass
        self.kill(member)

    def status(self, member: str) -> dict[str, Any]:
        """Return the member's status document, or {} if it does not respond."""
        try:
            return dict(json.loads(status_socket.ask(self.machines[member].directory)))
        except (OSError, ValueError):
            return {}

    def section(self, member: str) -> dict[str, Any]:
        return self.status(member).get("cluster") or {}

    def is_whole(self) -> bool:
        """Return whether the listed members form one healthy cluster that consists of exactly their current nodes."""
        statuses = [self.status(member) for member in self.listed]
        if not all(s.get("state") == "serving" and s["cluster"]["health"] == "healthy" for s in statuses):
            return False
        lists = [status["cluster"]["members"] for status in statuses]
        nodes = {m["name"] for members in lists for m in members if m["here"]}
        voters = quorum.targets(len(self.listed)).voters
        return len(nodes) == len(self.listed) and all(
            {m["name"] for m in members} == nodes and [m["role"] for m in members].count("voter") == voters
            for members in lists
        )

    def wait(self, fact: Callable[[], object], what: str) -> float:
        """Poll until the condition is true, and return the elapsed seconds. A failure shows every status."""
        started = time.monotonic()
        while time.monotonic() - started < _WAIT_SECONDS:
            if fact():
                return time.monotonic() - started
            time.sleep(0.2)
        told = "\n".join(f"{member}: {self._condition(member)}" for member in self.machines)
        raise AssertionError(f"not within {_WAIT_SECONDS} s: {what}; logs in {self.root}\n{told}")

    def _condition(self, member: str) -> str:
        if not self.runs(member):
            return "does not run"
        status = self.status(member)
        cluster = status.get("cluster") or {}
        members = [f"{m['name']} {m['role']}" for m in cluster.get("members", ())]
        shown = {key: cluster.get(key) for key in ("epoch", "leader", "health", "problem", "advice")}
        return f"{status.get('state')}: {status.get('reason')}; {status.get('waits')}; {shown}; {members}"
