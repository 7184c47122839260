"""How a member's arguments and the membership commands' changes are merged into controller.conf."""

from __future__ import annotations

import msgspec
import pytest

from dbaccessor import conf
from dbaccessor.conf import Change, Changes
from dbaccessor.standalone import settings
from dbaccessor.standalone.process import member_conf
from dbaccessor.state.identity import Epoch, Identity, Known, Members
from dbaccessor.state.store import Store
from message_facts import with_facts

A, B, C, D = (f"127.0.0.{n}" for n in range(1, 5))
OLD = {"a": A, "b": B, "c": C}
REPLACED = Changes("id", {"c": Change(1, C, True, 1), "d": Change(1, D, False, 1)})
ME = Identity(cluster_uuid="embedded", controller_id="a", dqlite_id=1, epoch=Epoch(1, "id"), state="member")


@pytest.fixture
def start(tmp_path):
    """Write controller.conf as member a does, and return its members."""
    Store(tmp_path).save_identity(ME)

    def start(members, news=None, **options):
        member_conf.write(settings.parse(tmp_path, A, members, **options), tmp_path, found=False, news=news)
        return conf.parse((tmp_path / conf.FILE_NAME).read_text()).db_bind_addresses

    start(OLD)
    return start


def test_old_arguments_neither_drop_an_added_member_nor_bring_a_removed_one_back(start):
    now = {"a": A, "b": B, "d": D}

    assert start(OLD, REPLACED) == start(OLD) == start(now) == start({"a": A, "b": B}) == now
    assert start([f"a={A}", f"b={B}", C, D]) == now


def test_arguments_still_move_remove_and_list_an_added_member(start):
    start(OLD, REPLACED)

    assert start({**OLD, "d": "127.0.0.9"})["d"] == "127.0.0.9"
    assert start(OLD, departed="d") == start(OLD) == {"a": A, "b": B}
    assert "d" in start({**OLD, "d": D})


def test_later_command_brings_a_departed_member_back(start):
    start(OLD, REPLACED, departed="d")

    assert start(OLD, Changes("id", {"c": Change(2, C), "d": Change(2, D)})) == {**OLD, "d": D}


def test_changes_are_dropped_when_the_directory_joins_another_cluster(start, tmp_path):
    start(OLD, REPLACED)
    Store(tmp_path).save_identity(msgspec.structs.replace(ME, epoch=Epoch(2, "other-tag")))

    assert start(OLD) == OLD


@pytest.mark.parametrize(("epoch", "is_listed"), [(Epoch(1, "id"), False), (Epoch(2, "id-tag"), True)])
def test_removed_member_returns_only_if_the_cluster_was_recovered_on_it(start, tmp_path, epoch, is_listed):
    start(OLD, Changes("id", {"a": Change(1, A, True, 1)}))
    Store(tmp_path).save_identity(msgspec.structs.replace(ME, epoch=epoch))
    Store(tmp_path).save_members(Members(known=(Known("a", ME.name), Known("b", "controller-b-2", dropped=True))))

    assert ("a" in start(OLD)) == is_listed


def test_latest_change_in_this_cluster_wins_in_any_order():
    later, foreign = Changes("id", {"c": Change(2, C)}), Changes("other", {"d": Change(9, D, True)})
    told = [REPLACED, later, foreign]

    assert Changes.of_cluster("id", told) == Changes.of_cluster("id", reversed(told))
    assert Changes.of_cluster("id", told).members == REPLACED.members | later.members


def test_member_that_was_added_by_its_address_keeps_its_real_id(start, tmp_path):
    start(OLD, Changes("id", {D: Change(1, D)}))
    Store(tmp_path).save_members(Members(aliases={D: "d"}, known=(Known("d", "controller-d-4"),)))

    assert start(OLD) == start(OLD) == start({**OLD, "d": D}) == {**OLD, "d": D}
    assert start(OLD, departed="d") == start(OLD) == OLD


def test_address_that_the_arguments_give_to_another_member_is_never_listed_twice(start, tmp_path):
    start(OLD, Changes("id", {D: Change(1, D)}))
    assert start({**OLD, "d": D}) == {**OLD, "d": D}

    start({**OLD, "d": D}, Changes("id", {"e": Change(1, "127.0.0.5")}))
    Store(tmp_path).save_members(Members(known=(Known("e", "controller-e-5"),)))
    with pytest.raises(conf.BadConf, match=with_facts("member e", "address")):
        start({**OLD, "d": "127.0.0.5"})
