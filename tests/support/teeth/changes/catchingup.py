"""Deliberate bugs that leave a member behind."""

from teeth.change import Change

CHANGES = (
    Change(
        "a member that began with a snapshot is sent entries from before it",
        "dbaccessor.dqlite.workarounds.oldentries:OldEntries.without",
        "lambda self, data: data",
        "tests/functional/dbaccessor/test_catching_up.py"
        "::test_member_that_began_with_a_snapshot_follows_a_leader_that_it_has_missed",
    ),
)
