"""The three modes in which a member runs, and the table of the safety rules that differ between them.

Code asks `ControllerConf.has_rule`. It looks at `ControllerConf.mode` only to choose the words of a message.
docs/contribute/member-internals.md shows the same table, and says what each rule does.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Final


class Mode(enum.Enum):
    """How a member is run. The writer of controller.conf determines it."""

    CHARM = "charm"  # The charm writes the file, and controllerd is the member.
    IN_PROCESS = "in-process"  # A program calls `ownconf.write`, and runs `DbAccessor`.
    STANDALONE = "standalone"  # `dbaccessor.connect` or `serve` runs the member as a process of its own.

    @property
    def noun(self) -> str:
        """What a message calls a member. Code that does not know the mode says "member", which is true in all three."""
        return "member" if self is Mode.STANDALONE else "controller"


class Rule(enum.Enum):
    """A rule that holds in some modes only."""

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
    # The charm draws the cluster's name at random, signs only its units' certificates, and keeps controller.conf on
    # the disk that has the data.
    Rule.IP_ADDRESSES_ONLY: (Mode.CHARM,),
    Rule.NAME_IDENTIFIES_CLUSTER: (Mode.CHARM,),
    Rule.CERTIFICATE_PERMITS_JOIN: (Mode.CHARM,),
    Rule.TRUST_EMPTY_MEMBERS: (Mode.CHARM,),
    # Without Juju, people write each member's list. It may be outdated, or name the members of another cluster.
    Rule.FOLLOW_MOVED_MEMBERS: (Mode.IN_PROCESS, Mode.STANDALONE),
    Rule.AWAIT_NEW_MEMBERS: (Mode.IN_PROCESS, Mode.STANDALONE),
    Rule.REPORT_SPLIT: (Mode.IN_PROCESS, Mode.STANDALONE),
    Rule.TENTATIVE_RESTORE: (Mode.IN_PROCESS, Mode.STANDALONE),
    Rule.REFUSAL_BLOCKS_RECOVERY: (Mode.IN_PROCESS, Mode.STANDALONE),
    # The argument `members` may omit ids, and the members that commands have added.
    Rule.COUNT_UNLISTED_MEMBERS: (Mode.STANDALONE,),
    Rule.FORGET_UNLISTED_ADDRESSES: (Mode.STANDALONE,),
    Rule.TAKE_ID_FROM_LEADER: (Mode.STANDALONE,),
    # A member outlives its program for a moment, so a new cluster can meet the last one at the same addresses.
    Rule.AVOID_STOPPING_MEMBERS: (Mode.STANDALONE,),
}

# `serve` on a unit's directory keeps the charm's mode. But its list comes from `members`, so these rules hold as well.
RULES_OF_A_PARTIAL_LIST: Final = (Rule.COUNT_UNLISTED_MEMBERS, Rule.FORGET_UNLISTED_ADDRESSES)
