"""Pure functions that turn the difference between two cluster or controller states into events.

The database stores the last recorded state, called the *baseline*. Each change is therefore recorded once, no matter
which controller detects it or how often that controller restarts.
"""

from __future__ import annotations

import datetime
import re
from collections.abc import Iterator
from typing import Final

import msgspec

from controller.domain.history import events
from controller.domain.history.events import Event, Kind
from dbaccessor.epoch import Epoch
from dbaccessor.state.identity import controller_of
from dbaccessor.support import natural_order

_ASIDE: Final = re.compile(r"-(\d{8}T\d{6}Z)")


class ClusterState(msgspec.Struct, frozen=True):
    """The cluster's epoch, leader and members, as seen by the leader.

    `roles` is keyed by Raft name. `is_forced` means that the leader began this epoch with a forced reconfiguration.
    `tenure` changes when the same controller regains the leadership.
    """

    epoch: Epoch
    leader: str
    roles: dict[str, str]
    is_forced: bool = False
    tenure: str = ""


class ControllerState(msgspec.Struct, frozen=True):
    """The state of one controller whose changes are recorded.

    `code` is the charm's digest of its code and options. `certificates` maps each file name to a description.
    """

    version: str
    code: str
    certificates: dict[str, str]
    aside: tuple[str, ...]


def of_cluster(before: ClusterState | None, after: ClusterState) -> Iterator[Event]:
    if before is None:
        members = ", ".join(natural_order.sort(map(controller_of, after.roles)))
        yield events.new(Kind.EPOCH, f"the history begins in epoch {after.epoch.number}, with controller {members}")
    elif before.epoch != after.epoch:
        cause = f": forced reconfiguration to controller {after.leader} alone" if after.is_forced else ""
        yield events.new(Kind.EPOCH, f"epoch {after.epoch.number} began{cause}")
    if before is None or before.leader != after.leader:
        former = "" if before is None else f", after controller {before.leader}"
        yield events.new(Kind.LEADER, f"controller {after.leader} leads{former}")
    elif before.tenure != after.tenure:
        yield events.new(Kind.LEADER, f"controller {after.leader} leads again")
    if before is None:
        return
    for name in natural_order.sort(before.roles.keys() - after.roles.keys()):
        if before.epoch != after.epoch and controller_of(name) in map(controller_of, after.roles):
            continue  # A restore has given this controller a new node.
        verb = "left" if before.epoch == after.epoch else "was dropped"
        yield events.new(Kind.MEMBER, f"controller {controller_of(name)} {verb}")
    for name in natural_order.sort(after.roles):
        role = after.roles[name]
        old_role = before.roles.get(name)
        if old_role is None:
            yield events.new(Kind.MEMBER, f"controller {controller_of(name)} joined as a {role}")
        elif old_role != role:
            yield events.new(Kind.ROLE, f"controller {controller_of(name)} is now a {role} (was a {old_role})")


def of_controller(controller_id: str, before: ControllerState | None, after: ControllerState) -> Iterator[Event]:
    name = f"controller {controller_id}"
    if before is None or before.version != after.version:
        yield events.new(Kind.REFRESH, f"{name} runs {after.version}" + (f", after {before.version}" if before else ""))
    elif before.code != after.code:
        yield events.new(Kind.REFRESH, f"{name} runs changed code or options, still version {after.version}", "Juju")
    old_certificates = before.certificates if before is not None else {}
    for file in sorted({*old_certificates, *after.certificates}):
        if old_certificates.get(file) != (description := after.certificates.get(file)):
            change = f"a new {file}: {description}" if description else f"no {file} anymore"
            yield events.new(Kind.CERTIFICATE, f"{name} has {change}")
    for directory in after.aside:
        if before is None or directory not in before.aside:
            yield events.new(
                Kind.ASIDE, f"{name} put its data aside in aside/{directory}", time=_parse_aside_time(directory)
            )


def _parse_aside_time(directory: str) -> datetime.datetime | None:
    try:
        return datetime.datetime.fromisoformat(match[1]) if (match := _ASIDE.search(directory)) else None
    except ValueError:
        return None
