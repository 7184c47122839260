"""Runs an agent's two workers, `Caller` and `Updater`, and writes their state to a file."""

from __future__ import annotations

import asyncio
import logging
import os
import random
from pathlib import Path
from typing import Any, Final

import msgspec

from controller.api import connection, dial
from controller.api.agent import agent_conf
from controller.api.agent.agent_conf import AgentConf, BadAgentConf
from controller.api.agent.caller import Caller, Timeouts
from controller.api.agent.conf_file import AgentConfFile
from controller.api.agent.updater import Updater
from controller.api.connection import Connection
from controller.api.dial import Pace
from controller.api.scopes import HostPort

log = logging.getLogger(__name__)

SCHEMA: Final = 1
STATE_FILE: Final = "agentd-state.json"

# Interval and timeout of pings. The connection to a frozen controller ends within twice this time. A shorter interval
# would cost each controller more pings, because every agent sends them.
_PING_SECONDS = 5.0
_POLL_SECONDS = 0.2


async def connect(address: HostPort, conf: AgentConf) -> Connection:
    """Open a connection for the agent's model, without logging in. Trust only the CA certificates in agent.conf."""
    try:
        context = connection.client_context(conf.cacert)
    except ValueError as error:
        raise BadAgentConf(f"cacert: {error}; {agent_conf.new_file_for(conf)}") from error
    model_uuid = conf.model.removeprefix("model-")
    return await connection.connect(address, context, model_uuid=model_uuid, ping_seconds=_PING_SECONDS)


class Agent:
    """The agent configured by one agent.conf. It writes its state to `state_path`, for operators and tests to read."""

    def __init__(
        self,
        conf_path: Path,
        state_path: Path | None = None,
        *,
        pace: Pace = dial.AGENT,
        patience: Timeouts | None = None,
        rng: random.Random | None = None,
    ) -> None:
        self._state_path = state_path or conf_path.with_name(STATE_FILE)
        file = AgentConfFile(conf_path)
        self.caller = Caller(file, connect, pace=pace, patience=patience, rng=rng)
        self.updater = Updater(file, self.caller, connect, pace=pace, rng=rng)

    async def run(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                for worker in (self.caller.run(), self.updater.run(), self._write_state_file()):
                    group.create_task(worker)
        finally:
            self._state_path.unlink(missing_ok=True)

    def report(self) -> dict[str, Any]:
        return {"schema": SCHEMA, "pid": os.getpid(), "caller": self.caller.report(), "updater": self.updater.report()}

    async def _write_state_file(self) -> None:
        """Rewrite the state file whenever the state changes. The file is only informational, so it is not synced."""
        temporary = self._state_path.with_name(f".{self._state_path.name}.new")
        last_written: dict[str, Any] = {}
        while True:
            current = self.report()
            try:
                if current != last_written:
                    temporary.write_bytes(msgspec.json.encode(current) + b"\n")
                    temporary.rename(self._state_path)
                    last_written = current
            except OSError as error:
                log.warning("cannot write %s: %s", self._state_path, error.strerror)
            await asyncio.sleep(_POLL_SECONDS)
