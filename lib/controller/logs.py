"""Logging for controllerd and agentd: one line on stderr per event."""

from __future__ import annotations

import logging
from typing import Final

from dbaccessor.support import log_stream
from dbaccessor.support.sanitize import PlainFormatter

FORMATTER: Final = PlainFormatter("%(asctime)s.%(msecs)03dZ %(levelname)s %(name)s: %(message)s", "%Y-%m-%dT%H:%M:%S")
_OWN_PACKAGES: Final = ("controller", "controllerd", "dbaccessor")


def start(level: str) -> None:
    logging.basicConfig(level=level.upper(), handlers=[log_stream.start(FORMATTER)])


def protect() -> None:
    """Pin the levels and handlers of our existing loggers, so that a plugin cannot change them through `logging`."""
    handlers = tuple(logging.root.handlers)
    loggers = [
        logger
        for name, logger in logging.root.manager.loggerDict.items()
        if isinstance(logger, logging.Logger) and name.partition(".")[0] in _OWN_PACKAGES
    ]
    levels = {logger.name: logger.getEffectiveLevel() for logger in loggers}

    class Protected(logging.Logger):
        def isEnabledFor(self, level: int) -> bool:
            return level >= levels[self.name]

        def handle(self, record: logging.LogRecord) -> None:
            for handler in handlers:
                handler.handle(record)

    for logger in loggers:
        logger.__class__ = Protected
