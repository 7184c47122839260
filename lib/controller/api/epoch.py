"""Compares a controller's epoch with the newest one that an agent or client has seen. Pure.

A cluster's epoch increases when the cluster continues without some of its controllers. A controller with an older epoch
has been left behind, but does not know it yet. If two controllers have epochs with the same number but different tags,
they belong to rival clusters. There is no way to tell which one is right, so the agent or client stays with the epoch
it knows.
"""

from __future__ import annotations

from dbaccessor.epoch import Epoch


def render(epoch: Epoch) -> str:
    return f"{epoch.number}:{epoch.tag}"


def parse(text: str) -> Epoch | None:
    """Parse an epoch that is written as "number:tag". Return None for any other text."""
    number, colon, tag = text.partition(":")
    if not (colon and tag and number.isascii() and number.isdigit()):
        return None
    return Epoch(int(number), tag)


def is_newer(known: Epoch | None, offered: Epoch | None) -> bool:
    """Return whether a controller offers a newer epoch than the newest known one."""
    return _number(offered) > _number(known)


def reason_to_reject(known: Epoch | None, offered: Epoch | None) -> str | None:
    """Return why a controller that offers this epoch must not be used, or None if it may be used."""
    if known == offered or is_newer(known, offered) or not _number(known):
        return None
    if _number(known) == _number(offered):
        return (
            f"it belongs to a rival cluster with epoch {_number(known)}: compare `hactl status -v` on all controllers"
        )
    return f"it is outdated: it has epoch {_number(offered)}, but epoch {_number(known)} has already been seen"


def _number(epoch: Epoch | None) -> int:
    return 0 if epoch is None else epoch.number
