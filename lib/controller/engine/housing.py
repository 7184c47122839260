"""Flags, and a decorator that makes a manifold run only while all of its flags say yes. Plain data.

A flag is a worker whose output answers one question. A flag never changes its answer: it ends when the answer is out
of date. The dependency engine then stops every worker that depends on the flag, and starts a new flag. So a worker that
depends on flags runs only while their answers are yes, and does not have to watch them.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Protocol, runtime_checkable

from controller.engine.manifold import Getter, Manifold, Missing, Worker

Decorator = Callable[[Manifold], Manifold]


@runtime_checkable
class Flag(Protocol):
    def check(self) -> bool:
        """Return the flag's answer, yes or no. It stays the same as long as the flag's worker lives."""
        ...


def if_all(*flags: str) -> Decorator:
    """Return a decorator that makes a manifold run only while each of these flag manifolds runs and says yes."""

    def house(manifold: Manifold) -> Manifold:
        def start(get: Getter) -> Worker:
            for name in flags:
                if not get(name, Flag).check():  # type: ignore[type-abstract]
                    raise Missing(f"{name} is false")
            return manifold.start(get)

        added = tuple(name for name in flags if name not in manifold.inputs)
        return dataclasses.replace(manifold, inputs=(*manifold.inputs, *added), start=start)

    return house
