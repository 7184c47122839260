"""Deliberate bugs that lose a database's content, or keep it from being loaded."""

from teeth.change import Change

_NODE = "tests/functional/dqlite/test_snapshotcheck.py"
_BACKUP = "tests/unit/dbaccessor/backup/test_checking.py"

CHANGES = (
    Change(
        "a constraint that has turned false keeps a node from loading its snapshot",
        "dbaccessor.dqlite.workarounds.snapshotcheck:Check.answer",
        "lambda self, file, pragma, wal_index: None",
        f"{_NODE}::test_no_content_keeps_a_node_from_starting_or_joining",
    ),
    Change(
        "a node loads a snapshot with damaged pages",
        "dbaccessor.dqlite.pagecheck:damage",
        "lambda run: None",
        f"{_NODE}::test_node_does_not_start_on_a_damaged_page",
    ),
    Change(
        "a client's quick_check is taken for that of libdqlite",
        "dbaccessor.dqlite.workarounds.snapshotcheck:_INDEX_HEADER_BYTES",
        "0",
        f"{_NODE}::test_a_clients_own_check_tells_the_truth",
    ),
    Change(
        "a backup's content keeps it from being restored",
        "dbaccessor.dqlite.pagecheck:damage",
        'lambda run: None if (found := run("PRAGMA quick_check")) == "ok" else found',
        f"{_BACKUP}::test_no_content_fails_the_check_or_the_restore",
    ),
    Change(
        "a backup is called checked without the check that a restore makes",
        "dbaccessor.backup.checking:check",
        "lambda path, scratch=None: archive.unpack(path, None)[0]",
        f"{_BACKUP}::test_sound_pages_that_cannot_be_restored_fail_the_check",
    ),
)
