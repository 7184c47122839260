"""Deliberate bugs in how a restore treats the other members, and in which backups are deleted."""

from mutation.change import Change

_MISTAKES = "tests/functional/dbaccessor/standalone/test_mistakes.py::"
_SERVING = _MISTAKES + "test_a_restored_member_that_finds_the_others_serving_never_replaces_their_data"
_ACCESS = "tests/functional/controller/api/test_restored_access.py::"

CHANGES = (
    Change(
        "a restore brings back removed users and old passwords",
        "controller.domain.restored_access:_replace_accounts",
        "lambda accounts: ()",
        _ACCESS + "test_whatever_was_revoked_after_the_backup_stays_revoked",
    ),
    Change(
        "a restore brings back the secrets of removed machines",
        "controller.domain.restored_access:_current_secrets",
        "lambda saved, current: []",
        _ACCESS + "test_whatever_was_revoked_after_the_backup_stays_revoked",
    ),
    Change(
        "a restore brings back an application's revoked credential",
        "controller.domain.restored_access:_limit_credentials",
        "lambda saved, current: original(saved, None)",
        "tests/functional/controller/test_application_credentials.py"
        "::test_after_a_restore_only_credentials_that_are_valid_then_and_now_open_a_database",
    ),
    Change(
        "a recovery from older data brings back removed users",
        "dbaccessor.backup.amendments:run_on_node",
        "lambda *_: None",
        _ACCESS + "test_undoing_a_restore_keeps_later_revocations",
    ),
    Change(
        "a copy of a cluster runs the original's jobs",
        "dbaccessor.backup.restoring:_mark_as_paused_copy",
        "lambda *_: None",
        "tests/functional/controller/jobs/test_paused_copy.py::test_a_copy_runs_no_job_until_it_is_resumed",
    ),
    Change(
        "a dry run does not name the databases that the backup lacks",
        "dbaccessor.backup.removed_databases:compare",
        "lambda manifest, present, **_: Removal((), None)",
        "tests/unit/controller/hactl/test_backup.py::test_dry_run_names_the_leaders_databases_that_the_backup_lacks",
    ),
    Change(
        "a restore overlooks the databases of a stopped member",
        "dbaccessor.backup.removed_databases:listed_in",
        "lambda data_dir: (CONTROLLER,)",
        "tests/functional/dbaccessor/backup/test_removed_databases.py"
        "::test_restore_and_import_name_the_databases_that_the_file_lacks",
    ),
    Change(
        "an import replaces the data by a file without tables",
        "dbaccessor.backup.sqlite_files:_refuse_empty",
        "lambda database: None",
        "tests/unit/dbaccessor/backup/test_file_kinds.py::test_empty_or_foreign_file_is_refused_with_the_remedy",
    ),
    Change(
        "a backup deletes the work folder of a running one",
        "dbaccessor.backup.work_folder:_is_abandoned",
        "lambda *_: True",
        "tests/unit/dbaccessor/backup/test_work_folder.py::test_only_the_folder_of_a_killed_command_is_deleted",
    ),
    Change(
        "--keep deletes another cluster's backups",
        "dbaccessor.backup.retention:_is_of_cluster",
        "lambda *_: True",
        "tests/unit/dbaccessor/backup/test_retention.py::test_other_files_neither_expire_nor_count",
    ),
    Change(
        "--keep deletes a backup that another member has made meanwhile",
        "dbaccessor.backup.retention:expired",
        "lambda new, *rest: original(new.with_name('z'), *rest)",
        "tests/unit/dbaccessor/backup/test_retention.py::test_neither_the_new_backup_nor_a_later_one_expires",
    ),
    Change(
        "a restore takes a slow member for a stopped one",
        "dbaccessor.network.inquiry:Inquiry.ask",
        "lambda self, dialer, addresses: ask_briefly(dialer, addresses)",
        "tests/unit/dbaccessor/network/test_inquiry.py::test_a_slow_member_is_found_at_any_ip_address_of_its_name",
    ),
    Change(
        "a restore goes on although a lookup has failed",
        "dbaccessor.network.inquiry:Findings.doubt",
        "lambda *_: None",
        "tests/unit/dbaccessor/backup/recover/test_force_new_cluster.py::test_a_failed_lookup_refuses_the_command_unless_it_is_forced",
    ),
    Change(
        "a restored member supersedes members that serve at its start",
        "dbaccessor.member.policy.tentative_epoch:_find_objection",
        "lambda *_: None",
        _SERVING,
    ),
    Change(
        "a restored member names its epoch in the very question",
        "dbaccessor.network.dial:Dialer.encode",
        "lambda self, hello: handshake.encode(hello)",
        _SERVING,
    ),
    Change(
        "restored members do not give way to each other",
        "dbaccessor.member.policy.tentative_epoch:_takes_precedence",
        "lambda *_: False",
        "tests/unit/dbaccessor/member/policy/test_tentative_epoch.py"
        "::test_one_of_two_restored_members_yields_and_the_other_waits_for_it",
    ),
    Change(
        "members are ready although a restore has split them",
        "dbaccessor.member.policy.decide:_check_split",
        "lambda *_: None",
        "tests/unit/dbaccessor/member/policy/test_decide.py::test_a_split_lasts_until_the_rival_is_absent",
    ),
    Change(
        "a program of a restored directory writes into another epoch",
        "dbaccessor.client.directory_connector:DirectoryConnector._other_cluster",
        "lambda self, answer, epoch: original(self, answer, Epoch(99, epoch.tag))",
        "tests/unit/dbaccessor/client/test_directory_connector.py::test_a_program_accepts_no_earlier_and_no_rival_epoch",
    ),
)
