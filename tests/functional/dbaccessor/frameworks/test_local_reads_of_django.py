"""Django's admin reads locally. To test an installed wheel, set HA_CONTROLLER_PACKAGES to its site-packages."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from clusters.embedded_members import Members

PACKAGES = os.environ.get("HA_CONTROLLER_PACKAGES")


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("down", ["follower", "leader"])
def test_nine_of_ten_admin_queries_are_local_even_with_one_member_down(tmp_path: Path, down: str):
    def browse() -> float:
        print(file=django.stdin, flush=True)
        counts = json.loads(django.stdout.readline())
        print(counts)
        assert Path(counts["of"]).is_relative_to(PACKAGES or "/")
        assert counts["local"] + counts["leader"] > 200
        return counts["local"] / (counts["local"] + counts["leader"])

    with Members(tmp_path, block=86) as members:
        members.form(library=PACKAGES, local_reads=True, imports=["programs.wanted_functions"])
        leader = members.leader()
        own, follower = sorted({0, 1, 2} - {leader})
        options = {"directory": str(tmp_path / str(own)), "local_reads": True}
        line = [sys.executable, "-m", "programs.admin_browsing", json.dumps(options)]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, [PACKAGES, *sys.path]))}
        with subprocess.Popen(
            line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment
        ) as django:
            assert browse() >= 0.9
            members.kill(leader if down == "leader" else follower)
            assert browse() >= 0.9
