"""The three modes in which a member runs, and the table of the safety rules that differ between them.

Code should call `ControllerConf.has_rule`, and use `ControllerConf.mode` only to word messages.
docs/contribute/member-internals.md has the same table, and explains each rule.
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

    IP_ADDRESSES_ONLY = enum.auto()
    NAME_IDENTIFIES_CLUSTER = enum.auto()
    CERTIFICATE_PERMITS_JOIN = enum.auto()
    TRUST_EMPTY_MEMBERS = enum.auto()
    FOLLOW_MOVED_MEMBERS = enum.auto()
    AWAIT_NEW_MEMBERS = enum.auto()
    REPORT_SPLIT = enum.auto()
    TENTATIVE_RESTORE = enum.auto()
    REFUSAL_BLOCKS_RECOVERY = enum.auto()
    COUNT_UNLISTED_MEMBERS = enum.auto()
    FORGET_UNLISTED_ADDRESSES = enum.auto()
    TAKE_ID_FROM_LEADER = enum.auto()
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
