"""Manifolds that offer a value instead of doing work: an existing value, or one that must be prepared first."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from controller.engine.manifold import Bounce, Getter, Manifold, Missing, Worker


class Offer:
    """A worker that only idles, so that other workers can get `value` by the manifold's name."""

    def __init__(self, value: object) -> None:
        self.value = value

    async def run(self) -> None:
        await asyncio.Event().wait()

    def report(self) -> object:
        report = getattr(self.value, "report", None)
        return report() if callable(report) else {}


def offer(make: Callable[[Getter], object], inputs: tuple[str, ...] = ()) -> Manifold:
    """Return a manifold that offers the result of `make`. `make` is called again whenever an input changes."""
    return Manifold(lambda get: Offer(make(get)), inputs, output=lambda worker: worker.value)


def lend(value: object) -> Manifold:
    """Return a manifold that offers a value from outside this dependency engine, such as the lease manager."""
    # `Offer(None)` keeps the value out of this dependency engine's report. Its owner reports it already.
    return Manifold(lambda _: Offer(None), output=lambda _: value, constant=True)


# A function that prepares a value, and returns it in an Offer. This Offer then runs as the manifold's worker.
type Prepare = Callable[[], Awaitable[Offer]]


class _Preparing:
    def __init__(self, prepare: Prepare, keep: Callable[[Offer], None]) -> None:
        self._prepare = prepare
        self._keep = keep

    async def run(self) -> None:
        self._keep(await self._prepare())
        raise Bounce("prepared")

    def report(self) -> dict[str, object]:
        return {"prepared": False}


def gate(make: Callable[[Getter], Prepare], inputs: tuple[str, ...] = ()) -> Manifold:
    """Return a manifold that first prepares its value. Workers that need the value start after the preparation.

    `make` gets the inputs, and returns a Prepare function, which may be slow. Its result, an Offer, then runs as the
    manifold's worker. If an input has changed during the preparation, the value is prepared again.
    """
    prepared: list[tuple[tuple[object, ...], Offer]] = []

    def start(get: Getter) -> Worker:
        input_values: tuple[object, ...] = tuple(get(name, object) for name in inputs)
        previous = prepared.pop() if prepared else None
        if previous is not None and all(a is b for a, b in zip(previous[0], input_values, strict=True)):
            return previous[1]
        return _Preparing(make(get), lambda result: prepared.append((input_values, result)))

    def output(worker: Any) -> object:
        if isinstance(worker, _Preparing):
            raise Missing("it is not ready yet")
        return worker.value

    return Manifold(start, inputs, output)
