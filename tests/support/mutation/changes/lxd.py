"""Deliberate bugs in the LXD provider, and in the sweeps that it relies on."""

from mutation.change import Change

_LXD = "controller.domain.providers.lxd"
_TESTS = "tests/unit/controller/domain/providers/lxd"
_PROVIDER = f"{_TESTS}/test_provider.py"
_SWEEPS = "tests/unit/controller/domain/machines/test_sweeps.py"

CHANGES = (
    Change(
        "an LXD container without our tags is deleted",
        f"{_LXD}.provider:LxdProvider._machine_from_tags",
        "lambda self, container: container.name[-36:]",
        f"{_PROVIDER}::test_a_container_with_our_name_but_without_our_tags_is_not_touched",
    ),
    Change(
        "another cluster's LXD containers count as ours",
        f"{_LXD}.tags:of_own",
        "lambda container, cluster: original(container, container.config[_PREFIX + 'cluster'])",
        f"{_PROVIDER}::test_a_restored_copy_of_the_cluster_has_its_own_containers",
    ),
    Change(
        "an agent's secret goes to any server at LXD's address",
        f"{_LXD}.rest:Rest._require_pinned",
        "lambda self, peer: None",
        f"{_PROVIDER}::test_a_server_with_another_certificate_gets_no_request",
    ),
    Change(
        "a late start overwrites the agent's secret in an LXD container",
        f"{_LXD}.guest:install",
        "lambda upload, test: (upload.parent / DONE).unlink(missing_ok=True) or original(upload, test)",
        f"{_TESTS}/test_guest.py::test_a_late_installation_keeps_the_agents_own_secret",
    ),
    Change(
        "the sweep keeps an LXD container that was created after its machine had stopped",
        "controller.domain.machines.tables:stopped_among",
        "async def changed(tx, uuids):\n    return {}",
        f"{_SWEEPS}::test_sweep_stops_an_instance_that_was_created_after_its_machine_had_stopped",
    ),
    Change(
        "the sweep deletes an instance whose row a restore has lost",
        "controller.domain.machines.tables:stopped_among",
        "async def changed(tx, uuids):\n    return {uuid: Machine(uuid, 0, State.STOPPED) for uuid in uuids}",
        f"{_SWEEPS}::test_instance_without_a_row_is_kept_and_logged_once",
    ),
    Change(
        "a container counts as lost while its member of LXD's cluster is down",
        f"{_LXD}.provider:LxdProvider._machine_from_name",
        "lambda self, container: None",
        f"{_PROVIDER}::test_a_container_whose_host_is_down_is_listed_as_unreachable_and_its_requests_wait",
    ),
)
