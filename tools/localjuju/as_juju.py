"""Runs a command with localjuju in place of Juju: on PATH, in the Juju client's files and behind Juju's API.

The command sees only this controller, even if the user is logged in to a real one.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import signal
import sys
import tempfile
import uuid
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from localjuju import versions
from localjuju.client import Client, ClientError
from localjuju.model_api import client_files
from localjuju.model_api.runs import Controller
from localjuju.model_api.server import Server
from localjuju.models import Models

# The programs that charm development tools call, and the modules that replace them.
PROGRAMS = {"juju": "localjuju.juju_command", "charmcraft": "localjuju.charmcraft"}
_HOST = "127.0.0.1"
_TOOLS = Path(__file__).parents[1]


def run(
    command: Sequence[str], client: Client, preload: Sequence[str] = (), cloud: str = "", juju_version: str = ""
) -> int:
    """Run the command and return its exit status.

    If the client's controller is running, it is used, and any models that the command leaves behind are kept. Otherwise
    a temporary controller is started for the duration of the command. `preload` and `cloud` apply only to a temporary
    controller. Raises ClientError if the running controller imitates a version other than `juju_version`.
    """
    with (
        _controller(client, preload, cloud, juju_version) as controller_client,
        tempfile.TemporaryDirectory(prefix="localjuju-") as folder,
    ):
        return asyncio.run(_serve(command, controller_client, Path(folder)))


@contextlib.contextmanager
def _controller(client: Client, preload: Sequence[str], cloud: str, juju_version: str) -> Iterator[Client]:
    if client.home.is_locked():
        if juju_version not in ("", running_version := client.juju().name):
            raise ClientError(
                f"the controller in {client.home.path} imitates Juju {running_version}, not {juju_version};"
                " stop it with `localjuju destroy`"
            )
        yield client
        return
    with tempfile.TemporaryDirectory(prefix="localjuju-") as folder:
        client = Client(Path(folder) / "run")
        client.bootstrap(
            die_with=os.getpid(), preload=preload, cloud=cloud, juju_version=juju_version or versions.DEFAULT.name
        )
        try:
            yield client
        finally:
            client.destroy()


async def _serve(command: Sequence[str], client: Client, folder: Path) -> int:
    identity, password = client_files.identity(_HOST), secrets.token_urlsafe()
    controller = Controller(Models(client.home.path), str(uuid.uuid4()), "", identity.certificate, client.juju().number)
    async with Server(controller, password).serving(_HOST, 0, identity.context) as port:
        controller.endpoint = f"{_HOST}:{port}"
        client_files.write(
            folder,
            uuid=controller.uuid,
            endpoint=controller.endpoint,
            certificate=identity.certificate,
            password=password,
        )
        return await _run(command, _environment(client, folder))


def _environment(client: Client, folder: Path) -> dict[str, str]:
    """Return an environment in which programs find only this controller."""
    for program, module in PROGRAMS.items():
        path = folder / "bin" / program
        path.parent.mkdir(exist_ok=True)
        path.write_text(f'#!/bin/sh\nPYTHONPATH={_TOOLS} exec {sys.executable} -m {module} "$@"\n')
        path.chmod(0o755)
    inherited = {key: value for key, value in os.environ.items() if not key.startswith("JUJU_")}
    # scripts/localjuju adds tools/ to PYTHONPATH, where our `demo` or `bench` could shadow the command's own.
    paths = [path for path in inherited.pop("PYTHONPATH", "").split(os.pathsep) if path not in ("", str(_TOOLS))]
    if paths:
        inherited["PYTHONPATH"] = os.pathsep.join(paths)
    return {
        **inherited,
        "PATH": f"{folder / 'bin'}:{os.environ.get('PATH', os.defpath)}",
        "JUJU_DATA": str(folder),
        "LOCALJUJU_HOME": str(client.home.path),
    }


async def _run(command: Sequence[str], environment: Mapping[str, str]) -> int:
    process = await asyncio.create_subprocess_exec(*command, env=environment)
    loop = asyncio.get_running_loop()
    # The terminal also sends Ctrl-C to the command, which decides for itself whether to exit.
    loop.add_signal_handler(signal.SIGINT, lambda: None)
    loop.add_signal_handler(signal.SIGTERM, process.terminate)
    code = await process.wait()
    return code if code >= 0 else 128 - code
