"""Injects trouble on the members' own machines, overlapping with a stage's other faults.

Each round ends only when the cluster has recovered, so that a later kill cannot hide a hung member.
"""

from __future__ import annotations

import contextlib
import random
import signal
import time
from collections import Counter
from collections.abc import Sequence
from typing import Protocol

from fault_run import nemesis
from injection import shortages
from injection.log_pipe import LogPipe

SHORTAGES = {
    "lack of address space": lambda rng, pid: shortages.of_address_space(pid, rng.choice((-64, 0, 0, 1, 4)) << 20),
    "lack of files": lambda rng, pid: shortages.of_files(pid, rng.choice((-100, 0, 0, 2, 10))),
    "lack of threads": lambda _, pid: shortages.of_threads(pid),
}
LOG_FAULTS = {"stalled log reader": LogPipe.stalled, "no log reader": LogPipe.without_reader}
# Some periodic work runs only every five seconds.
_SHORTAGE_SECONDS = (1.0, 12.0)
_RECOVERY_SECONDS = 90


class HostStage(nemesis.Stage, Protocol):
    def pid(self, name: str) -> int: ...

    def exit_status(self, name: str) -> int | None: ...

    def start(self, name: str) -> None: ...

    def is_whole(self) -> bool:
        """Return whether all members are serving in their proper roles."""
        ...

    def until_writing(self) -> None:
        """Wait until each kind of client has completed a new operation."""
        ...


def inject(stage: HostStage, logs: Sequence[LogPipe], seed: int, seconds: float) -> Counter[str]:
    """Inject faults for `seconds`, but each kind at least once. Return the counts of faults and exits."""
    rng = random.Random(seed)
    counts = Counter[str]()
    end = time.monotonic() + seconds
    while time.monotonic() < end or not counts:
        log_faults = rng.sample([*LOG_FAULTS, None], len(SHORTAGES))
        for shortage, log_fault in zip(rng.sample(sorted(SHORTAGES), len(SHORTAGES)), log_faults, strict=True):
            counts.update(filter(None, (shortage, log_fault)))
            with contextlib.ExitStack() as log_trouble:
                if log_fault:  # Machines that share a log driver tend to fail together.
                    log_trouble.enter_context(nemesis.recorded(stage, log_fault, "all"))
                    for log in logs:
                        log_trouble.enter_context(LOG_FAULTS[log_fault](log))
                _run_short(stage, rng, shortage, counts)
                _recover(stage, counts)
    return counts


def _run_short(stage: HostStage, rng: random.Random, shortage: str, counts: Counter[str]) -> None:
    victims = stage.controllers() if rng.random() < 0.3 else [nemesis.choose_victim(stage, rng)]
    with contextlib.ExitStack() as trouble:
        for victim in victims:
            trouble.enter_context(nemesis.recorded(stage, shortage, victim))
            trouble.enter_context(SHORTAGES[shortage](rng, stage.pid(victim)))
        end = time.monotonic() + rng.uniform(*_SHORTAGE_SECONDS)
        if rng.random() < 0.6:
            nemesis.inject_one_fault(stage, rng)
        while time.monotonic() < end:
            _restart_exited(stage, counts)
            time.sleep(0.2)


def _recover(stage: HostStage, counts: Counter[str]) -> None:
    deadline = time.monotonic() + _RECOVERY_SECONDS
    while _restart_exited(stage, counts) or not stage.is_whole():
        assert time.monotonic() < deadline, f"a member neither serves nor exits, after {dict(counts)}"
        time.sleep(0.2)
    stage.until_writing()


def _restart_exited(stage: HostStage, counts: Counter[str]) -> bool:
    """Restart the members that have exited, as `Restart=on-failure` does. Return whether there were any."""
    statuses = {name: status for name in stage.controllers() if (status := stage.exit_status(name)) is not None}
    for name, status in statuses.items():
        assert status != 0, f"member {name} has exited without a failure status"
        counts[f"exit with {signal.Signals(-status).name if status < 0 else status}"] += 1
        stage.tell("exit", victim=name, status=status, at=time.monotonic())
        stage.start(name)
    return bool(statuses)
