"""A unit's agent: boots the unit's host, runs hooks one at a time, retries failed hooks and stops with the unit."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from localjuju import charm_files, tool_wire
from localjuju import home as homes
from localjuju.debug_log import DebugLog
from localjuju.hooks import tools
from localjuju.hooks.context import ActionRun, HookContext, ToolError
from localjuju.hosts import tool_files
from localjuju.hosts.host import Host, HostFailed
from localjuju.server import hook_run
from localjuju.state import events
from localjuju.state.entities import Unit
from localjuju.state.model import Model, Refused


@dataclass
class Job:
    """An action or juju-exec command that is queued to run between hooks."""

    action: ActionRun | None
    command: str
    done: asyncio.Future[tuple[int, str, str]]
    task_id: str = ""  # Only a command from `juju exec` has one.
    timeout_seconds: float = 0.0  # As in Juju, this limits a command from `juju exec`, but never an action.
    out: list[str] = field(default_factory=list)
    err: list[str] = field(default_factory=list)


# Juju sets these messages before the hook runs.
_MAINTENANCE = {
    "install": "installing charm software",
    "stop": "stopping charm software",
    "remove": "cleaning up prior to charm deletion",
}
_MAX_JOBS = 100
_UNREACHABLE = "connection is shut down"


class _HostDown(Exception):
    """A hook or job did not finish because its host was killed."""


class Agent:
    """Runs one unit and owns its host. run() returns once the unit has been removed cleanly."""

    def __init__(self, model: Model, unit: Unit, host: Host, log: DebugLog) -> None:
        self.unit = unit
        self.host = host
        self.is_paused = False
        self._model = model
        self._log = log
        self._tools = tools.Tools(log)
        self._poked = asyncio.Event()
        self._jobs: deque[Job] = deque()
        self._context: HookContext | None = None
        self._failures = 0
        self._retry_at = 0.0
        self._reboot_requested = False

    def poke(self) -> None:
        """Wake the agent, because the model has changed."""
        self._poked.set()

    def retry_now(self) -> None:
        self._retry_at = 0.0
        self.poke()

    def submit(self, job: Job) -> None:
        """Queue a job. Raises Refused if the queue is full."""
        if len(self._jobs) >= _MAX_JOBS:
            raise Refused(f"{_MAX_JOBS} actions and commands are queued on {self.unit.name} already")
        self._jobs.append(job)
        self.poke()

    async def run(self) -> None:
        """Boot and serve the unit until it is removed; boot again whenever the host goes down."""
        try:
            if not self.host.charm_folder.exists() and not await self._wait_for_machine():
                return
            while True:
                await self._boot()
                work = asyncio.create_task(self._work())
                down = asyncio.create_task(self.host.wait_down())
                try:
                    await asyncio.wait({work, down}, return_when=asyncio.FIRST_COMPLETED)
                finally:
                    await stop(work, down)
                if self.unit.seen.removed:
                    return
                if not work.cancelled() and (error := work.exception()) is not None:
                    raise error
                self.unit.alive = False
                self._log.add(self.unit.name, "WARNING", "machine", "host went down; booting it again")
                await self.host.kill()
                self.unit.seen.reboot()
                self._reboot_requested = False
        finally:
            self.unit.alive = False
            for job in self._jobs:
                if not job.done.done():
                    job.done.set_result((1, "", f"ERROR {self.unit.name} went away\n"))

    async def _wait_for_machine(self) -> bool:
        """Wait for the provisioning delay. Return False if the unit is removed first."""
        unit_seconds, settings = self.unit.machine_seconds, self._model.settings
        return await self._delay(lambda: settings.provisioning_seconds if unit_seconds is None else unit_seconds)

    async def _delay(self, seconds: Callable[[], float]) -> bool:
        """Sleep for a duration that may change during the wait. Return False if the unit is removed first."""
        loop = asyncio.get_running_loop()
        start_time = loop.time()
        while not self.unit.dying and (deadline := start_time + seconds()) > loop.time():
            self._poked.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    await self._poked.wait()
        return not self.unit.dying

    async def _boot(self) -> None:
        unit, host = self.unit, self.host
        if not host.charm_folder.exists():
            host.charm_folder.parent.mkdir(parents=True, exist_ok=True)
            tool_files.install(host.disk, unit.name, self._model.juju)
            self._install_charm()
        while True:
            try:
                await host.boot()
                break
            except HostFailed as error:
                # Show the failure in the status, and retry the boot.
                unit.agent = self._model.status("error", str(error))
                self._log.add(unit.name, "ERROR", "machine", str(error))
                self._model.touch()
                await asyncio.sleep(1)
        unit.alive = True
        self.is_paused = False
        # As in Juju, an agent claims leadership before its first hook, so leader-elected precedes config-changed.
        self._model.tick_leases(asyncio.get_running_loop().time())
        if not unit.seen.installed:
            unit.workload = self._model.status("waiting", "agent initialising")
        self._idle()

    async def _work(self) -> None:
        server = await tool_wire.serve(homes.listen(self.host.agent_socket), self._answer)
        async with server:
            if not self.unit.seen.installed:
                await self._delay(lambda: self.unit.download_seconds)
            with contextlib.suppress(_HostDown):
                while not self.unit.seen.removed and not self._reboot_requested:
                    self._poked.clear()
                    if not await self._step():
                        await self._wait()

    async def _step(self) -> bool:
        """Run the next hook or job. Return False if there is none."""
        if not self._model.reachable:
            return False
        unit, seen = self.unit, self.unit.seen
        facts = self._model.facts(unit)
        events.stand_down(seen, facts)
        if self._jobs and ((seen.started and not seen.rebooted) or seen.failed or unit.dying):
            await self._run_job(self._jobs.popleft(), facts)
            return True
        hook = events.next_hook(seen, facts)
        if hook is None:
            if unit.dying and not seen.installed:
                seen.removed = True
                return True
            return False
        if seen.failed is not None and asyncio.get_running_loop().time() < self._retry_at:
            return False
        await self._run_hook(hook, facts)
        return True

    async def _wait(self) -> None:
        timeout = None
        if self.unit.seen.failed is not None and self._model.reachable:
            timeout = max(0.01, self._retry_at - asyncio.get_running_loop().time())
        try:
            async with asyncio.timeout(timeout):
                await self._poked.wait()
        except TimeoutError:
            pass

    def _install_charm(self) -> None:
        """Install the application's current charm on the unit."""
        charm_files.install(self._model.apps[self.unit.app].charm, self.host.charm_folder)
        self._model.upgrade(self.unit)

    # Hooks

    async def _run_hook(self, hook: events.Hook, facts: events.Facts) -> None:
        unit, model, settings = self.unit, self._model, self._model.settings
        if hook.kind in _MAINTENANCE:
            unit.workload = model.status("maintenance", _MAINTENANCE[hook.kind])
        if hook.kind in ("install", "upgrade-charm") and unit.charm is not model.apps[unit.app].charm:
            self._install_charm()
        if hook.kind == "storage-attached":
            self.host.attach(model.storages.get(hook.storage_id))
        # Mark the hook as failed until it succeeds, so that it runs again after any interruption.
        unit.seen.failed = hook
        unit.agent = model.status("executing", f"running {hook.name} hook")
        model.touch()
        context = HookContext(_context_id(unit, hook.name), model, unit, facts, hook=hook)
        problem = _problem(await self._execute(context, f"hooks/{hook.name}", settings.hook_seconds))
        self._reboot_requested = bool(context.reboot)
        if context.reboot == "now":
            return  # Nothing is committed, and the same hook runs again after the reboot.
        if problem is None:
            try:
                context.commit()
            except ToolError as error:
                problem = str(error)
        if problem is not None:
            self._failures += 1
            delay = min(settings.retry_seconds * 2 ** (self._failures - 1), settings.max_retry_seconds)
            self._retry_at = asyncio.get_running_loop().time() + delay
            unit.hook_error = f'hook failed: "{hook.name}"'
            unit.error_since = model.clock()
            text = f'hook "{hook.name}" failed: {problem}; trying again in {delay:.0f} s'
            self._log.add(unit.name, "ERROR", "operation", text)
        else:
            self.settle(hook, facts)
        self._idle()

    def settle(self, hook: events.Hook, facts: events.Facts) -> None:
        """Record the hook as done, after it has succeeded or after `resolve --no-retry`."""
        unit = self.unit
        events.commit(unit.seen, hook, facts)
        self._failures, self._retry_at, unit.hook_error = 0, 0.0, ""
        if hook.kind == "install":
            self._model.enter_scope(unit)
        if hook.kind == "relation-broken" and hook.relation_id is not None:
            self._model.leave_relation(unit, hook.relation_id)
        if hook.kind == "storage-detaching":
            self._release_storage(hook.storage_id)
        if hook.kind == "start" and unit.workload.message == _MAINTENANCE["install"]:
            unit.workload = self._model.status("unknown")
        self.poke()

    def _idle(self) -> None:
        self.unit.agent = self._model.status("idle")
        self._model.touch()

    async def _execute(
        self, context: HookContext, dispatch_path: str, timeout_seconds: float, job: Job | None = None
    ) -> int | str:
        """Run the charm's entry point. Return its exit status, or why it did not finish. Raises _HostDown."""
        host, unit = self.host, self.unit
        name = context.hook.name if context.hook else dispatch_path.partition("/")[2]
        entry = "dispatch" if (host.charm_folder / "dispatch").exists() else dispatch_path
        if not (host.charm_folder / entry).exists():
            return 0  # Juju skips hooks that the charm does not implement.

        def on_line(is_error: bool, line: str) -> None:
            self._log.add(unit.name, "WARNING" if is_error else "INFO", name, line)
            if job:
                (job.err if is_error else job.out).append(line)

        env = hook_run.environment(context, host, dispatch_path)
        return await self._run(context, [f"{host.charm_inside}/{entry}"], env, on_line, timeout_seconds)

    async def _run(
        self,
        context: HookContext,
        argv: list[str],
        env: dict[str, str],
        on_line: Callable[[bool, str], None],
        limit: float,
    ) -> int | str:
        """Run a program in the charm directory with this hook context. The result is the same as for _execute."""
        self._context = context
        outcome: int | str
        try:
            process = await self.host.start(argv, env, self.host.charm_inside)
            code = await hook_run.run(process, on_line, limit)
            outcome = f"it took longer than {limit:.0f} s and was killed" if code is None else code
        except HostFailed as error:
            outcome = str(error)
        finally:
            self._context = None
        # A dying host's processes are killed, and new ones fail to start, before `wait_down` returns.
        if outcome != 0 and not self.host.is_up():
            raise _HostDown
        return outcome if isinstance(outcome, str) or self._model.reachable else _UNREACHABLE

    # Actions and juju-exec

    async def _run_job(self, job: Job, facts: events.Facts) -> None:
        if job.done.done():
            return  # The caller is gone.
        try:
            await self._do_job(job, facts)
        finally:
            if not job.done.done():  # The host went down during the job.
                job.done.set_result((1, "", f"ERROR {self.unit.name} went down\n"))

    async def _do_job(self, job: Job, facts: events.Facts) -> None:
        unit, model = self.unit, self._model
        description = f"action {job.action.name}" if job.action else "juju-exec commands"
        unit.agent = model.status("executing", f"running {description}")
        model.touch()
        name = job.action.name if job.action else "juju-exec"
        context = HookContext(_context_id(unit, name), model, unit, facts, action=job.action)
        outcome: int | str
        if job.action:
            outcome = await self._execute(context, f"actions/{job.action.name}", model.settings.hook_seconds, job)
        else:
            outcome = await self._run_command(job, context)
        # As in Juju, a command's writes are committed whatever its exit status, but a failed action's are not.
        if outcome == 0 or (isinstance(outcome, int) and job.action is None):
            try:
                context.commit()
            except ToolError as error:
                outcome = str(error)
        self._idle()
        if problem := _problem(outcome):
            self._log.add(unit.name, "ERROR", "operation", f"{description} failed: {problem}")
        if not job.done.done():
            code, tail = (outcome, "") if isinstance(outcome, int) else (1, f"ERROR {outcome}\n")
            job.done.set_result((code if code >= 0 else 128 - code, _text(job.out), _text(job.err) + tail))

    async def _run_command(self, job: Job, context: HookContext) -> int | str:
        """Run a juju-exec command in a shell with this hook context. The result is the same as for _execute."""

        def on_line(is_error: bool, line: str) -> None:
            (job.err if is_error else job.out).append(line)

        env = hook_run.environment(context, self.host, "")
        del env["JUJU_DISPATCH_PATH"]
        env |= hook_run.task_environment("juju-exec", job.task_id) if job.task_id else {}
        words = ["/bin/bash", "-c", job.command]
        return await self._run(context, words, env, on_line, self._model.settings.hook_seconds or job.timeout_seconds)

    async def _answer(self, call: tool_wire.Call) -> tool_wire.Answer:
        """Handle a hook command, or a juju-exec call from any process on this host."""
        if not self._model.reachable:
            return tool_wire.Answer(1, "", f"ERROR {_UNREACHABLE}\n")
        if call.name in ("juju-exec", "juju-run"):
            return await self._juju_exec(call)
        if self._context is None or call.context != self._context.id:
            return tool_wire.Answer(1, "", f'ERROR bad request: bad context: unknown context ID "{call.context}"\n')
        return self._tools.run(self._context, call)

    async def _juju_exec(self, call: tool_wire.Call) -> tool_wire.Answer:
        if call.context:
            return tool_wire.Answer(1, "", "ERROR juju-exec cannot be called from within a hook, have context\n")
        words, unit = list(call.arguments), ""
        while words and words[0].startswith("-"):
            option, _, value = words.pop(0).partition("=")
            if option in ("--no-context", "--force-remote-unit", "--"):
                continue
            value = value or (words.pop(0) if words else "")
            if option in ("-u", "--unit"):
                unit = value
            else:
                return tool_wire.Answer(2, "", f"ERROR juju-exec {option} is not supported by localjuju\n")
        if not unit and words and "/" in words[0] and not words[0].startswith("/"):
            unit = words.pop(0)  # The old form: juju-run <unit> <commands>.
        if unit and unit.replace("unit-", "").replace("/", "-") != self.unit.name.replace("/", "-"):
            return tool_wire.Answer(1, "", f"ERROR unit {unit} not found on this machine\n")
        if not words:
            return tool_wire.Answer(2, "", "ERROR missing commands\n")
        done = asyncio.get_running_loop().create_future()
        try:
            self.submit(Job(None, " ".join(words), done))
            async with asyncio.timeout(self._model.settings.hook_seconds * 2 or None):
                code, out, err = await done
        except Refused as error:
            return tool_wire.Answer(1, "", f"ERROR {error}\n")
        except TimeoutError:
            return tool_wire.Answer(1, "", f"ERROR timed out waiting for {self.unit.name} to run the command\n")
        return tool_wire.Answer(code, out, err)

    def _release_storage(self, storage_id: str) -> None:
        self.host.detach(self._model.storages.get(storage_id))
        self._model.storages.release(storage_id)

    async def discard_host(self) -> None:
        """Remove the host and its disk, keeping the storage volumes that can outlive the unit."""
        await self.host.kill()
        for storage in self._model.storages.of(self.unit.name):
            self._release_storage(storage.id)
        await self.host.discard()


async def stop(*tasks: asyncio.Task[None]) -> None:
    """Cancel the tasks repeatedly until they finish. A cancellation can be lost if it races with the end of a wait."""
    pending = {task for task in tasks if not task.done()}
    while pending:
        for task in pending:
            task.cancel()
        _, pending = await asyncio.wait(pending, timeout=1)


def _problem(outcome: int | str) -> str | None:
    """Describe why a hook, action or command failed, or return None if it succeeded."""
    if isinstance(outcome, str):
        return outcome
    return f"killed by signal {-outcome}" if outcome < 0 else f"exit status {outcome}" if outcome else None


def _context_id(unit: Unit, name: str) -> str:
    return f"{unit.name}-{name}-{secrets.token_hex(8)}"


def _text(lines: list[str]) -> str:
    return "".join(f"{line}\n" for line in lines)
