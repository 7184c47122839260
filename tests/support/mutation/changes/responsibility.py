"""Deliberate bugs in leases and fences."""

from mutation.change import Change

CHANGES = (
    Change(
        "a claim takes a lease whatever its row says by then",
        "controller.leases.store:MOVES",
        'UnmarkedBatch(original.write.replace(" WHERE ", " WHERE 1 OR "), original.ask, key_width=3, rising=True)',
        "tests/unit/controller/leases/test_store.py::test_real_statements_satisfy_the_contract",
    ),
    Change(
        "a lease is taken before its duration has passed",
        "controller.leases.observed_state:ObservedState.free_at",
        "lambda self, key: self.unchanged_since(key) or 0.0",
        "tests/unit/controller/leases/test_observed_state.py::test_unchanged_row_is_free_after_its_duration",
    ),
    Change(
        "a heartbeat that is answered late extends a lease that is over",
        "controller.leases.renewer:Renewer.end_if_expired",
        "lambda self, held: False",
        "tests/unit/controller/leases/test_manager.py::test_heartbeat_answer_read_after_a_pause_does_not_renew",
    ),
    Change(
        "a holder works until the very moment at which another may begin",
        "controller.leases.timing:Timing.margin_seconds",
        "staticmethod(lambda duration_seconds: 0.0)",
        "tests/unit/controller/leases/test_timing.py::test_up_to_the_default_latency_a_lease_has_the_default_duration",
    ),
    Change(
        "a controller that stops keeps its leases",
        "controller.leases.renewer:Renewer.release_all",
        """
async def changed(self, why, seconds):
    return None
""",
        "tests/unit/controller/leases/test_manager_release.py::test_clean_stop_releases_the_lease_immediately",
    ),
    Change(
        "a former holder can still write: no fence in its transaction",
        "controller.leases.fence:FencedDatabase._check_fence",
        """
async def changed(self, tx):
    return None
""",
        "tests/unit/controller/leases/test_fence.py::test_former_holder_is_fenced_from_reads_and_writes",
    ),
)
