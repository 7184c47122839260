"""Deliberate bugs in the guards against unknown raft messages, half-created databases and unsafe files."""

from mutation.change import Change

_CREATION = (
    "tests/functional/dbaccessor/client/test_databases.py::test_an_interrupted_creation_is_completed_or_deleted_whole"
)
_FILES = "tests/unit/dbaccessor/backup/test_sqlite_files.py::"

CHANGES = (
    Change(
        "the guards forward what they cannot parse",
        "dbaccessor.dqlite.raft.protocol:Messages.feed",
        """
def changed(self, data):
    try:
        return original(self, data)
    except UnknownMessage:
        return [(data, None)]
""",
        "tests/unit/dbaccessor/member/proxy/test_terms.py::test_no_vote_request_passes_behind_an_unparsable_message",
    ),
    Change(
        "no guard notices that a listed database was never completed",
        "dbaccessor.client.aio.namespaces:Databases.finish_creation",
        "lambda *_, **__: asyncio.sleep(0)",
        _CREATION,
    ),
    Change(
        "no guard marks a half-created database, so its content survives its deletion",
        "dbaccessor.client.aio.namespaces:Databases._mark_content",
        "lambda self, name, incarnation, deadline: asyncio.sleep(0, incarnation)",
        _CREATION,
    ),
    Change(
        "a restored file that cannot be vacuumed keeps shrinking",
        "dbaccessor.backup.sqlite_header:_LARGEST_ROOT_PAGE",
        "slice(0, 0)",
        _FILES + "test_no_commit_shrinks_an_imported_or_restored_database",
    ),
    Change(
        "a restored file keeps the bytes after its last page",
        "dbaccessor.backup.sqlite_header:count_pages",
        "lambda header, file_bytes: file_bytes // PAGE_BYTES",
        _FILES + "test_a_restored_file_has_exactly_the_pages_and_settings_of_an_ordinary_one",
    ),
)
