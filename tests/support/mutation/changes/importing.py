"""Imports: into a running cluster, and from another SQLite."""

from mutation.change import Change

_ONLINE = "tests/functional/dbaccessor/backup/test_importing.py::"
_LOADING = "tests/functional/dbaccessor/backup/test_loading.py::"
_REPLACEMENT = "tests/functional/dbaccessor/backup/test_replacement.py::"

CHANGES = (
    Change(
        "an import overwrites an existing database",
        "dbaccessor.backup.page_requests:Target.is_empty",
        "lambda self: asyncio.sleep(0, True)",
        f"{_ONLINE}test_command_adds_an_exact_copy_to_a_running_member_and_never_overwrites",
    ),
    Change(
        "an import overwrites the tables of an unlisted database",
        "dbaccessor.backup.importing:Import._read_content",
        "lambda self, tx: namespaces.read_incarnation(tx)",
        f"{_ONLINE}test_tables_in_an_unlisted_database_are_kept",
    ),
    Change(
        "a program creates an empty database in place of an unfinished import",
        "dbaccessor.client.aio.reservations:is_reserved",
        """
async def changed(tx, name):
    return False
""",
        f"{_ONLINE}test_import_killed_at_any_commit_shows_all_or_nothing_and_can_be_repeated[plain]",
    ),
    Change(
        "a cancelled import frees its name, but keeps its content",
        "dbaccessor.client.aio.namespaces:Databases._clear",
        "lambda self, name, incarnation, deadline, seals=False: asyncio.sleep(0)",
        f"{_ONLINE}test_deletion_gives_up_a_killed_import_even_if_it_is_interrupted",
    ),
    Change(
        "an import overwrites the tables that a program has just created",
        "dbaccessor.backup.loading:Load._require_empty",
        "lambda self: asyncio.sleep(0)",
        f"{_LOADING}test_table_that_a_program_creates_during_the_import_is_kept",
    ),
    Change(
        "a replacement does not save the old content",
        "dbaccessor.backup.loading:Load._save",
        "lambda self, path: asyncio.sleep(0)",
        f"{_LOADING}test_database_is_kept_if_its_old_content_cannot_be_saved",
    ),
    Change(
        "a replacement whose response was lost is repeated, and erases later writes",
        "dbaccessor.backup.loading:Load._transact_once",
        """
async def changed(self, step, token):
    await self._retry(lambda _: step())
    self._tokens.append(token)
""",
        f"{_LOADING}test_step_whose_response_is_lost_takes_effect_once",
    ),
    Change(
        "a retried replacement saves the content of a deposed leader",
        "dbaccessor.backup.page_requests:Target.confirm_leader",
        "lambda self: asyncio.sleep(0)",
        f"{_LOADING}test_retry_on_a_deposed_leader_keeps_the_saved_content",
    ),
    Change(
        "programs see the empty database of an unfinished replacement",
        "dbaccessor.backup.replacement:with_marker",
        "lambda content, is_set: content",
        f"{_REPLACEMENT}test_leader_refuses_every_statement_of_any_client",
    ),
    Change(
        "a replica shows the empty database of an unfinished replacement",
        "dbaccessor.backup.replacement:for_replica",
        "lambda first_page: first_page",
        f"{_REPLACEMENT}test_programs_wait_after_a_kill_until_the_command_is_repeated",
    ),
    Change(
        "a backup contains the empty database of an unfinished replacement",
        "dbaccessor.backup.replacement:is_file_marked",
        "lambda path: False",
        f"{_REPLACEMENT}test_programs_wait_after_a_kill_until_the_command_is_repeated",
    ),
    Change(
        "an import ignores the leader's digest",
        "dbaccessor.backup.loading:Load._switch",
        """
async def changed(self, source, missing):
    with contextlib.suppress(errors.Refused):
        await original(self, source, missing)
""",
        f"{_LOADING}test_staged_page_that_was_overwritten_is_detected_and_the_pages_are_freed",
    ),
    Change(
        "the leader commits pages without checking them",
        "dbaccessor.dqlite.workarounds.snapshot_check:Check.result_code",
        "lambda self, name, vfs: 0",
        f"{_LOADING}test_leader_commits_no_pages_that_would_damage_a_database",
    ),
    Change(
        "an import keeps the index entries that another SQLite computed",
        "dbaccessor.backup.reindexing:_rebuild",
        "lambda *_, **__: []",
        "tests/unit/dbaccessor/backup/test_reindexing.py"
        "::test_import_and_restore_rebuild_an_index_that_another_sqlite_computed",
    ),
    Change(
        "a restore keeps an index that it cannot rebuild",
        "dbaccessor.backup.reindexing:_withdraw",
        "lambda database, name, index, error: index.describe_withdrawal(error)",
        "tests/unit/dbaccessor/backup/test_reindexing.py"
        "::test_restore_withdraws_a_unique_index_with_duplicates_until_it_is_repaired",
    ),
    Change(
        "a leader keeps the index entries that another Python computed",
        "dbaccessor.dqlite.udf_bindings:Functions.names",
        "lambda self: frozenset()",
        "tests/functional/dbaccessor/member/test_index_check.py"
        "::test_change_of_python_only_rebuilds_the_indexes_that_call_it",
    ),
)
