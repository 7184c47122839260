"""The log of controllerd and agentd: one line on stderr for each event."""

from __future__ import annotations

import logging
from typing import Final

from dbaccessor.support.sanitize import PlainFormatter

FORMATTER: Final = PlainFormatter("%(asctime)s.%(msecs)03dZ %(levelname)s %(name)s: %(message)s", "%Y-%m-%dT%H:%M:%S")
_OURS: Final = ("controller", "controllerd", "dbaccessor")


def start(level: str) -> None:
    handler = logging.StreamHandler()
    handler.setFormatter(FORMATTER)
    logging.basicConfig(level=level.upper(), handlers=[handler])


def protect() -> None:
    """Let our present loggers keep their level and handlers, however a plugin configures `logging` later."""
    handlers = tuple(logging.root.handlers)
    ours = [
        logger
        for name, logger in logging.root.manager.loggerDict.items()
        if isinstance(logger, logging.Logger) and name.partition(".")[0] in _OURS
    ]
    levels = {logger.name: logger.getEffectiveLevel() for logger in ours}

    class Protected(logging.Logger):
        def isEnabledFor(self, level: int) -> bool:
            return level >= levels[self.name]

        def handle(self, record: logging.LogRecord) -> None:
            for handler in handlers:
                handler.handle(record)

    for logger in ours:
        logger.__class__ = Protected
