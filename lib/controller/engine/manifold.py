"""Declares workers to the dependency engine: how to start each one, which inputs it needs, and how it may exit.

The terms and semantics are those of Juju's dependency engine (juju/worker, package dependency), adapted to asyncio. A
worker is an object with an `async run()` method, and is stopped by cancellation. The exception that a worker exits with
determines what happens next.
"""

from __future__ import annotations

import graphlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol


class Worker(Protocol):
    """An object whose `run` method does the work, until it finishes, fails or is cancelled.

    The worker's resources, such as files and tasks, exist only while `run` is running.
    """

    async def run(self) -> None: ...


class EngineError(Exception):
    """A table of manifolds is invalid: it has a duplicate name, a cycle, or an input that is not in the table."""


class Missing(Exception):
    """Raised by start or run: an input is not available. The worker stays stopped until one of its inputs changes."""


class Bounce(Exception):
    """Raised by `run` to ask for a restart after a short delay (`Delays.bounce`). This is not a failure."""


class Uninstall(Exception):
    """Raised by start or run: this dependency engine no longer needs the manifold."""


class Getter(Protocol):
    """Returns the outputs of a manifold's declared inputs. It is valid only during the manifold's `start`."""

    def __call__[T](self, name: str, kind: type[T]) -> T:
        """Return the output of the input `name`. Raises Missing if it is not running or its output is not a `kind`."""
        ...


# Translates a worker's error before the dependency engine handles it. If it returns None, the worker counts as finished
# normally.
type Filter = Callable[[Exception], Exception | None]


@dataclass(frozen=True)
class Manifold:
    """Tells the dependency engine how to start one worker, and which other workers it needs as inputs.

    `start` creates the worker and must not block: slow work belongs in `run`. The dependency engine calls `start` even
    if inputs are missing, and the Getter then raises Missing. `output` returns what other workers get from this worker.
    Every error from `start` and `run` goes through `filter` before the dependency engine handles it.

    `constant` means that the manifold has no inputs, and that its output never changes. Then the dependency engine does
    not call `run`, so thousands of such manifolds cost little.
    """

    start: Callable[[Getter], Worker]
    inputs: tuple[str, ...] = ()
    output: Callable[[Any], object] = field(default=lambda worker: worker)
    filter: Filter = field(default=lambda error: error)
    constant: bool = False


Manifolds = Mapping[str, Manifold]


def check(manifolds: Manifolds) -> None:
    """Raise EngineError if an input is not in the table, or if manifolds depend on each other in a cycle."""
    for name, manifold in manifolds.items():
        unknown = sorted(set(manifold.inputs) - set(manifolds))
        if unknown:
            raise EngineError(f"{name} depends on {', '.join(unknown)}, which is not a known manifold")
    try:
        graphlib.TopologicalSorter({name: manifold.inputs for name, manifold in manifolds.items()}).prepare()
    except graphlib.CycleError as error:
        cycle = reversed(error.args[1])  # graphlib lists each input before the manifold that needs it.
        raise EngineError(f"dependency cycle: {' -> '.join(cycle)}") from None
