"""Deliberate bugs in what a backup or export contains."""

from mutation.change import Change

_COMMANDS = "tests/functional/dbaccessor/cli/test_backups.py::"
_LIVE_DATA = "tests/functional/dbaccessor/backup/test_live_data.py::"

CHANGES = (
    Change(
        "a backup keeps deleted rows in its free pages",
        "dbaccessor.backup.unused_space:erase",
        "lambda *_: None",
        _COMMANDS + "test_backup_and_export_contain_no_deleted_rows",
    ),
    Change(
        "a backup keeps the keys of deleted rows in the watch log",
        "dbaccessor.backup.live_data:_empty_logs",
        "lambda *_: None",
        _COMMANDS + "test_backup_and_export_contain_no_deleted_rows",
    ),
    Change(
        "a backup keeps deleted keys and returned integers in the commit marks",
        "dbaccessor.backup.live_data:_empty_logs",
        "lambda *_: None",
        _COMMANDS + "test_backup_and_export_contain_no_deleted_keys_or_returned_integers",
    ),
    Change(
        "a backup keeps deleted rows at the end of a reused overflow page",
        "dbaccessor.backup.unused_space:_Eraser._note_chain_ends",
        "lambda *_: None",
        "tests/unit/dbaccessor/backup/test_unused_space.py::test_rows_of_every_size_survive_in_reused_overflow_pages",
    ),
    Change(
        "an export is written next to an old write-ahead log",
        "dbaccessor.cli.backups:_refuse_earlier_database",
        "lambda *_: None",
        _COMMANDS + "test_export_refuses_a_name_that_has_an_old_log",
    ),
    Change(
        "a backup omits an unlisted database",
        "dbaccessor.backup.live_data:_has_tables",
        "lambda *_: False",
        _LIVE_DATA + "test_backup_has_unlisted_databases_but_no_deleted_ones",
    ),
    Change(
        "a backup contains a database whose deletion was interrupted",
        "dbaccessor.backup.database_list:read_incarnation",
        "lambda *_: None",
        _LIVE_DATA + "test_backup_has_unlisted_databases_but_no_deleted_ones",
    ),
    Change(
        "a restore removes a database without confirmation",
        "dbaccessor.cli.restores:_refuse_removal",
        "lambda *_: None",
        _LIVE_DATA + "test_restored_unlisted_database_keeps_its_tables_when_it_is_created",
    ),
    Change(
        "an outside client writes to a database that was never created",
        "dbaccessor.client.aio.database:Database._require_listed",
        "lambda self, connector, deadline: allow_unlisted(deadline)",
        "tests/functional/dbaccessor/client/test_outside_database.py"
        "::test_every_call_raises_no_database_until_a_member_creates_it",
    ),
)
