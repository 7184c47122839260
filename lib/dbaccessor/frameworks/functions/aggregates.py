"""Constant-memory aggregates. Each implements sqlite3's `step` and `finalize` protocol."""

from __future__ import annotations

import math
from collections.abc import Callable


class Variance:
    """The variance of a population or of a sample. It skips NULL, and is NULL if too few values remain.

    The sums are exact, because rounded ones would suffer cancellation if the values are large and close together.
    """

    def __init__(self, *, of_sample: bool) -> None:
        self._of_sample = of_sample
        self._count = 0
        # Every float is a whole number divided by a power of two. The sums count in units of 1 / _scale.
        self._scale = 1
        self._sum = 0
        self._sum_of_squares = 0

    def step(self, value: object) -> None:
        if value is None:
            return
        if not isinstance(value, int | float):
            raise TypeError("the values must be numbers")
        numerator, denominator = value.as_integer_ratio()
        if denominator > self._scale:
            factor = denominator // self._scale
            self._sum *= factor
            self._sum_of_squares *= factor * factor
            self._scale = denominator
        units = numerator * (self._scale // denominator)
        self._count += 1
        self._sum += units
        self._sum_of_squares += units * units

    def finalize(self) -> float | None:
        degrees_of_freedom = self._count - 1 if self._of_sample else self._count
        if degrees_of_freedom < 1:
            return None
        spread = self._count * self._sum_of_squares - self._sum**2
        return spread / (self._count * degrees_of_freedom * self._scale**2)


class StandardDeviation(Variance):
    def finalize(self) -> float | None:
        variance = super().finalize()
        return None if variance is None else math.sqrt(variance)


class Bitwise:
    """Combines all integers with one operator. It skips NULL."""

    def __init__(self, combine: Callable[[int, int], int]) -> None:
        self._combine = combine
        self._bits: int | None = None

    def step(self, value: object) -> None:
        if value is None:
            return
        if not isinstance(value, int):
            raise TypeError("the values must be integers")
        self._bits = value if self._bits is None else self._combine(self._bits, value)

    def finalize(self) -> int | None:
        return self._bits


class FirstValue:
    def __init__(self) -> None:
        self._values: list[object] = []

    def step(self, value: object) -> None:
        if not self._values:
            self._values.append(value)

    def finalize(self) -> object:
        return self._values[0] if self._values else None
