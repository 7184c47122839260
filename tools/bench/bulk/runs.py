"""Times the bulk workloads with a replica, without one, and on their baseline, each side in its own process."""

from __future__ import annotations

import contextlib
import multiprocessing
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from bench.bulk import catalogue
from bench.bulk.catalogue import WORKLOADS, Workload
from bench.bulk.trial import DATABASE
from bench.cluster import BenchError
from bench.drivers import application, network, servers
from bench.drivers.application import Note
from bench.drivers.network import Machine, Network
from bench.drivers.worker import FILE, OURS, THEIRS, Target

LOCAL: Final = "local"
REMOTE: Final = "remote"
ROUND_TRIPS_MS: Final = (0, 2)
SCALES: Final = (1, 10)
# A workload is repeated only if all its rounds at that size should fit in this time. This bounds the whole run.
_ROUNDS_SECONDS: Final = 5
_TRIAL_SECONDS: Final = 300

# Runs one trial of a workload at a scale, and returns its seconds.
_Side = Callable[[Workload, int], float]


@dataclass(frozen=True)
class Plan:
    """What a run measures. `works` are keys of `WORKLOADS`, and `scales` are multiples of their usual sizes."""

    works: Sequence[str]
    round_trips_ms: Sequence[float]
    scales: Sequence[int]
    rounds: int


def name(work: str, scale: int, round_trip_ms: float, side: str) -> str:
    return f"{work}, {scale}x, at {round_trip_ms:g} ms, {side}, s"


def measure(note: Note, folder: Path, plan: Plan) -> dict[str, str]:
    """Pass each result to `note`. Return what was skipped, with the reason.

    If a workload fails or has a wrong result, the others still run before this raises BenchError.
    """
    skipped = {}
    failures: list[str] = []
    for round_trip_ms in plan.round_trips_ms:
        # A plain file has no round trip to compare with.
        labels = [label for label in plan.works if not round_trip_ms or WORKLOADS[label].baseline != FILE]
        if not labels:
            continue
        if round_trip_ms and (problem := network.available()):
            skipped["a network with a delay"] = problem
            continue
        (own_folder := folder / f"{round_trip_ms:g}-ms").mkdir()
        with contextlib.ExitStack() as stack:
            machines = stack.enter_context(network.delayed(round_trip_ms) if round_trip_ms else network.loopback())
            running = stack.enter_context(servers.running(own_folder, machines, [DATABASE]))
            skipped |= running.skipped
            note(application.round_trip_name(round_trip_ms), round(machines.measure_round_trip_ms(), 3))
            sides = _start_sides(stack, running, machines, own_folder)
            for label in labels:
                try:
                    _measure_workload(note, label, round_trip_ms, sides, plan)
                except BenchError as error:
                    failures.append(str(error))
                running.check_follower()
    if failures:
        raise BenchError("\n".join(failures))
    return skipped


def _measure_workload(note: Note, label: str, round_trip_ms: float, sides: Mapping[str, _Side], plan: Plan) -> None:
    work = WORKLOADS[label]
    our_sides = [LOCAL] if work.needs_member else [LOCAL, REMOTE]
    order = [side for side in (work.baseline, *our_sides) if side in sides]
    for scale in plan.scales:
        start_time = time.monotonic()
        for number in range(plan.rounds):
            for side in reversed(order) if number % 2 else order:
                measurement = name(label, scale, round_trip_ms, side)
                try:
                    note(measurement, round(sides[side](work, scale), 5))
                except BenchError as error:
                    raise BenchError(f'"{measurement}" failed: {error}') from error
            seconds_per_round = (time.monotonic() - start_time) / (number + 1)
            if (number + 2) * seconds_per_round > _ROUNDS_SECONDS:
                break


def _start_sides(
    stack: contextlib.ExitStack, running: servers.Servers, machines: Network, folder: Path
) -> dict[str, _Side]:
    sides = {
        LOCAL: _start_side(stack, Target(OURS, str(running.follower)), running.follower_machine),
        REMOTE: _start_side(stack, Target(OURS, str(running.credentials), is_remote=True), machines.client),
        FILE: _start_side(stack, Target(FILE, str(folder)), machines.client),
    }
    if running.url:
        sides[THEIRS] = _start_side(stack, Target(THEIRS, running.url), machines.client)
    return sides


def _start_side(stack: contextlib.ExitStack, target: Target, machine: Machine) -> _Side:
    context = multiprocessing.get_context("spawn")
    pipe, workers_end = context.Pipe()
    stack.enter_context(pipe)
    process = context.Process(target=catalogue.serve, args=(target, workers_end))
    with workers_end, machine.entered():
        process.start()
    stack.callback(process.join)
    stack.callback(process.kill)

    def run_trial(work: Workload, scale: int) -> float:
        try:
            pipe.send((work, scale))
            if not pipe.poll(_TRIAL_SECONDS):
                process.kill()  # Its late result must not count for the next trial.
                raise BenchError(f"no result after {_TRIAL_SECONDS} s")
            outcome: float | str = pipe.recv()
        except (EOFError, OSError):
            raise BenchError("the worker process has exited") from None
        if isinstance(outcome, str):
            raise BenchError(outcome)
        return outcome

    return run_trial
