"""Formats the log of a standalone member."""

from __future__ import annotations

import logging

from dbaccessor import status


class MemberFormatter(logging.Formatter):
    """Names a member by its id in warnings. Below that level, raft's names stay, because they tell nodes apart."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        text = super().formatMessage(record)
        return status.without_node_ids(text, "member") if record.levelno >= logging.WARNING else text
