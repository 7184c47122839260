"""Chooses the seeds for the long variants of the tests that compare random content."""

from __future__ import annotations

import itertools
import os
import secrets
import time
from collections.abc import Iterator

CONTENT_SECONDS = float(os.environ.get("HA_CONTROLLER_CONTENT_SECONDS", "60"))


def fresh() -> Iterator[int]:
    """Print and yield the seeds in HA_CONTROLLER_SEEDS, or else consecutive new ones for CONTENT_SECONDS."""
    deadline = time.monotonic() + CONTENT_SECONDS
    given = [int(seed) for seed in os.environ.get("HA_CONTROLLER_SEEDS", "").split()]
    first = secrets.randbelow(10**8) * 10  # Even a short run includes what a test does for every tenth seed.
    new = itertools.takewhile(lambda _: time.monotonic() < deadline, itertools.count(first))
    for seed in given or new:
        print(f"HA_CONTROLLER_SEEDS={seed}", flush=True)
        yield seed
