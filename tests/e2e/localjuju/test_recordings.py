"""localjuju behaves like recordings of a real Juju in the same scenarios, apart from its documented differences."""

import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from localjuju import versions
from recorder import recordings

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "tools/localjuju/README.md"


@dataclass(frozen=True)
class Accepted:
    """A known difference. `subject` begins its row on the page. `pattern` must match all of "PLACE: FACT"."""

    subject: str
    pattern: str
    versions: tuple[str, ...] = ("3.6", "4.0")

    def covers(self, difference: recordings.Difference) -> bool:
        return re.fullmatch(self.pattern, f"{difference.place}: {difference.fact}") is not None


ACCEPTED = (
    Accepted("`JUJU_API_ADDRESSES`", r".*: \$JUJU_API_ADDRESSES"),
    Accepted("a dying unit in `juju status`", r".* \| status: ./\d life"),
    Accepted("`storage-get` of an unknown storage", r"hook commands .*: storage-get -s data/99"),
    Accepted("a secret's `rotation`", r"hook commands .* a/0 .*: secret-info-get --label other .*"),
    Accepted("a secret's `rotation`", r"the user looks at the secret \| juju: .*", ("3.6",)),
    Accepted("`secret-remove`", r"the leader's remove ends \| a/1 \| 2 secret-remove: ", ("3.6",)),
    Accepted("`JUJU_SECRET_ID` in `secret-remove`", r".* secret-remove: \$JUJU_SECRET_ID", ("4.0",)),
    # b/0 was not told that b/1 had left. So it lists b/1, and runs that hook only when it leaves too.
    Accepted("a lost hook", r"the follower's remove ends \| b/0 \| 1 peers-relation-departed: ", ("4.0",)),
    Accepted("a lost hook", r"remove the relation \| b/0 .*: relation-list -r peers:1", ("4.0",)),
    Accepted("a lost hook", r"add a unit, and remove .* \| b/0 \| \d (stop|peers-relation-departed): ", ("4.0",)),
    Accepted("`goal-state` while a unit is deleted", r".* by force \| b/2 \| 1 .*: goal-state", ("4.0",)),
    Accepted("a lost secret", r"(refresh the last|the last|remove the rebooted) unit.*: secret-get .*", ("4.0",)),
    Accepted("`juju-reboot`", r"the last unit reboots \| (b/2 \| 2 start: |status: b/2)", ("4.0",)),
    Accepted("`juju-reboot`", r"remove the rebooted unit \| b/2 .*: status-get .*", ("4.0",)),
)


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("version", versions.BY_NAME)
@pytest.mark.long
def test_recording_differs_from_juju_only_as_accepted(tmp_path, version):
    juju = recordings.parse((ROOT / f"tests/golden/juju-{version}.yaml").read_text())
    as_juju = ["-m", "localjuju.cli", "--home", tmp_path, "as-juju", "--juju-version", version, "--"]
    record = [sys.executable, "-m", "recorder", "--localjuju", tmp_path / "recording.yaml"]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests/support")}

    subprocess.run([sys.executable, *as_juju, *record], cwd=ROOT, env=environment, check=True)

    found = list(recordings.compare(juju, recordings.parse((tmp_path / "recording.yaml").read_text())))
    accepted = [one for one in ACCEPTED if version in one.versions]
    new = [str(difference) for difference in found if not any(one.covers(difference) for one in accepted)]
    assert not new, "\n".join(new)
    assert [one for one in accepted if not any(map(one.covers, found))] == [], "these differences are gone"


def test_manual_lists_every_accepted_difference():
    assert [one.subject for one in ACCEPTED if f"\n| {one.subject} |" not in PAGE.read_text()] == []
