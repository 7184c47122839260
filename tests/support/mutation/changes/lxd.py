"""Deliberate bugs in the LXD provider, and in the sweeps that it relies on."""

from mutation.change import Change

_LXD = "controller.domain.providers.lxd"
_TESTS = "tests/unit/controller/domain/providers/lxd"
_PROVIDER = f"{_TESTS}/test_provider.py"
_ORPHANS = f"{_TESTS}/test_orphans.py::test_only_our_containers_of_models_that_were_destroyed_in_this_epoch_are_deleted"

CHANGES = (
    Change(
        "an LXD container without our tags is deleted",
        f"{_LXD}.provider:LxdProvider._machine_of",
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
        "controller.domain.machines.tables:provided",
        "async def changed(tx):\n    return {machine.uuid: machine for machine in await listed(tx)}",
        "tests/unit/controller/domain/machines/test_sweeps.py"
        "::test_sweep_stops_an_instance_that_was_created_after_its_machine_had_stopped",
    ),
    Change(
        "the sweep deletes the LXD containers of a model that a restore has lost",
        f"{_LXD}.orphans:_is_orphan",
        "lambda container, models, epoch: container.model not in models",
        _ORPHANS,
    ),
    Change(
        "the sweep deletes the LXD containers of a living model",
        f"{_LXD}.orphans:_is_orphan",
        "lambda container, models, epoch: original(container, (), epoch)",
        _ORPHANS,
    ),
)
