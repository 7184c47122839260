"""Multi-unit scenarios of bootstrap, leader change and removal, hook by hook."""

from collections.abc import Iterator

import pytest

from models.many_units import Model


@pytest.fixture
def model() -> Iterator[Model]:
    model = Model()
    for _ in range(3):
        model.add_unit()
    model.leader = 0
    yield model
    model.close()


def round_of_hooks(model: Model, *numbers: int) -> None:
    """Tell these units (all, if none is named) of everybody, and run one hook of each, in this order."""
    for number in numbers or sorted(model.hosts):
        for peer in range(model.next_number):
            model.tell(number, peer)
        model.hook(number)


def settle(model: Model) -> None:
    for _ in range(6):
        round_of_hooks(model)


def test_three_units_form_one_cluster_bootstrapped_by_the_first(model: Model):
    settle(model)

    assert [unit for unit, _ in model.foundings] == [0]
    assert {host.node.cluster for host in model.hosts.values()} == {model.published[-1].cluster_uuid}
    assert model.published[-1].bootstrapped
    assert all(host.conf and host.conf.bootstrapped for host in model.hosts.values())


def test_failed_bootstrap_hook_of_a_former_leader_creates_no_cluster(model: Model):
    round_of_hooks(model, 1, 2)  # They share their addresses; nobody leads yet.
    for peer in (1, 2):
        model.tell(0, peer)

    model.hook(0, fails=True)
    model.leader = 1
    settle(model)

    assert len(model.foundings) == 1


def test_hook_failure_after_bootstrap_creates_no_second_cluster(model: Model):
    round_of_hooks(model, 1, 2)
    round_of_hooks(model, 0)

    model.hook(0, fails=True)
    model.leader = 1
    settle(model)

    assert [unit for unit, _ in model.foundings] == [0]
    assert {host.node.cluster for host in model.hosts.values()} == {model.foundings[0][1]}


def test_next_leader_publishes_a_change_that_its_predecessor_missed(model: Model):
    settle(model)
    newcomer = model.add_unit()
    round_of_hooks(model, newcomer)

    model.force_remove(0)
    model.leader = 1
    settle(model)

    assert set(model.published[-1].addresses) == {"1", "2", str(newcomer)}
    assert model.published[-1].departed == ("0",)
    assert {host.conf.generation for host in model.hosts.values() if host.conf} == {model.published[-1].generation}


def test_next_leader_overtakes_the_generation_of_a_failed_leader(model: Model):
    settle(model)
    model.force_remove(2)
    model.tell(0, 2)
    model.hook(0, fails=True)  # It rendered the map without unit 2, and nobody knows.
    alone = model.hosts[0].conf
    assert alone is not None
    assert alone.generation > model.published[-1].generation

    model.leader = 1
    model.add_unit()
    settle(model)

    assert model.published[-1].generation > alone.generation
    assert model.hosts[0].conf is not None
    assert model.hosts[0].conf.generation == model.published[-1].generation


def test_one_hook_renders_two_forced_removals(model: Model):
    settle(model)
    model.force_remove(1)
    model.force_remove(2)

    model.tell(0, 1)
    model.hook(0)  # The departure of the first: the second is still in the relation.

    assert model.hosts[0].conf is not None
    assert model.hosts[0].conf.db_bind_addresses == {"0": "10.0.0.10"}
    assert model.hosts[0].conf.departed == ("1", "2")


def test_new_leader_without_visible_peers_shrinks_nothing(model: Model):
    settle(model)
    newcomer = model.add_unit()

    model.leader = newcomer
    model.hook(newcomer)

    assert set(model.published[-1].addresses) == {"0", "1", "2", "3"}


def test_bootstrap_controller_removed_before_bootstrap_is_replaced_with_new_uuid(model: Model):
    round_of_hooks(model, 1, 2)
    round_of_hooks(model, 0)
    named = model.published[-1]
    assert (named.bootstrap_controller, model.foundings) == ("0", [])

    model.force_remove(0)
    model.leader = 1
    settle(model)

    assert [unit for unit, _ in model.foundings] == [1]
    assert model.foundings[0][1] != named.cluster_uuid
    assert {host.node.cluster for host in model.hosts.values()} == {model.foundings[0][1]}


def test_settled_units_change_nothing_however_often_their_hooks_run(model: Model):
    settle(model)
    before = (dict(model.app_bag), [(dict(h.bag), h.conf) for h in model.hosts.values()])

    for number in (2, 0, 0, 1, 2, 1):
        round_of_hooks(model, number)

    assert (model.app_bag, [(h.bag, h.conf) for h in model.hosts.values()]) == before
