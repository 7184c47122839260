"""demo.allowance: time limits scale with the speed of the machine."""

from __future__ import annotations

import pytest
from demo.allowance import quick_enough


@pytest.mark.parametrize(
    ("took", "slowness", "ok", "remark"),
    [
        (9.9, 3.0, True, ""),
        (10.0, 1.0, True, ""),
        (12.6, 2.0, True, "; this machine takes 2.0 times as long as usual for everything"),
        (12.6, 1.0, False, "; this machine takes 1.0 times as long as usual for everything"),
        (21.0, 2.0, False, "; this machine takes 2.0 times as long as usual for everything"),
    ],
)
def test_limit_scales_with_the_slowness_of_the_machine(took: float, slowness: float, ok: bool, remark: str):
    assert quick_enough(took, 10.0, lambda: slowness) == (ok, remark)
