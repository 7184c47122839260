"""A stage of three `dbaccessor serve` members, with TLS."""

from __future__ import annotations

import contextlib
import random
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from clusters import served_members
from demo import history
from fault_run.clients import WITH_DBAPI, Clients

_STOP_SECONDS = 60


class ServedStage:
    """Members are named by their addresses, and log to `logs`. A context manager."""

    def __init__(self, root: Path, clients: Clients, folder: Path, logs: Sequence[Path]) -> None:
        self._served = served_members.Served(root)
        self._clients = clients
        self._folder = folder
        self._logs = dict(zip(self._served.addresses, logs, strict=True))
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._paused: set[str] = set()

    def __enter__(self) -> ServedStage:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def form(self) -> None:
        for name in self.controllers():
            self.start(name)

    def start(self, name: str) -> None:
        arguments = self._served.arguments(self._served.addresses.index(name))
        variables = {f"DBACCESSOR_{key.upper()}": value for key, value in arguments.items()}
        self._processes[name] = served_members.serve("--log-level", "info", variables=variables, log=self._logs[name])

    def start_clients(self) -> None:
        self._clients.start(self._addresses(), WITH_DBAPI, certificates=self._served.outside["tls"])
        self.until_writing()

    def until_writing(self) -> None:
        self._clients.until_asking()

    def read_everything(self) -> None:
        self._clients.read_everything(self._addresses(), certificates=self._served.outside["tls"])

    def controllers(self) -> list[str]:
        return self._served.addresses

    def pid(self, name: str) -> int:
        return self._processes[name].pid

    def exit_status(self, name: str) -> int | None:
        return self._processes[name].poll()

    def leader(self) -> str | None:
        clusters = (self._status(name).get("cluster") or {} for name in self.controllers() if name not in self._paused)
        return next(filter(None, (cluster.get("leader") for cluster in clusters)), None)

    def is_whole(self) -> bool:
        return all(self._is_well(name) for name in self.controllers())

    def tell(self, event: str, **facts: object) -> None:
        with (self._folder / "faults.jsonl").open("ab") as out:
            out.write(history.line(event, **facts))

    def faults(self) -> dict[str, Callable[[random.Random, str], contextlib.AbstractContextManager[None]]]:
        return {
            "kill": lambda _, victim: self._down(signal.SIGKILL, victim),
            "restart": lambda _, victim: self._down(signal.SIGTERM, victim),
            "power cut": lambda *_: self._down(signal.SIGKILL, *self.controllers()),
            "pause": lambda _, victim: self._pause(victim),
        }

    def changes(self) -> dict[str, Callable[[random.Random, str], None]]:
        return {}

    @contextlib.contextmanager
    def _down(self, number: int, *names: str) -> Iterator[None]:
        for name in names:
            self._processes[name].send_signal(number)
            self._processes[name].send_signal(signal.SIGCONT)
        for name in names:
            self._processes[name].wait(_STOP_SECONDS)
        yield
        for name in names:
            if self.exit_status(name) is not None:
                self.start(name)

    @contextlib.contextmanager
    def _pause(self, name: str) -> Iterator[None]:
        self._processes[name].send_signal(signal.SIGSTOP)
        self._paused.add(name)
        yield
        self._processes[name].send_signal(signal.SIGCONT)
        self._paused.discard(name)

    def _addresses(self) -> dict[str, str]:
        return {name: name for name in self.controllers()}

    def _directory(self, name: str) -> Path:
        return self._served.root / str(self._served.addresses.index(name))

    def _status(self, name: str) -> dict:
        return served_members.status(self._directory(name))

    def _is_well(self, name: str) -> bool:
        status = self._status(name)
        is_healthy = (status.get("cluster") or {}).get("health") == "healthy"
        return is_healthy and status["local-reads"]["on"] and served_members.is_ready(self._directory(name))
