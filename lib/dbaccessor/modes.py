"""The three modes in which a member runs, and the table of the safety rules that differ between them.

Code should call `ControllerConf.has_rule`, and use `ControllerConf.mode` only to word messages.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Final


class Mode(enum.Enum):
    """How a member is run. This depends on who writes controller.conf."""

    CHARM = "charm"  # The charm writes the file, and controllerd is the member.
    IN_PROCESS = "in-process"  # A program calls `ownconf.write`, and runs `DbAccessor`.
    STANDALONE = "standalone"  # `dbaccessor.connect` or `serve` runs the member as a separate process.

    @property
    def noun(self) -> str:
        """The term for a member in messages. Code that does not know the mode uses "member", which always fits."""
        return "member" if self is Mode.STANDALONE else "controller"


class Rule(enum.Enum):
    """A rule that applies only in some modes."""

    # The member list cannot contain host names or ports.
    IP_ADDRESSES_ONLY = enum.auto()
    # Members and backups with the same cluster name belong to the same cluster. Otherwise the cluster id must match
    # too.
    NAME_IDENTIFIES_CLUSTER = enum.auto()
    # A member can join even if the leader's controller.conf does not list it.
    CERTIFICATE_PERMITS_JOIN = enum.auto()
    # A member that reports having no data holds no acknowledged writes. Otherwise its disk might just be unmounted.
    TRUST_EMPTY_MEMBERS = enum.auto()
    # Members follow each other to new addresses, and reject a second process that has the same member's data.
    FOLLOW_MOVED_MEMBERS = enum.auto()
    # A single member whose list has been extended does not start until the new members respond.
    AWAIT_NEW_MEMBERS = enum.auto()
    # A member is not ready while the cluster is split. A single member that bootstrapped its cluster stops its node if
    # another cluster counts it as a member. The charm reports a split in the unit status instead.
    REPORT_SPLIT = enum.auto()
    # A restored or recovered member checks with the others before its data replaces theirs.
    TENTATIVE_RESTORE = enum.auto()
    # A restore or recovery requires `--force` if a listed member is running but refuses to report whether it is
    # serving.
    REFUSAL_BLOCKS_RECOVERY = enum.auto()
    # Deleting a member from the list does not allow another to continue alone. It must be marked as departed.
    COUNT_UNLISTED_MEMBERS = enum.auto()
    # Members stop contacting an address that is no longer listed, provided that no node has joined from it.
    FORGET_UNLISTED_ADDRESSES = enum.auto()
    # A member without data adopts the id that the leader has recorded for its address, because it may have moved there.
    # It gets a new Dqlite id, so it does not inherit a vote.
    TAKE_ID_FROM_LEADER = enum.auto()
    # A new member does not join through a member or leader that is shutting down. If that cluster never restarted, the
    # new member would wait for it indefinitely.
    AVOID_STOPPING_MEMBERS = enum.auto()


RULES: Final[Mapping[Rule, tuple[Mode, ...]]] = {
    # The charm generates a random cluster name, signs only its own units' certificates, and keeps controller.conf on
    # the same disk as the data.
    Rule.IP_ADDRESSES_ONLY: (Mode.CHARM,),
    Rule.NAME_IDENTIFIES_CLUSTER: (Mode.CHARM,),
    Rule.CERTIFICATE_PERMITS_JOIN: (Mode.CHARM,),
    Rule.TRUST_EMPTY_MEMBERS: (Mode.CHARM,),
    # Without Juju, each member's list is written by hand. It may be outdated, or list another cluster's members.
    Rule.FOLLOW_MOVED_MEMBERS: (Mode.IN_PROCESS, Mode.STANDALONE),
    Rule.AWAIT_NEW_MEMBERS: (Mode.IN_PROCESS, Mode.STANDALONE),
    Rule.REPORT_SPLIT: (Mode.IN_PROCESS, Mode.STANDALONE),
    Rule.TENTATIVE_RESTORE: (Mode.IN_PROCESS, Mode.STANDALONE),
    Rule.REFUSAL_BLOCKS_RECOVERY: (Mode.IN_PROCESS, Mode.STANDALONE),
    # The `members` argument may omit ids, and members that were added by commands.
    Rule.COUNT_UNLISTED_MEMBERS: (Mode.STANDALONE,),
    Rule.FORGET_UNLISTED_ADDRESSES: (Mode.STANDALONE,),
    Rule.TAKE_ID_FROM_LEADER: (Mode.STANDALONE,),
    # A member briefly outlives its program, so a new cluster can encounter the previous one at the same addresses.
    Rule.AVOID_STOPPING_MEMBERS: (Mode.STANDALONE,),
}

# `serve` on a unit's directory keeps the charm's mode, but its list comes from `members`, so these rules also apply.
RULES_OF_A_PARTIAL_LIST: Final = (Rule.COUNT_UNLISTED_MEMBERS, Rule.FORGET_UNLISTED_ADDRESSES)
