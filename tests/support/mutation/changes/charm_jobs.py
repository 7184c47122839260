"""Deliberate bugs in what the charm does for jobs, and in the sandbox of controllerd."""

from mutation.change import Change

CHANGES = (
    Change(
        "a removed unit leaves the secrets of jobs on its disk",
        "storage:forget_settings",
        "lambda folder: None",
        "tests/unit/charm/jobs/test_jobs.py::test_a_removed_unit_leaves_no_secret",
    ),
    Change(
        "jobs keep the old revision of a Juju secret",
        "jobs.settings_file:is_for_jobs",
        "lambda model, secret: False",
        "tests/unit/charm/jobs/test_jobs.py::test_a_changed_secret_is_written_immediately_and_nowhere_else",
    ),
    Change(
        "the first trial of a manifold runs in the sandbox",
        "controller.unit.confinement:loads_manifolds",
        "lambda at: original(at) and json.loads((at / 'workers/state.json').read_text())['current']",
        "tests/unit/charm/jobs/test_sandboxes.py::test_exactly_the_processes_that_load_manifolds_are_unconfined",
    ),
    Change(
        "a removed unit leaves the cluster during a scheduled run",
        "jobs.runs:drain",
        "lambda *_: None",
        "tests/unit/charm/jobs/test_runs.py::test_removed_unit_leaves_the_cluster_after_the_run",
    ),
    Change(
        "the wait for a scheduled run uses up the time for which a refresh protects the quorum",
        "workload:pause_restart_timer",
        "lambda: None",
        "tests/unit/charm/refresh/test_refresh_hooks.py::test_quorum_is_checked_again_after_a_scheduled_run",
    ),
)
