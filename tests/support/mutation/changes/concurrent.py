"""Deliberate bugs in concurrent transactions."""

from mutation.change import Change

_TESTS = "tests/functional/dbaccessor/client/test_concurrent.py"
_HISTORIES = "tests/functional/dbaccessor/client/test_concurrent_histories.py"
_TRANSCRIPT = "engine/src/transcript.c"

CHANGES = (
    Change(
        "a concurrent transaction commits although its results have changed",
        _TRANSCRIPT,
        old="memcmp(digest, step->digest, DIGEST_BYTES) == 0",
        instead="true",
        test=f"{_HISTORIES}::test_a_transaction_commits_if_and_only_if_it_has_the_same_outcomes_in_serial",
    ),
    Change(
        "a concurrent transaction commits although its triggers have changed other rows",
        _TRANSCRIPT,
        old="sqlite3_total_changes64(db) - transcript->earlier_changes",
        instead="0",
        test=f"{_TESTS}::test_the_rows_that_a_trigger_changes_are_part_of_the_outcome",
    ),
    Change(
        "a concurrent transaction commits after a schema change",
        _TRANSCRIPT,
        old="transcript->schema_version != dbaccessor_schema_version(db)",
        instead="false",
        test=f"{_TESTS}::test_a_changed_outcome_is_a_conflict_that_stores_nothing",
    ),
    Change(
        "a concurrent transaction reuses the AUTOINCREMENT id of a deleted row",
        _TRANSCRIPT,
        old="!rowids_is_overtaken(transcript->rowids, root_page, *rowid)",
        instead="true",
        test=f"{_TESTS}::test_an_id_that_another_row_has_had_is_a_conflict",
    ),
    Change(
        "a function is retried after it has committed",
        "dbaccessor.dbapi.conflicts:note_commit",
        instead="lambda: None",
        test=f"{_TESTS}::test_retry_conflicts_never_repeats_a_commit",
    ),
)
