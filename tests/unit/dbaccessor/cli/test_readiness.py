"""When `dbaccessor ready` succeeds."""

import msgspec
import pytest

from dbaccessor.cli import readiness
from dbaccessor.state import status_socket
from dbaccessor.status import Cluster, Status, Wait


@pytest.mark.parametrize(("topic", "exit_status"), [("disk", 1), ("peers", 0)])
def test_a_member_with_a_quorum_is_ready_unless_its_disk_has_a_fault(tmp_path, monkeypatch, topic, exit_status):
    status = Status(state="serving", cluster=Cluster(health="degraded"), waits=[Wait(for_=topic, since="", reason="r")])
    monkeypatch.setattr(status_socket, "ask", lambda _: msgspec.json.encode(status))

    assert readiness.check(tmp_path) == exit_status
    assert list(tmp_path.iterdir()) == []
