"""agentd, a machine's agent, which stays connected to a controller and stores the controllers' addresses.

agentd is not a controller and does not use Dqlite. Its two workers are in `lib/controller/api/agent/`, and
docs/reference/files.md describes the files in its state directory. Without an agent.conf, it waits for one.

agentd runs in the foreground under a service manager, logs to stderr, and exits with

| status | meaning |
|---|---|
| 0 | stopped by a signal (SIGTERM, SIGINT); with --status: connected |
| 1 | a restart may help, or agentd does not know which machine this is; the log has the reason |
| 2 | usage error |
| 5 | with --status: not connected to a controller, or agentd is not running; the output says which |
| 75 | another agentd is using this state directory |
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import signal
import sys
from pathlib import Path
from typing import Any

import msgspec

from controller import __version__, local_machine, logs
from controller.api.agent.agent_conf import FILE_NAME
from controller.api.agent.runner import STATE_FILE, Agent
from dbaccessor.state import directory_lock
from dbaccessor.support import decoding, exits

log = logging.getLogger("agentd")

_LOCK = "agentd.lock"
_UNREACHABLE = 5
_ALREADY_RUNNING = 75


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="agentd", description="Run the agent for a machine.")
    parser.add_argument(
        "--state-dir", type=Path, metavar="DIR", help=f"the state directory (default: {local_machine.STATE_DIR})"
    )
    parser.add_argument(
        "--agent-conf",
        type=Path,
        metavar="PATH",
        help=f"the configuration file (default: {FILE_NAME} in the state directory)",
    )
    parser.add_argument("--log-level", default="info", choices=["debug", "info", "warning", "error"])
    parser.add_argument(
        "--status", action="store_true", help="print the connection status of the running agentd as JSON"
    )
    options = parser.parse_args(arguments)
    conf_dir = None if options.agent_conf is None else options.agent_conf.parent
    state_dir: Path = options.state_dir or conf_dir or local_machine.STATE_DIR
    if options.status:
        return _print_status(state_dir)
    logs.start(options.log_level)
    exits.enable()
    try:
        with directory_lock.sole_owner(state_dir, _LOCK):
            _run_until_signal(state_dir, options.agent_conf or state_dir / FILE_NAME)
    except directory_lock.Owned as error:
        log.error("%s", error)
        return _ALREADY_RUNNING
    except (local_machine.Unknown, OSError) as error:
        log.error("%s", error)
        return 1
    except BaseExceptionGroup as group:
        for member in group.exceptions:
            log.error("agentd is exiting: %s", member, exc_info=member)
        return 1
    return 0


def _run_until_signal(state_dir: Path, agent_conf: Path) -> None:
    log.info("agentd %s, %s", __version__, agent_conf)
    needs_machine = (state_dir / local_machine.MACHINE).exists() or not agent_conf.exists()
    machine = local_machine.read_machine(state_dir) if needs_machine else None
    asyncio.run(_run(Agent(agent_conf, state_dir / STATE_FILE), state_dir, machine))


async def _run(agent: Agent, state_dir: Path, machine: local_machine.Machine | None) -> None:
    exits.watch_loop(asyncio.get_running_loop())
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    # `introduce` writes our pid to agentd.json. Install the handlers first, because a reader of that file may signal us
    # immediately.
    if machine is not None:
        local_machine.introduce(state_dir, machine)
        log.info("machine %d of model %s (%s)", machine.number, machine.model, machine.uuid)
    async with asyncio.TaskGroup() as group:
        agent_task = group.create_task(agent.run())
        await stop.wait()
        log.info("received a stop signal")
        agent_task.cancel()


def _print_status(state_dir: Path) -> int:
    if not directory_lock.is_owned(state_dir, _LOCK):
        print(f"agentd is not running in {state_dir}", file=sys.stderr)
        return _UNREACHABLE
    try:
        text = (state_dir / STATE_FILE).read_bytes()
        connected = decoding.from_json(text, dict[str, Any])["caller"]["connected"]
    except (OSError, msgspec.DecodeError, KeyError, TypeError):
        print(f"agentd has not written {STATE_FILE} in {state_dir} yet; try again", file=sys.stderr)
        return _UNREACHABLE
    sys.stdout.buffer.write(text)
    return 0 if connected else _UNREACHABLE


if __name__ == "__main__":
    raise SystemExit(main())
