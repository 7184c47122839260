"""Deliberate bugs in the rules of jobs: one process at a time, each slot once, no privileges, and no secret shown."""

from mutation.change import Change

_LAUNCHER = "tests/unit/controller/scheduler/test_launcher.py"
_RECORDS = "tests/unit/controller/scheduler/test_records.py"
_RUNS = "tests/unit/controller/scheduler/test_runs.py"

CHANGES = (
    Change(
        "a run that has returned counts as interrupted, and is repeated",
        "controller.jobs.messages:Order.ends_at_return",
        "property(lambda self: False)",
        f"{_LAUNCHER}::test_run_that_has_returned_succeeds_although_it_is_stopped_afterwards",
    ),
    Change(
        "a run that has returned is repeated after its controller is lost",
        "controller.scheduler.records:Record.note_return",
        "lambda self, run_id: self",
        f"{_RUNS}::test_run_that_has_returned_is_not_retried_after_its_controller_is_lost",
    ),
    Change(
        "a run whose remaining work was cut off looks like a plain success",
        "controller.scheduler.launcher:_sanitize",
        "lambda ending: dataclasses.replace(original(ending), cut_off='')",
        f"{_LAUNCHER}::test_run_that_has_returned_succeeds_and_reports_what_cut_it_off",
    ),
    Change(
        "a job's database is deleted because a restored backup lacks its model",
        "controller.domain.models.store:require_database",
        "lambda tx, uuid: find(tx, uuid)",
        "tests/unit/controller/scheduler/test_pruning.py::test_late_write_for_a_model_that_a_restored_backup_lacks_deletes_no_database",
    ),
    Change(
        "a job outlives its lease while controllerd hangs",
        "controller.jobs.messages:deadline_line",
        "lambda boottime: original(boottime + 30)",
        f"{_LAUNCHER}::test_job_is_killed_at_the_deadline_while_controllerd_hangs",
    ),
    Change(
        "a job outlives its lease while its supervisor hangs",
        "controller.jobs.processes:KillTimer.set",
        "lambda self, boottime: None",
        f"{_LAUNCHER}::test_job_is_killed_at_the_deadline_while_its_supervisor_hangs_too",
    ),
    Change(
        "a job's children outlive its run",
        "controller.jobs.processes:kill_descendants",
        "lambda: None",
        f"{_LAUNCHER}::test_processes_that_a_job_leaves_behind_are_gone_when_the_run_ends",
    ),
    Change(
        "a job runs as root",
        "controller.jobs.processes:_reserve_user",
        "lambda job: 0",
        f"{_LAUNCHER}::test_job_has_no_privileges_and_nothing_of_controllerds_environment",
    ),
    Change(
        "a job's output shows a secret that arrives in two chunks",
        "controller.jobs.redactor:_start_of_unfinished",
        "lambda spelling, text: len(text)",
        "tests/unit/controller/jobs/test_job_log.py::test_secret_is_masked_across_any_chunk_boundary",
    ),
    Change(
        "a job's error shows its secret",
        "controller.jobs.redactor:Redactor.redact",
        "lambda self, text: text",
        f"{_LAUNCHER}::test_secret_reaches_neither_the_log_nor_the_error",
    ),
    Change(
        "a restore starts a slot again",
        "controller.scheduler.records:Record.adopt",
        "lambda self, definition, epoch, now: original(self, definition, self.epoch or epoch, now)",
        f"{_RECORDS}::test_no_slot_starts_twice_under_failovers_restores_pauses_and_skewed_clocks",
    ),
    Change(
        "new time zone rules start a slot again",
        "controller.scheduler.records:Record.effective_cursor",
        "lambda self, definition: self.cursor",
        f"{_RUNS}::test_daily_job_runs_once_on_the_day_when_its_time_zone_rules_change",
    ),
    Change(
        "a new schedule starts a slot of the past",
        "controller.scheduler.records:Record.reschedule",
        "lambda self, epoch, now, keeps_work: original(self, epoch, self.cursor or now, keeps_work=keeps_work)",
        f"{_RUNS}::test_new_schedule_begins_now",
    ),
    Change(
        "a slot that has run under a wrong clock starts again",
        "controller.scheduler.records:Record.resume",
        "lambda self, now, early_slots=(): original(self, now)",
        f"{_RUNS}::test_clock_that_was_ahead_is_reported_and_its_slot_does_not_run_again",
    ),
    Change(
        "run-job repeats a slot that has succeeded",
        "controller.scheduler.commands:_check_repeat",
        "lambda *arguments, **options: None",
        f"{_RUNS}::test_slot_that_has_succeeded_is_repeated_only_with_force",
    ),
    Change(
        "run-job repeats a slot whose success is forgotten",
        "controller.scheduler.commands:_check_unrecorded",
        "lambda job, record, slot: None",
        f"{_RUNS}::test_slot_whose_row_is_deleted_is_repeated_only_with_force",
    ),
    Change(
        "the trial of a job keeps its patches",
        "controller.scheduler.patches:apply",
        "lambda database, definition, seconds, roll_back=False: original(database, definition, seconds)",
        "tests/functional/controller/jobs/test_one_controller.py::test_failed_trial_changes_nothing",
    ),
    Change(
        "a run continues on a restored database",
        "controller.scheduler.restoring:_remove_fence",
        "lambda source: asyncio.sleep(0)",
        "tests/functional/controller/jobs/test_restoring.py::test_job_that_is_resumed_early_never_writes_across_the_switch",
    ),
    Change(
        "a job gets the secret of another job",
        "controller.scheduler.settings:_owners",
        "lambda definitions: {key: dict([owners.popitem()]) for key, owners in original(definitions).items()}",
        "tests/unit/controller/scheduler/test_settings.py::test_secret_that_matches_two_jobs_goes_to_neither",
    ),
)
