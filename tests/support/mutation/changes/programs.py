"""Deliberate bugs in what programs for sqlite3 rely on."""

from mutation.change import Change

CHANGES = (
    Change(
        "isolation_level = None is ignored, and rows are lost at close()",
        "dbaccessor.dbapi.rules:Rules.commits_each_write",
        "property(lambda self: self.autocommit is True)",
        "tests/functional/dbaccessor/dbapi/like_sqlite3/test_transactions.py::test_an_isolation_level_begins_and_ends_transactions_as_in_sqlite3",
    ),
    Change(
        "one connection's recursive_triggers stay on the leader's connection for the next caller",
        "dbaccessor.sql.statements:_is_temporary",
        "lambda verb, tokens: verb == 'CREATE' and original(verb, tokens)",
        "tests/functional/dbaccessor/dbapi/like_sqlite3/test_settings.py::test_pragmas_that_change_results_apply_to_their_own_connection_only",
    ),
    Change(
        "a signal handler's COMMIT takes the answer to the statement that it has interrupted",
        "dbaccessor.dbapi.transactions:Transactions.wait_for",
        "lambda self, request, *arguments: request(*arguments)",
        "tests/functional/dbaccessor/dbapi/like_sqlite3/test_transactions.py::test_a_signal_handler_never_gets_the_answer_to_the_statement_that_it_interrupts",
    ),
    Change(
        "executemany takes rows from an iterator that it never inserts",
        "dbaccessor.dbapi.batching:can_read_ahead",
        "lambda many: True",
        "tests/functional/dbaccessor/dbapi/like_sqlite3/test_writes.py::test_executemany_consumes_no_iterator_row_after_a_failing_one",
    ),
    Change(
        "the writes behind a series that has ended the transaction commit by themselves",
        "dbaccessor.dqlite.protocol.series:run",
        """
async def changed(*arguments):
    return dataclasses.replace(await original(*arguments), ends_transaction=False)
""",
        "tests/functional/dbaccessor/dbapi/test_executemany.py::test_no_row_is_stored_after_a_trigger_has_ended_the_transaction",
    ),
    Change(
        "a transaction's first statement commits by itself if BEGIN fails",
        "dbaccessor.dqlite.protocol.wire:FOLLOWS_LOCK",
        "0",
        "tests/functional/dbaccessor/client/test_first_statement.py::test_first_statement_does_nothing_if_begin_fails",
    ),
    Change(
        "a replay runs only the first step of a series",
        "dbaccessor.dqlite.protocol.series:Repeated.after",
        "lambda self, result: None",
        "tests/functional/dbaccessor/dbapi/test_series.py::test_older_leader_runs_and_replays_the_writes_one_by_one",
    ),
    Change(
        "a script's writes read the counters of a pooled connection",
        "dbaccessor.dbapi.preparation:Preparer.reserved_words",
        "lambda self: set()",
        "tests/functional/dbaccessor/dbapi/test_series.py::test_script_reads_the_counters_of_its_own_connection",
    ),
    Change(
        "a library writes into a redirected file, past the cluster",
        "dbaccessor.sqlite3.bypasses:watch",
        "lambda: None",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_a_call_that_bypasses_the_redirection_is_refused",
    ),
    Change(
        "a program starts with an empty database, although its file has data",
        "dbaccessor.sqlite3.files:_has_data",
        "lambda path: False",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_connect_needs_an_import_while_only_the_file_of_that_name_has_data",
    ),
    Change(
        "a worker process commits to a local file at the redirected path",
        "dbaccessor.sqlite3.marker:place",
        "lambda path, origin=None: unblock(path)",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_a_process_without_the_redirection_fails",
    ),
    Change(
        "a worker process commits to the old file at the redirected path",
        "dbaccessor.sqlite3.redirected_path:RedirectedPath._refuse_local_database",
        "lambda self: None",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_a_local_database_is_refused_until_it_is_moved_away",
    ),
    Change(
        "a service runs on a local file after redirect has failed",
        "dbaccessor.sqlite3.redirection:_disable_path",
        "lambda name, error: None",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_no_process_can_use_the_file_after_a_failed_call",
    ),
    Change(
        "a redirected program bootstraps a second cluster",
        "dbaccessor.sqlite3.cluster_check:before_start",
        "lambda path, cluster: None",
        "tests/functional/dbaccessor/sqlite3/test_cluster_check.py::test_a_new_directory_is_refused_before_its_member_starts",
    ),
    Change(
        "a redirected program commits to another cluster",
        "dbaccessor.sqlite3.cluster_check:after_connecting",
        "lambda *arguments: None",
        "tests/functional/dbaccessor/sqlite3/test_cluster_check.py::test_a_client_of_another_cluster_is_refused",
    ),
    Change(
        "a program that swaps the URL's driver commits to a local file",
        "dbaccessor.frameworks.dialect:_refuse_swapped_driver",
        'event.remove(Engine, "engine_connect", original)',
        "tests/functional/dbaccessor/frameworks/test_sqlalchemy.py::test_a_url_whose_driver_was_swapped_is_refused",
    ),
    Change(
        "a restarted program finds no file, and runs its first-time setup again",
        "dbaccessor.sqlite3.redirection:_has_tables",
        "lambda target, deadline: False",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_file_exists_immediately_if_the_database_has_tables",
    ),
    Change(
        "the first-time setup of a second machine drops the rows of the first",
        "dbaccessor.sqlite3.redirected_path:RedirectedPath.check_write",
        "lambda self, statement, client, query: None",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_a_program_that_has_found_no_file_cannot_drop_rows_before_it_writes_any",
    ),
    Change(
        "a machine is no member until its first request",
        "dbaccessor.sqlite3.redirection:_start_member",
        "lambda cluster: None",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_redirect_starts_the_member_without_waiting_for_the_others",
    ),
    Change(
        "the client closes before earlier functions of atexit, and before logging flushes",
        "dbaccessor.standalone.program.exiting:call_last",
        "atexit.register",
        "tests/functional/dbaccessor/standalone/test_exiting.py::test_each_write_during_the_exit_is_stored_once",
    ),
    Change(
        "an upsert that inserts a row reports no id",
        "dbaccessor.sql.statements:Statement.is_upsert",
        "False",
        "tests/functional/dbaccessor/dbapi/test_upserts.py::test_lastrowid_after_an_upsert_is_that_of_sqlite3",
    ),
    Change(
        "an upsert that only updates reports the id of an earlier statement's row",
        "dbaccessor.sql.counters:CLEAR_UNREAD_ROWID",
        "'SELECT 0'",
        "tests/functional/dbaccessor/dbapi/test_upserts.py::test_an_upsert_with_asyncio_has_an_id_only_if_it_inserts",
    ),
    Change(
        "the member's regexp answers for a program's own",
        "dbaccessor.dbapi.regexp:is_known",
        "lambda function: True",
        "tests/functional/dbaccessor/dbapi/test_regexp.py::test_the_members_regexp_never_replaces_the_programs",
    ),
    Change(
        "an index keeps using a built-in function that the program has replaced",
        "dbaccessor.dbapi.built_ins:is_overridden_by",
        "lambda name, implementation: False",
        "tests/functional/dbaccessor/dbapi/like_sqlite3/test_functions.py::test_a_function_that_the_schema_calls_cannot_be_replaced",
    ),
    Change(
        "a later index uses a built-in function that the program has replaced",
        "dbaccessor.dbapi.transactions:Transactions.check_schema",
        "lambda self, statement: None",
        "tests/functional/dbaccessor/dbapi/like_sqlite3/test_functions.py::test_no_statement_uses_a_later_index_with_a_built_in_that_was_replaced",
    ),
    Change(
        "a temporary table is silently empty after a commit",
        "dbaccessor.dbapi.temporary_names:_may_use_rows",
        "lambda statement, table: False",
        "tests/functional/dbaccessor/dbapi/like_sqlite3/test_transactions.py::test_a_temporary_table_that_has_lost_its_rows_is_rejected",
    ),
    Change(
        "the exit commits half of a running thread's transaction",
        "dbaccessor.standalone.program.references:variables_of_threads",
        "lambda: []",
        "tests/functional/dbaccessor/standalone/test_exiting.py::test_nothing_that_a_running_thread_uses_is_finalized",
    ),
    Change(
        "a commit in __del__ comes after the client has closed",
        "dbaccessor.standalone.program.exiting:finalize_database_users",
        "lambda: None",
        "tests/functional/dbaccessor/standalone/test_exiting.py::test_each_write_during_the_exit_is_stored_once",
    ),
    Change(
        "a program's backup of its redirected file contains no data",
        "dbaccessor.sqlite3.file_operations:_refuse",
        "lambda target, verb, remedy: None",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_the_marker_cannot_be_handled_as_if_it_were_the_data",
    ),
    Change(
        "a program that has deleted its file continues with the old rows",
        "dbaccessor.sqlite3.redirected_path:RedirectedPath._replace_missing_file",
        "lambda self: None",
        "tests/functional/dbaccessor/sqlite3/test_redirection.py::test_a_database_whose_marker_is_gone_is_refused_until_the_next_start",
    ),
)
