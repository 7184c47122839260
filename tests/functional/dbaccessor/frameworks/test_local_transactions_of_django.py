"""The transactions of Django's admin run on the replica."""

import json
import os
import subprocess
import sys

import pytest

from clusters.served_members import Served


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("like_sqlite3", [False, True], ids=["own rules", "like_sqlite3"])
def test_nine_of_ten_transactions_of_the_admin_run_on_the_replica(tmp_path, like_sqlite3):
    with Served(tmp_path, has_metrics=True) as members:
        options = {**members.arguments((members.leader() + 1) % 3), "like_sqlite3": like_sqlite3}
        line = [sys.executable, "-m", "programs.admin_editing", json.dumps(options)]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
        with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment) as admin:
            assert admin.stdout.readline() == "migrated\n"
            before = members.commit_paths()
            output, _ = admin.communicate("\n")
        paths = members.commit_paths() - before

    assert admin.returncode == 0
    report = json.loads(output)
    print(dict(paths), report)
    assert report["refusals"] == []
    assert report["writing transactions"] > 50
    assert paths["replica"] >= 0.9 * report["writing transactions"]
    # A transaction that only reads commits nothing, so only the log tells where it has run.
    assert sum(report["reasons"].values()) <= 0.1 * report["transactions"]
