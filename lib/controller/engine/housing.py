"""Flags, and a decorator that makes a manifold run only while all of its flags are true.

A flag is a worker whose output is a yes-or-no condition. A flag never changes its value. Instead, it exits when the
value is out of date, and the dependency engine stops every worker that depends on it and starts a new flag. Workers
that depend on flags therefore run only while those flags are true, without having to watch them.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Protocol, runtime_checkable

from controller.engine.manifold import Getter, Manifold, Missing, Worker

type Decorator = Callable[[Manifold], Manifold]


@runtime_checkable
class Flag(Protocol):
    def check(self) -> bool:
        """Return the flag's value, which stays the same for the lifetime of the flag's worker."""
        ...


def if_all(*flags: str) -> Decorator:
    """Return a decorator that makes a manifold run only while each of these flag manifolds is running and true."""

    def decorate(manifold: Manifold) -> Manifold:
        def start(get: Getter) -> Worker:
            for name in flags:
                if not get(name, Flag).check():  # type: ignore[type-abstract]
                    raise Missing(f"{name} is false")
            return manifold.start(get)

        extra_inputs = tuple(name for name in flags if name not in manifold.inputs)
        return dataclasses.replace(manifold, inputs=(*manifold.inputs, *extra_inputs), start=start)

    return decorate
