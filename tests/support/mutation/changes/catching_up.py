"""Deliberate bugs that leave a member behind."""

from mutation.change import Change

CHANGES = (
    Change(
        "a stand-by whose raft has stopped is never restarted",
        "dbaccessor.member.raft_watch:RaftWatch._stays_mute",
        "lambda self, node, following, leader, timing: original(self, node, following, None, timing)",
        "tests/unit/dbaccessor/member/test_raft_watch.py"
        "::test_node_that_ignores_its_leader_restarts_and_is_faulty_until_it_follows",
    ),
    Change(
        "a node restarts again and again on a disk that takes no writes",
        "dbaccessor.state.disk_health:Disk.is_retry_due",
        "property(lambda self: self.failure is not None and self._clock() >= self._retry_at)",
        "tests/unit/dbaccessor/state/test_disk_health.py"
        "::test_retry_after_a_failed_write_waits_until_the_disk_accepts_writes",
    ),
    Change(
        "a node that a failed write has stopped is never restarted",
        "dbaccessor.member.monitor:Monitor.restart_reason",
        "property(lambda self: self.node.restart_reason)",
        "tests/functional/dbaccessor/member/test_disk_faults.py"
        "::test_leader_survives_the_failed_write_of_a_committed_entry",
    ),
    Change(
        "a node goes on after it has failed to install a snapshot",
        "dbaccessor.member.raft_watch:_find_fault",
        'lambda following, timing: ""',
        "tests/unit/dbaccessor/member/test_raft_watch.py::test_slow_install_of_a_snapshot_is_a_fault_only_if_it_fails",
    ),
    Change(
        "the leader waits for ever for a stand-by that stores nothing",
        "dbaccessor.timing:for_latency",
        "lambda *latency: Timing(**{**vars(original(*latency)), 'standby_timeout_seconds': float('inf')})",
        "tests/unit/dbaccessor/dqlite/roles/test_health.py"
        "::test_a_stand_by_that_stores_nothing_has_failed_after_the_stall_time",
    ),
)
