"""Decides whether something was fast enough, on a machine that may itself be slow at the moment.

Promised times hold for a machine of the usual speed. If a limit is exceeded, the speed of the machine is measured at
that moment, and the limit is extended in proportion.
"""

from __future__ import annotations

from collections.abc import Callable

from demo import pace


def quick_enough(took: float, limit: float, slowness: Callable[[], float] = pace.slowness) -> tuple[bool, str]:
    """Return whether `took` is within the limit, and a remark on the machine's speed, or "" if that did not matter.

    Both times must have the same unit.
    """
    if took <= limit:
        return True, ""
    slower = slowness()
    return took <= limit * slower, f"; this machine takes {slower:.1f} times as long as usual for everything"
