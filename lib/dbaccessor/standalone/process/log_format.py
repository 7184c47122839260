"""Formats the log of a standalone member."""

from __future__ import annotations

import logging

from dbaccessor import status


class MemberFormatter(logging.Formatter):
    """Replaces raft names with member ids from WARNING up. Lower levels keep them, because they distinguish nodes."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        text = super().formatMessage(record)
        return status.without_node_ids(text, "member") if record.levelno >= logging.WARNING else text
