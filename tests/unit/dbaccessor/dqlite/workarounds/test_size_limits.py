"""How much a transaction may change."""

from __future__ import annotations

import pytest

from dbaccessor import errors
from dbaccessor.dqlite.raft import protocol
from dbaccessor.dqlite.workarounds import size_limits


@pytest.mark.parametrize(("latency_ms", "mib"), [(1, 120), (60, 120), (61, 122), (240, 480), (1000, 480)])
def test_the_limit_grows_with_the_latency_and_fits_into_one_message(latency_ms: int, mib: int):
    assert size_limits.for_commit(latency_ms, alone=False) == mib << 20 < protocol.MAX_PAYLOAD


def test_the_error_names_the_limit():
    told = str(errors.from_failure(errors.TOO_LARGE, "constraint failed", changes=True))

    for size in (
        size_limits.for_commit(1, alone=False),
        size_limits.COMMIT_BYTES_PER_LATENCY_MS,
        size_limits.MAX_COMMIT_BYTES,
    ):
        assert f" {int(size) >> 20} MiB" in told
