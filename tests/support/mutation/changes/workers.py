"""Deliberate bugs in the installation of workers."""

from mutation.change import Change

CHANGES = (
    Change(
        "a package that has never run with a lease counts as tried",
        "controller.plugins.installer:Installer._watch_plugins",
        "lambda self, packages: asyncio.sleep(0)",
        "tests/unit/controller/plugins/test_installer.py::test_a_candidate_is_installed_only_after_it_ran_with_a_lease",
    ),
    Change(
        "new workers restart a controller whose refresh is paused",
        "controller.plugins.installer:Installer._restart_problem",
        "lambda self: None",
        "tests/unit/controller/plugins/test_installer.py::test_no_restart_while_a_refresh_is_pending",
    ),
    Change(
        "a package runs although other wheels are installed",
        "controller.plugins.admission:Admission.affected_by",
        "lambda self, wheels: set()",
        "tests/unit/controller/plugins/test_admission.py::test_a_package_runs_only_while_its_wheels_are_installed",
    ),
    Change(
        "a controller that was cut off starts a package that may have been removed",
        "controller.plugins.admission:_FRESH_SECONDS",
        "1e9",
        "tests/unit/controller/plugins/test_admission.py::test_nothing_starts_on_a_stale_rollout",
    ),
    Change(
        "every crash of controllerd counts against a plugin",
        "controller.plugins.crashes:culprit",
        "lambda dump, places: next(iter(places.values()))",
        "tests/unit/controller/plugins/test_crashes.py::test_only_a_crash_in_the_plugin_counts",
    ),
    Change(
        "the warning about a slow statement contains its values",
        "dbaccessor.sql.sql_text:summarize",
        "lambda sql: sql",
        "tests/functional/dbaccessor/member/test_lock_holders.py::test_open_asyncio_transaction_warns_once",
    ),
    Change(
        "the history keeps the values of a statement",
        "dbaccessor.sql.sql_text:_may_be_value",
        "lambda token, before: False",
        "tests/unit/dbaccessor/sql/test_sql_text.py::test_without_values_keeps_no_literal_and_no_comment",
    ),
    Change(
        "a trial runs a patch that removes a column of the installed version",
        "controller.plugins.patches:_describe_removal",
        "lambda *_: __import__('asyncio').sleep(0)",
        "tests/functional/controller/test_patches.py::test_a_breaking_patch_waits_until_the_release_is_settled",
    ),
)
