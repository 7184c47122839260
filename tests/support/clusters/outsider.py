"""A remote user who can reach the units of a localjuju run, and runs hactl with a private data directory."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

from localjuju.client import Client
from system import preloaded

_SECONDS = 60


class Outsider:
    """A user in the run's own namespace, with no local unit or controller and no access to their root-only files."""

    def __init__(self, client: Client, data: Path) -> None:
        self._client = client
        self._environment = preloaded.environment(HA_CONTROLLER_DATA=str(data))

    def hactl(self, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run `hactl WORDS` and wait for it to exit."""
        run = self._client.home.read_run()
        assert run is not None, "the run of localjuju has ended"
        return preloaded.Run("programs.visiting_hactl", [str(run.init), *words], self._environment, stdin).end(_SECONDS)

    def ask(self, *words: str) -> Any:
        """Run hactl and return its JSON output. Fails unless it exits with status 0."""
        done = self.hactl(*words, "--format", "json")
        assert done.returncode == 0, done
        return json.loads(done.stdout)

    def call(self, facade: str, version: int, method: str, params: dict[str, Any]) -> str:
        """Call an API method as the logged-in user. Return "" on success, or the error."""
        code = (
            "import asyncio, json, sys\n"
            "from controller.api.client.client import Client\n"
            "from controller.api.client.store import Store, default_directory\n"
            "from controller.api.messages import RPCError\n"
            "async def main(facade, version, method, params):\n"
            "    async with await Client.connect(Store(default_directory())) as client:\n"
            "        try:\n"
            "            await client.call(facade, int(version), method, json.loads(params), dict)\n"
            "        except RPCError as error:\n"
            "            print(error)\n"
            "asyncio.run(main(*sys.argv[1:]))\n"
        )
        line = self._client.inside([sys.executable, "-c", code, facade, str(version), method, json.dumps(params)])
        done = subprocess.run(
            line, capture_output=True, text=True, env=self._environment, timeout=_SECONDS, check=False
        )
        assert done.returncode == 0, done
        return done.stdout.strip()
