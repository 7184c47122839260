"""Words the log of a standalone member. It shares most of its code with the charm, whose members are controllers."""

from __future__ import annotations

import logging

from dbaccessor import status


class MemberFormatter(logging.Formatter):
    """Calls members "members". Below the level of a warning, raft's names stay, because they tell nodes apart."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        text = super().formatMessage(record)
        return status.in_member_words(text) if record.levelno >= logging.WARNING else status.with_noun(text, "member")
