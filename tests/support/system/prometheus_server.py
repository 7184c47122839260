"""The distribution's Prometheus on loopback, with a test's own jobs and rules. Its rule tester is promtool."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from system.http_requests import try_request

# Where scripts/setup unpacks the package.
_UNPACKED = Path(__file__).parents[3] / "build" / "prometheus" / "usr" / "bin"


def program(name: str) -> str:
    """Return the path of `prometheus` or `promtool`. Skips the test if this machine has none."""
    found = shutil.which(name, path=f"{_UNPACKED}{os.pathsep}{os.environ['PATH']}")
    if found is None:
        from plugins import capabilities  # Imported late: a scenario imports this module too, and does not need pytest.

        capabilities.report_missing(name, "scripts/setup unpacks it if the archive has the package prometheus")
    return found


class Prometheus:
    """A server that runs at `address`, port 9090."""

    def __init__(self, address: str) -> None:
        self._url = f"http://{address}:9090"

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Return the current series for an expression. Fails if Prometheus rejects the expression."""
        words = urllib.parse.urlencode({"query": expression})
        with urllib.request.urlopen(f"{self._url}/api/v1/query?{words}", timeout=10) as answer:
            series: list[dict[str, Any]] = json.load(answer)["data"]["result"]
        return series

    def firing(self) -> set[str]:
        """Return the names of the alerts that are currently firing."""
        return {series["metric"]["alertname"] for series in self.query('ALERTS{alertstate="firing"}')}

    def is_ready(self) -> bool:
        return try_request(f"{self._url}/-/ready", 10) is not None


@contextlib.contextmanager
def running(folder: Path, address: str, jobs: list[dict[str, Any]], rules: dict[str, Any]) -> Iterator[Prometheus]:
    """Run a server that scrapes these jobs and evaluates these rules each second."""
    folder.mkdir()
    (folder / "alerts.rules").write_text(yaml.safe_dump(rules))
    config = {
        "global": {"scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.rules"],
        "scrape_configs": jobs,
    }
    (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
    command = [
        program("prometheus"),
        f"--config.file={folder}/prometheus.yml",
        f"--storage.tsdb.path={folder}/data",
        f"--web.listen-address={address}:9090",
    ]
    with (folder / "log").open("wb") as log, subprocess.Popen(command, stderr=log) as server:
        try:
            yield Prometheus(address)
        finally:
            server.terminate()
