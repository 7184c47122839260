"""Deliberate bugs in the removal and the refresh of units."""

from mutation.change import Change

CHANGES = (
    Change(
        "a leaving unit takes its backups with it",
        "backup.archives:local_files",
        "lambda: []",
        "tests/unit/charm/removal/test_backups_of_a_leaving_unit.py::test_unit_stays_while_no_other_unit_has_its_backups",
    ),
    Change(
        "the loss of all data leaves the application active",
        "hook_status:HookStatus.with_data_loss",
        "lambda self, status: status",
        "tests/unit/charm/removal/test_data_loss.py::test_loss_blocks_the_unit_and_the_application_in_every_epoch",
    ),
    Change(
        "a unit with the last copy goes although another unit stays",
        "removal.last_copy:can_leave",
        "lambda view: True",
        "tests/unit/charm/removal/test_last_copy.py::test_stop_fails_at_its_deadline_and_leaves_controllerd_running",
    ),
    Change(
        "a member departs although a unit may be running it",
        "topology:_find_members_without_unit",
        "lambda view, units: view.member_ids - set(units)",
        "tests/unit/charm/removal/test_members_without_unit.py::test_member_stays_while_a_unit_may_be_running_it",
    ),
    Change(
        "a new unit waits for a leader unit that waits for it",
        "removal.early_join:_has_leaving_member",
        "lambda now: False",
        "tests/unit/charm/removal/test_early_join.py::test_the_unit_gives_itself_an_address_and_a_certificate",
    ),
    Change(
        "the charm uses a storage only where Juju 3.6 mounts it",
        "storage:adopt",
        "lambda model: Path('/var/lib/juju/storage/data').exists() and original(model)",
        "tests/unit/charm/test_storage.py::test_a_new_unit_keeps_its_state_directory_in_its_storage",
    ),
    Change(
        "controllerd keeps its old libdqlite after a refresh",
        "installed_copy:_CODE_PATTERNS",
        "tuple(pattern for pattern in original if '.so' not in pattern)",
        "tests/unit/charm/test_workload.py::test_changed_service_code_requires_a_restart",
    ),
)
