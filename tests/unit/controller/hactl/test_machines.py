"""What `hactl machines` shows for instances that don't belong to any machine."""

import tempfile
from pathlib import Path

import pytest
from typer.testing import CliRunner

from controller.hactl.app import app
from controller.unit import unix_http


@pytest.mark.parametrize(
    ("status", "answer", "said"),
    [
        (200, b'{"instances": [{"uuid": "u", "instance": "ha-kept"}]}', "from the provider:\n  ha-kept\n"),
        (
            503,
            b'{"reason": "cannot reach LXD", "error": "NotReady"}',
            "belong to no machine: not done: cannot reach LXD",
        ),
    ],
)
def test_unknown_instances_are_listed_below_the_table_which_works_without_the_provider(status, answer, said):
    machines = b'{"machines": [{"uuid": "m", "number": 0, "state": "started", "instance": "ha-known"}]}'
    routes = {
        ("POST", "/machines"): lambda _: (200, "application/json", machines),
        ("POST", "/machines/unknown"): lambda _: (status, "application/json", answer),
    }
    with tempfile.TemporaryDirectory() as folder, unix_http.serving(Path(folder, unix_http.CONTROL), routes):
        done = CliRunner().invoke(app, ["--state-dir", folder, "machines"])

    assert (done.exit_code, "ha-known" in done.stdout) == (0, True)
    assert said in done.output
