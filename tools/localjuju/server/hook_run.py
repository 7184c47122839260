"""Builds a hook's environment exactly as Juju does, and runs the hook's process."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable

from localjuju import forks
from localjuju.hooks.context import HookContext
from localjuju.hosts.host import Host


def environment(context: HookContext, host: Host, dispatch_path: str) -> dict[str, str]:
    """Return a hook's environment. Nothing is inherited: OPERATOR_DISPATCH, for example, would make ops exit early."""
    model, unit, hook, action = context.model, context.unit, context.hook, context.action
    values = {
        "PATH": f"{host.tools_inside}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "LANG": "C.UTF-8",
        "TERM": "tmux-256color",
        "APT_LISTCHANGES_FRONTEND": "none",
        "DEBIAN_FRONTEND": "noninteractive",
        "JUJU_DISPATCH_PATH": dispatch_path,
        "JUJU_HOOK_NAME": hook.name if hook else "",
        "JUJU_UNIT_NAME": unit.name,
        "JUJU_MODEL_NAME": model.name,
        "JUJU_MODEL_UUID": model.uuid,
        "JUJU_VERSION": model.juju.number,
        "JUJU_CHARM_DIR": host.charm_inside,
        "CHARM_DIR": host.charm_inside,
        "JUJU_MACHINE_ID": str(unit.machine),
        "JUJU_PRINCIPAL_UNIT": "",
        "JUJU_AVAILABILITY_ZONE": "",
        **dict.fromkeys(("JUJU_CHARM_HTTP_PROXY", "JUJU_CHARM_HTTPS_PROXY", "JUJU_CHARM_FTP_PROXY"), ""),
        "JUJU_CHARM_NO_PROXY": "127.0.0.1,localhost,::1",
        "CLOUD_API_VERSION": "",
        **model.juju.hook_variables,
        "JUJU_CONTEXT_ID": context.id,
        "JUJU_AGENT_SOCKET_ADDRESS": "/var/lib/juju/agent.socket",
        "JUJU_AGENT_SOCKET_NETWORK": "unix",
    }
    if hook and hook.relation_id is not None:
        is_forgotten = hook.kind == "relation-broken" and hook.relation_id in unit.seen.inherited
        values |= {
            "JUJU_RELATION": hook.endpoint,
            "JUJU_RELATION_ID": f"{hook.endpoint}:{hook.relation_id}",
            "JUJU_REMOTE_APP": "" if is_forgotten else hook.remote_app,
            "JUJU_REMOTE_UNIT": hook.remote_unit,
        }
        if hook.departing_unit:
            values["JUJU_DEPARTING_UNIT"] = hook.departing_unit
    if hook and hook.secret_id:
        tracked = model.secrets.secrets.get(hook.secret_id)
        values |= {
            "JUJU_SECRET_ID": f"secret:{hook.secret_id}",
            "JUJU_SECRET_LABEL": _label(context, hook.secret_id) if tracked else "",
        }
        if hook.secret_revision:
            values["JUJU_SECRET_REVISION"] = str(hook.secret_revision)
    if hook and hook.storage_id:
        storage = model.storages.get(hook.storage_id)
        values |= {
            "JUJU_STORAGE_ID": storage.id,
            "JUJU_STORAGE_KIND": "filesystem",
            "JUJU_STORAGE_LOCATION": storage.location,
        }
    if action:
        values |= task_environment(action.name, action.id)
    return values


def task_environment(name: str, task_id: str) -> dict[str, str]:
    """Return the additional variables for an action. Juju also treats `juju exec` as an action."""
    return {"JUJU_ACTION_NAME": name, "JUJU_ACTION_UUID": task_id, "JUJU_ACTION_TAG": f"action-{task_id}"}


def _label(context: HookContext, secret_id: str) -> str:
    secret = context.model.secrets.secrets[secret_id]
    tracking = secret.trackers.get(context.unit.name)
    return (tracking.label if tracking else "") or (
        secret.label if secret.owner in (context.unit.name, context.unit.app) else ""
    )


async def run(
    process: asyncio.subprocess.Process | forks.Fork, on_line: Callable[[bool, str], None], timeout_seconds: float
) -> int | None:
    """Wait for the process to exit, and pass each line of its output to on_line(is_stderr, line).

    Returns the exit status (negative for a signal), or None if the process timed out and was killed. A timeout of
    zero means no limit.
    """
    assert process.stdout
    assert process.stderr
    readers = [
        asyncio.create_task(_read_lines(process.stdout, functools.partial(on_line, False))),
        asyncio.create_task(_read_lines(process.stderr, functools.partial(on_line, True))),
    ]
    code: int | None = None
    try:
        async with asyncio.timeout(timeout_seconds or None):
            code = await process.wait()
    except TimeoutError:
        pass
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
        # A background child may keep the pipes open indefinitely, so settle for the output received so far.
        _, unfinished = await asyncio.wait(readers, timeout=1)
        for reader in unfinished:
            reader.cancel()
    return code


async def _read_lines(stream: asyncio.StreamReader, on_line: Callable[[str], None]) -> None:
    while True:
        try:
            line = await stream.readline()
        except ValueError:  # The line exceeds the limit. Drop it and continue.
            continue
        if not line:
            return
        on_line(line.decode(errors="replace").rstrip("\n"))
