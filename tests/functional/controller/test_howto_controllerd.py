"""The commands of docs/how-to/run-controllerd.md run as written."""

import contextlib
import os
import re
import signal
import subprocess
import sysconfig
from pathlib import Path

import pytest

from samples import job_files

ROOT = Path(__file__).parents[3]


@pytest.mark.long
@pytest.mark.parametrize("folder", ["docs/how-to", "tests/golden/released-docs"], ids=["today", "released"])
def test_three_controllers_form_a_healthy_cluster_and_stop(folder):
    page = (ROOT / folder / "run-controllerd.md").read_text().replace("127.0.0.", f"127.189.{os.getpid() % 250}.")
    script = "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL))
    environment = os.environ | {"PATH": f"{sysconfig.get_path('scripts')}:{os.environ['PATH']}"}

    with job_files.open_folder() as directory:
        (directory / "configure.py").write_text(re.search(r"```python\n(.*?)```", page, re.DOTALL)[1])
        options = {"cwd": directory, "env": environment, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(["bash", "-ec", script], start_new_session=True, **options) as shell:
            try:
                output, _ = shell.communicate(timeout=100)
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(shell.pid, signal.SIGKILL)

    assert shell.returncode == 0, output
    assert "cluster healthy, HA: may lose 1 of 3 voters" in output
