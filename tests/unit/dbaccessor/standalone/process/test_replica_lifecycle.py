"""Why a member keeps no replica, and whether a program should wait for one."""

import platform

import pytest

from dbaccessor.dqlite.protocol.wire import Member, Role
from dbaccessor.standalone.process.replica_lifecycle import find_obstacle


@pytest.mark.parametrize(("standbys", "lasting"), [(0, False), (2, False), (3, True)])
def test_a_program_waits_for_a_spare_that_will_become_a_stand_by(monkeypatch, standbys, lasting):
    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    roles = [Role.SPARE, *[Role.VOTER] * 3, *[Role.STANDBY] * standbys]
    members = [Member(n, f"controller-{n}-{n}", role) for n, role in enumerate(roles, 1)]

    obstacle = find_obstacle(True, members, local_id=1)

    assert "spare" in obstacle.reason
    assert obstacle.lasting is lasting
    assert find_obstacle(True, members, local_id=2) is None
