"""Deliberate bugs that lose a database's content, or keep it from being loaded."""

from mutation.change import Change

_NODE = "tests/functional/dbaccessor/dqlite/test_snapshot_check.py"
_BACKUP = "tests/unit/dbaccessor/backup/test_checking.py"
_FILES = "tests/unit/dbaccessor/backup/test_sqlite_files.py"

CHANGES = (
    Change(
        "a node loads a snapshot with damaged pages",
        "dbaccessor.sql.page_check:damage",
        "lambda run: None",
        f"{_NODE}::test_node_does_not_start_on_a_damaged_page",
    ),
    Change(
        "a backup's content keeps it from being restored",
        "dbaccessor.sql.page_check:damage",
        'lambda run: None if (found := run("PRAGMA quick_check")) == "ok" else found',
        f"{_BACKUP}::test_no_content_fails_the_check_or_the_restore",
    ),
    Change(
        "a backup is called checked without the check that a restore makes",
        "dbaccessor.backup.checking:check",
        "lambda path, scratch=None: archive.unpack(path, None)[0]",
        f"{_BACKUP}::test_intact_pages_that_cannot_be_restored_fail_the_check",
    ),
    Change(
        "a restore only skims the archive, and takes a changed value",
        "dbaccessor.backup.archive:unpack",
        """
def changed(path, folder, only=None, skims=False):
    manifest, files = original(path, folder, "controller", skims=True)
    with tarfile.open(path) as tar:
        for name, file in files.items():
            file.write_bytes(tar.extractfile(f"{_FOLDER}{name}{_SUFFIX}").read())
    return manifest, files
""",
        f"{_BACKUP}::test_changed_value_fails_the_check_and_the_restore",
    ),
    Change(
        "a restore compacts a database through a read-only connection, which changes rowids",
        "dbaccessor.backup.sqlite_files:_vacuum",
        """
def changed(name, path):
    with closing(archive.open_database(path)) as database:
        database.execute(f"PRAGMA page_size = {archive.PAGE_BYTES}")
        database.execute("VACUUM INTO ?", (f"{path}.copy",))
    Path(f"{path}.copy").replace(path)
""",
        f"{_FILES}::test_import_and_restore_keep_rowids_and_drop_free_pages",
    ),
    Change(
        "an export drops a user's table that has one of our names",
        "dbaccessor.sql.internal_tables:is_own",
        "lambda sql: sql is not None",
        f"{_FILES}::test_users_table_and_trigger_with_our_names_are_counted_and_exported",
    ),
    Change(
        "a user's table is taken for the mark of a deleted database, and the database is emptied",
        "dbaccessor.sql.internal_tables:is_own",
        "lambda sql: sql is not None",
        "tests/functional/dbaccessor/test_schema_patches.py::test_users_table_is_not_mistaken_for_the_marker_of_a_deleted_database",
    ),
)
