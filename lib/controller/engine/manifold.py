"""What the dependency engine knows about a worker: how to start it, which inputs it needs, and what its end means.

The words and semantics are those of Juju's dependency engine (juju/worker, package dependency), on asyncio. A worker is
one object with `async run()`, and cancellation stops it. The error that ends a worker says what happens next.
"""

from __future__ import annotations

import graphlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

_T = TypeVar("_T")


class Worker(Protocol):
    """An object whose method `run` does the work. `run` ends when the work is done, after an error, or if cancelled.

    The worker's resources, such as files and tasks, exist only while `run` is running.
    """

    async def run(self) -> None: ...


class EngineError(Exception):
    """A mistake in a table of manifolds: a name that exists twice, a cycle, or an input that is not in the table."""


class Missing(Exception):
    """Raised by start or run: an input is not available. The worker stays stopped until one of its inputs changes."""


class Bounce(Exception):
    """Raised by `run` to ask for a restart after a short delay (`Delays.bounce`). This is not a failure."""


class Uninstall(Exception):
    """Raised by start or run: this dependency engine does not need the manifold any more."""


class Getter(Protocol):
    """Returns the outputs of a manifold's declared inputs. It is valid only during the manifold's `start`."""

    def __call__(self, name: str, kind: type[_T]) -> _T:
        """Return the output of the input `name`. Raises Missing if its worker does not run or offers no `kind`."""
        ...


# Translates a worker's error before the dependency engine handles it. If it returns None, the worker counts as finished
# normally.
Filter = Callable[[Exception], Exception | None]


@dataclass(frozen=True)
class Manifold:
    """Tells the dependency engine how to start one worker, and which other workers it needs as inputs.

    `start` creates the worker and must not wait: slow work belongs in `run`. The dependency engine calls `start` even
    if inputs are missing, and the Getter then raises Missing. `output` returns what other workers get from this worker.
    Every error of `start` and `run` goes through `filter` before the dependency engine handles it.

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
    """Raise EngineError if an input is not in the table, or if manifolds need one another in a cycle."""
    for name, manifold in manifolds.items():
        unknown = sorted(set(manifold.inputs) - set(manifolds))
        if unknown:
            raise EngineError(f"{name} depends on {', '.join(unknown)}, which is not a known manifold")
    try:
        graphlib.TopologicalSorter({name: manifold.inputs for name, manifold in manifolds.items()}).prepare()
    except graphlib.CycleError as error:
        cycle = reversed(error.args[1])  # graphlib lists each input before the manifold that needs it.
        raise EngineError(f"dependency cycle: {' -> '.join(cycle)}") from None
