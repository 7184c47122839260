"""The application databag that the leader publishes, rule by rule."""

import dataclasses
import json
from collections.abc import Iterable

import pytest

import topology
from db_cluster import AppBag, UnitBag
from topology import Goal, Rendered, View

U0, U1, U2, U3 = (UnitBag(str(n), f"10.0.0.{n + 4}") for n in range(4))
FOUNDED = AppBag(
    generation=4,
    cluster_uuid="u-1",
    bootstrap_controller="0",
    bootstrapped=True,
    addresses={"0": "10.0.0.4", "1": "10.0.0.5"},
    units={"0": "c/0", "1": "c/1"},
)
FOUNDING = dataclasses.replace(FOUNDED, bootstrapped=False)


def propose(
    app: AppBag,
    *bags: UnitBag,
    alive: Iterable[str] | None = None,
    dying: Iterable[str] = (),
    rendered: Rendered = Rendered(),  # noqa: B008  # A frozen value.
    known: bool = True,
) -> topology.Proposal:
    units = {f"c/{bag.controller_id}": bag for bag in bags}
    goal = Goal(frozenset(units if alive is None else alive), frozenset(dying)) if known else None
    return topology.propose(View(app, units, goal, rendered), lambda: "u-new")


def state(controller_id: str, uuid: str = "u-1", epoch: int = 1, index: int = 17, voters: str = "01") -> str:
    return json.dumps(
        {
            "cluster-uuid": uuid,
            "epoch": {"number": epoch, "tag": "9f"},
            "controller-id": controller_id,
            "role": "voter",
            "last-index": index,
            "voters": list(voters),
        }
    )


def told(bag: UnitBag, db_state: str) -> UnitBag:
    return dataclasses.replace(bag, db_state=db_state)


# The map is complete or unchanged.


def test_complete_view_maps_all_addresses():
    app = propose(AppBag(), U0, U1).app

    assert app.addresses == {"0": "10.0.0.4", "1": "10.0.0.5"}
    assert app.units == {"0": "c/0", "1": "c/1"}
    assert (app.unresolved, app.departed, app.generation) == ((), (), 1)


@pytest.mark.parametrize(
    "unready", [UnitBag("2"), UnitBag("", "10.0.0.6"), UnitBag("")], ids=["no address", "no id", "nothing"]
)
def test_a_peer_without_both_keys_is_unresolved_never_half_present(unready: UnitBag):
    view = View(AppBag(), {"c/0": U0, "c/2": unready}, Goal(frozenset({"c/0", "c/2"})))

    app = topology.propose(view, lambda: "u-new").app

    assert app.addresses == {"0": "10.0.0.4"}
    assert app.unresolved == ("2",)


def test_map_uses_the_published_id_not_the_unit_number():
    view = View(AppBag(), {"c/0": U0, "c/1": UnitBag("9", "10.0.0.5")}, Goal(frozenset({"c/0", "c/1"})))

    app = topology.propose(view, lambda: "u-new").app

    assert app.addresses == {"0": "10.0.0.4", "9": "10.0.0.5"}
    assert app.units == {"0": "c/0", "9": "c/1"}


def test_pending_unit_does_not_delay_the_address_of_a_visible_one():
    proposal = propose(FOUNDED, U0, U1, U2, alive=["c/0", "c/1", "c/2", "c/3"])

    assert proposal.app.addresses == {**FOUNDED.addresses, "2": U2.address}
    assert proposal.app.units == {**FOUNDED.units, "2": "c/2"}
    assert proposal.app.generation == FOUNDED.generation + 1
    assert proposal.incomplete_view_reason == "not in the relation yet: c/3"


def test_new_generation_names_a_pending_unit_because_it_may_have_joined_early():
    app = propose(FOUNDED, U0, U1, U2, alive=["c/0", "c/1", "c/2", "c/3"]).app
    assert AppBag.parse(app.dump()).unresolved == ("3",)

    assert propose(app, U0, U1, U2, U3).app.unresolved == ()
    assert propose(app, U0, U1, U2).app.unresolved == ()


def test_pending_unit_does_not_delay_a_changed_address():
    moved = dataclasses.replace(U1, address="10.9.0.5")

    assert propose(FOUNDED, U0, moved, alive=["c/0", "c/1", "c/3"]).app.addresses["1"] == "10.9.0.5"


def test_pending_unit_delays_departures():
    app = propose(FOUNDED, U0, U2, alive=["c/0", "c/2", "c/3"]).app

    assert (app.departed, app.addresses["1"], app.addresses["2"]) == ((), U1.address, U2.address)


def test_pending_unit_delays_all_addresses_until_the_cluster_exists():
    assert propose(FOUNDING, U0, U1, U2, alive=["c/0", "c/1", "c/2", "c/3"]).app == FOUNDING


def test_pending_unit_delays_a_unit_with_an_old_storage():
    returning = dataclasses.replace(U2, former_members=("2", "7"))

    assert propose(FOUNDED, U0, U1, returning, alive=["c/0", "c/1", "c/2", "c/3"]).app == FOUNDED


def test_visible_unit_does_not_take_the_address_of_an_unseen_one():
    duplicate = dataclasses.replace(U2, address=U1.address)

    assert propose(FOUNDED, U0, duplicate, alive=["c/0", "c/1", "c/2"]).app.addresses == FOUNDED.addresses


def test_new_leader_without_visible_peers_does_not_shrink_the_map():
    assert propose(FOUNDED, U1, alive=["c/0", "c/1"]).app == FOUNDED


def test_an_unknown_goal_state_leaves_the_map_unchanged():
    proposal = propose(FOUNDED, U0, known=False)

    assert proposal.app == FOUNDED
    assert "goal-state" in proposal.incomplete_view_reason


def test_a_peer_with_a_newer_schema_leaves_the_map_unchanged():
    newer = dataclasses.replace(U2, schema=2)

    assert propose(FOUNDED, U0, U1, newer).app == FOUNDED


def test_an_id_departs_when_goal_state_no_longer_names_its_unit():
    proposal = propose(FOUNDED, U0)

    assert proposal.app.addresses == {"0": "10.0.0.4"}
    assert proposal.app.departed == ("1",)
    assert proposal.app.generation == 5
    assert "departed: 1" in " ".join(proposal.reasons)


def test_dying_unit_stays_in_map_while_goal_state_names_it():
    assert propose(FOUNDED, U0, dying=["c/1"]).app == FOUNDED


def test_dying_unit_stays_in_the_map_and_blocks_no_join():
    before = propose(FOUNDED, U0, U1, U2).app

    proposal = propose(before, U0, U1, U2, U3, alive=["c/0", "c/1", "c/3"], dying=["c/2"])

    assert proposal.incomplete_view_reason == ""
    assert proposal.app.addresses == {**before.addresses, "3": U3.address}
    assert proposal.app.departed == ()


def test_dying_unit_is_not_added_to_the_map():
    assert propose(FOUNDED, U0, U1, U2, alive=["c/0", "c/1"], dying=["c/2"]).app == FOUNDED


@pytest.mark.parametrize("new_units", [(), ("c/4",)])
def test_members_that_a_new_leader_has_not_seen_delay_departures_but_are_not_named(new_units: tuple[str, ...]):
    goal = Goal(frozenset({"c/1", "c/2", "c/3", *new_units}))
    view = View(FOUNDED, {"c/2": U2}, goal, member_ids=frozenset("0123"))

    proposal = topology.propose(view, lambda: "u-new")

    assert proposal.app.departed == ()
    assert proposal.incomplete_view_reason
    assert tuple(unit for unit in goal.alive if unit in proposal.incomplete_view_reason) == new_units


def test_pending_unit_alone_causes_no_new_generation():
    proposal = propose(FOUNDED, U0, U1, alive=["c/0", "c/3"], dying=["c/1"])

    assert proposal.app == FOUNDED
    assert proposal.incomplete_view_reason == "not in the relation yet: c/3"


def test_new_unit_may_take_the_address_of_a_dying_unit():
    app = propose(FOUNDED, U0, U1, UnitBag("2", U1.address), alive=["c/0", "c/2"], dying=["c/1"]).app

    assert app.addresses == {"0": U0.address, "2": U1.address}
    assert (app.unresolved, app.departed) == (("1",), ())


def test_dying_unit_adds_no_subnet_to_the_management_space():
    units = {"c/0": dataclasses.replace(U0, management=("10.0.0.0/24",)), "c/1": U1}
    view = View(FOUNDED, units, Goal(frozenset({"c/0"}), frozenset({"c/1"})), space="blue")

    space = topology.propose(view, lambda: "u-new").app.management_space

    assert space is not None
    assert (space.name, space.subnets) == ("blue", ("10.0.0.0/24",))


def test_an_unresolved_unit_departs_as_well():
    app = propose(dataclasses.replace(FOUNDED, unresolved=("2",), units={**FOUNDED.units, "2": "c/2"}), U0, U1).app

    assert (app.unresolved, app.departed) == ((), ("2",))


def test_an_address_that_a_peer_no_longer_publishes_stays_in_the_map():
    assert propose(FOUNDED, U0, UnitBag("1")).app == FOUNDED


def test_a_new_address_of_a_peer_replaces_its_old_one():
    assert propose(FOUNDED, U0, UnitBag("1", "10.0.0.9")).app.addresses["1"] == "10.0.0.9"


def test_two_units_may_swap_their_addresses():
    app = propose(FOUNDED, dataclasses.replace(U0, address=U1.address), dataclasses.replace(U1, address=U0.address)).app

    assert app.addresses == {"0": U1.address, "1": U0.address}
    assert app.unresolved == ()


def test_address_in_use_is_reassigned_after_its_owner_moves():
    moved = dataclasses.replace(U0, address=U1.address)

    first = propose(FOUNDED, moved, U1).app
    second = propose(first, moved, dataclasses.replace(U1, address="10.0.0.9")).app

    assert first.addresses == FOUNDED.addresses
    assert second.addresses == {"0": U1.address, "1": "10.0.0.9"}


def test_remembered_address_goes_to_the_unit_that_publishes_it():
    app = propose(FOUNDED, dataclasses.replace(U0, address=U1.address), UnitBag("1")).app

    assert app.addresses == {"0": U1.address}
    assert app.unresolved == ("1",)


def test_a_departed_id_never_comes_back():
    tombstoned = dataclasses.replace(FOUNDED, departed=("2",))

    app = propose(tombstoned, U0, U1, U2).app

    assert app == tombstoned


def test_of_two_units_with_one_address_the_later_is_unresolved():
    app = propose(FOUNDED, U0, U1, UnitBag("2", "10.0.0.5")).app

    assert app.addresses == FOUNDED.addresses
    assert app.unresolved == ("2",)


def test_ids_are_ordered_by_number():
    app = propose(AppBag(), UnitBag("10", "10.0.0.5"), UnitBag("9", "10.0.0.5")).app

    assert app.unresolved == ("10",)


# The generation.


def test_unchanged_view_changes_nothing():
    proposal = propose(FOUNDED, U0, U1, rendered=Rendered(4, FOUNDED.digest()))

    assert proposal.app == FOUNDED
    assert proposal.reasons == ()


@pytest.mark.parametrize("where", ["peer", "disk"])
def test_new_generation_exceeds_every_rendered_generation(where: str):
    peer = dataclasses.replace(U0, rendered_generation=9 if where == "peer" else 4, digest="x")

    app = propose(FOUNDED, peer, rendered=Rendered(9 if where == "disk" else 4, "x")).app

    assert app.generation == 10


def test_rendered_but_unpublished_generation_is_overtaken():
    app = propose(FOUNDED, U0, dataclasses.replace(U1, rendered_generation=5, digest="x")).app

    assert app.generation == 6
    assert app.digest() == FOUNDED.digest()


def test_generation_rendered_with_another_digest_is_overtaken():
    app = propose(FOUNDED, U0, dataclasses.replace(U1, rendered_generation=4, digest="other")).app

    assert app.generation == 5


def test_older_rendered_generation_causes_no_new_generation():
    assert propose(FOUNDED, U0, dataclasses.replace(U1, rendered_generation=3, digest="x")).app == FOUNDED


# Bootstrap once.


def test_the_first_map_names_a_bootstrap_controller_and_a_new_cluster():
    app = propose(AppBag(), U0, U1).app

    assert (app.cluster_uuid, app.bootstrap_controller, app.bootstrapped) == ("u-new", "0", False)


def test_no_bootstrap_controller_is_chosen_without_an_address():
    app = propose(AppBag(), UnitBag("0")).app

    assert (app.cluster_uuid, app.bootstrap_controller) == ("", "")
    assert app.unresolved == ("0",)


def test_bootstrap_controller_is_used_only_after_it_was_read_back():
    proposal = propose(AppBag(), U0)

    assert not proposal.may_render_after(AppBag())
    assert proposal.may_render_after(proposal.app)


def test_bootstrap_controller_is_kept_while_its_unit_exists():
    assert propose(FOUNDING, U0, U1).app == FOUNDING


@pytest.mark.parametrize("where", ["dying", "out of sight"])
def test_bootstrap_controller_is_kept_while_its_unit_may_still_exist(where: str):
    if where == "dying":
        proposal = propose(FOUNDING, U1, dying=["c/0"])
    else:
        proposal = propose(FOUNDING, U1, alive=["c/0", "c/1"])

    assert (proposal.app.cluster_uuid, proposal.app.bootstrap_controller) == ("u-1", "0")


def test_departed_bootstrap_controller_is_replaced_with_a_new_cluster_uuid():
    proposal = propose(FOUNDING, U1)

    assert (proposal.app.cluster_uuid, proposal.app.bootstrap_controller) == ("u-new", "1")
    assert not proposal.may_render_after(FOUNDING)


def test_departed_bootstrap_controller_is_kept_while_a_unit_is_unseen():
    left = dataclasses.replace(FOUNDING, addresses={"1": "10.0.0.5"}, units={"1": "c/1"}, departed=("0",))

    assert propose(left, U1, alive=["c/1", "c/2"]).app.cluster_uuid == "u-1"
    assert propose(left, U1, alive=["c/1"]).app.cluster_uuid == "u-new"


def test_departed_bootstrap_controller_is_kept_while_a_disk_has_its_cluster():
    proposal = propose(FOUNDING, dataclasses.replace(U1, cluster_uuid="u-1"))

    assert (proposal.app.cluster_uuid, proposal.app.bootstrap_controller) == ("u-1", "0")


def test_departed_bootstrap_controller_is_kept_once_the_cluster_exists():
    app = propose(FOUNDED, dataclasses.replace(U1, cluster_uuid="u-1")).app

    assert (app.cluster_uuid, app.bootstrap_controller, app.bootstrapped) == ("u-1", "0", True)


def test_a_dying_unit_does_not_become_the_bootstrap_controller():
    three = dataclasses.replace(FOUNDING, addresses={"0": "10.0.0.4", "1": "10.0.0.5", "2": "10.0.0.6"})
    three = dataclasses.replace(three, units={"0": "c/0", "1": "c/1", "2": "c/2"})

    app = propose(three, U1, U2, alive=["c/2"], dying=["c/1"]).app

    assert (app.cluster_uuid, app.bootstrap_controller) == ("u-new", "2")


def test_bootstrap_controller_is_kept_if_it_has_no_successor():
    app = propose(FOUNDING, UnitBag("2")).app

    assert (app.cluster_uuid, app.bootstrap_controller) == ("u-1", "0")


def test_the_first_db_state_of_any_unit_makes_the_cluster_bootstrapped():
    app = propose(FOUNDING, U0, told(U1, state("1"))).app

    assert app.bootstrapped
    assert app.cluster_uuid == "u-1"


def test_bootstrapped_is_published_although_the_map_cannot_change_now():
    app = propose(FOUNDING, told(U0, state("0")), alive=["c/0", "c/1"]).app

    assert app.bootstrapped
    assert app.addresses == FOUNDING.addresses


def test_a_lost_cluster_uuid_is_taken_from_a_member_never_invented():
    lost = dataclasses.replace(FOUNDED, cluster_uuid="", bootstrapped=False, bootstrap_controller="")

    app = propose(lost, U0, told(U1, state("1"))).app

    assert (app.cluster_uuid, app.bootstrapped) == ("u-1", True)
    assert app.bootstrap_controller == "1", "without a founder, no other controller would join"


def test_no_member_departs_while_its_storage_may_still_come():
    has_old_data = dataclasses.replace(U2, cluster_uuid="u-1")

    waiting = propose(FOUNDED, has_old_data).app
    came = dataclasses.replace(told(UnitBag("1", "10.0.0.9"), state("1")), cluster_uuid="u-1")
    view = View(waiting, {"c/2": has_old_data, "c/3": came}, Goal(frozenset({"c/2", "c/3"})))

    assert waiting.departed == ()
    assert waiting.units == {"0": "", "1": "", "2": "c/2"}
    assert topology.propose(view, lambda: "u-new").app.departed == ("0",)
    assert propose(FOUNDED, U2).app.departed == ("0", "1"), "a unit without old data waits for no storage"


def test_new_application_waits_for_former_members_and_reserves_their_ids():
    old = UnitBag(
        "2", "10.0.0.9", rendered_generation=4, cluster_uuid="u-1", db_state=state("2"), former_members=("0", "1", "2")
    )
    # This unit has chosen its id before the leader published anything.
    units, goal = {"new/0": old, "new/1": U1}, Goal(frozenset({"new/0", "new/1"}))

    waiting = topology.propose(View(AppBag(), units, goal), lambda: "u-new").app

    assert (waiting.cluster_uuid, waiting.departed, waiting.unresolved) == ("u-1", (), ("0", "1"))
    assert waiting.units == {"0": "", "1": "", "2": "new/0", "1001": "new/1"}
    assert waiting.addresses == {"2": "10.0.0.9", "1001": U1.address}
    units["new/0"] = dataclasses.replace(old, former_members=())
    assert topology.propose(View(waiting, units, goal), lambda: "u-new").app.departed == ("0", "1")


def test_former_members_of_a_storage_depart_from_a_serving_cluster():
    old = dataclasses.replace(U2, cluster_uuid="u-1", former_members=("0", "1", "2"))

    assert propose(FOUNDED, told(U0, state("0")), old).app.departed == ("1",)


def test_lost_cluster_uuid_comes_from_disk_without_a_bootstrap_controller():
    lost = dataclasses.replace(FOUNDED, cluster_uuid="", bootstrapped=False, bootstrap_controller="")

    app = propose(lost, U0, dataclasses.replace(U1, cluster_uuid="u-1")).app

    assert (app.cluster_uuid, app.bootstrap_controller) == ("u-1", "")


def test_a_db_state_of_another_cluster_does_not_rename_a_bootstrapped_one():
    app = propose(FOUNDED, U0, told(U1, state("1", uuid="u-other"))).app

    assert app.cluster_uuid == "u-1"
    assert app.db_state == ""


# The newest known voters.


def test_newest_db_state_is_chosen_by_epoch_then_index():
    states = [state("0", epoch=1, index=90), state("1", epoch=2, index=20), state("2", epoch=2, index=30)]

    app = propose(FOUNDED, *(told(bag, text) for bag, text in zip((U0, U1, U2), states, strict=True))).app

    assert app.db_state == states[2]


def test_the_newest_db_state_does_not_get_older_when_its_unit_is_gone():
    newest = state("1", index=90)

    app = propose(dataclasses.replace(FOUNDED, db_state=newest), told(U0, state("0", index=17))).app

    assert app.db_state == newest


def test_a_newer_db_state_alone_causes_no_new_generation():
    app = propose(FOUNDED, U0, told(U1, state("1"))).app

    assert (app.generation, app.db_state) == (4, state("1"))
