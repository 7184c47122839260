"""Runs the command in HA_CONTROLLER_NOTIFY to request a hook when controllerd has an update for the charm."""

from __future__ import annotations

import asyncio
import logging

log = logging.getLogger("controllerd")

_NOTIFY_PAUSE_SECONDS = 2.0
_NOTIFY_LIMIT_SECONDS = 120.0


class Notifier:
    """Runs the command, if there is one, after `ask`. Runs are serialized, with a pause after each."""

    def __init__(self, command: list[str]) -> None:
        self._command = command
        self._due = asyncio.Event()

    def ask(self) -> None:
        self._due.set()

    async def run(self) -> None:
        if not self._command:
            return
        while True:
            await self._due.wait()
            self._due.clear()
            await self._run_command()
            # Pause, so that a burst of changes, for example of the members' roles, requests only one more hook.
            await asyncio.sleep(_NOTIFY_PAUSE_SECONDS)

    async def _run_command(self) -> None:
        try:
            process = await asyncio.create_subprocess_exec(
                *self._command, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.DEVNULL
            )
        except OSError as error:
            log.warning(
                "cannot run %s: %s; the next update-status hook will pick up the change", self._command[0], error
            )
            return
        try:
            async with asyncio.timeout(_NOTIFY_LIMIT_SECONDS):
                status = await process.wait()
            if status:
                log.warning(
                    "%s exited with status %d; the next update-status hook will pick up the change",
                    self._command[0],
                    status,
                )
        except TimeoutError:
            log.warning("%s took more than %g s", self._command[0], _NOTIFY_LIMIT_SECONDS)
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
