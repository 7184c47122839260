"""How each command changes the member list, and every reason to refuse one."""

from __future__ import annotations

import dataclasses

import pytest

from dbaccessor import errors
from dbaccessor.conf import Change, Changes
from dbaccessor.standalone.command_socket import Request
from dbaccessor.standalone.process import membership_plan
from samples.situations import NAMED, conf

ALL, TWO = frozenset("012"), frozenset("01")
NEW = "10.0.0.13"
HEALTHY = membership_plan.Facts(NAMED, Changes(), 1, ALL, ALL, ALL, ALL)
DOWN = {"answering": TWO, "healthy": TWO}
REMOVED = {
    "conf": conf(db_bind_addresses={"0": "10.0.0.10", "1": "10.0.0.11"}, departed=("2",)),
    "changes": Changes("c", {"2": Change(4, "10.0.0.12", removed=True)}),
}
GONE = {**REMOVED, **DOWN, "nodes": TWO, "voters": TWO}
GONE_WITHOUT_ID = {"conf": conf(departed=(NEW,)), "changes": Changes("c", {NEW: Change(4, NEW, removed=True)})}
TYPO = {
    "conf": conf(db_bind_addresses={**NAMED.db_bind_addresses, "3": "10.0.0.31"}),
    "changes": Changes("c", {"3": Change(1, "10.0.0.31")}),
}


def add(new_id, address):
    return Request("add-member", new_id=new_id, address=address)


def remove(member):
    return Request("remove-member", member)


def replace(member, new_id="", address=""):
    return Request("replace-member", member, new_id, address)


@pytest.mark.parametrize(
    ("request_", "facts", "changes"),
    [
        (add("", NEW), {}, {NEW: Change(1, NEW, False, 1)}),
        (add("", "10.0.0.12:17666"), {}, {}),
        (add("3", NEW), TYPO, {"3": Change(2, NEW, False, 1)}),
        (add("2", "10.0.0.12"), GONE, {"2": Change(5, "10.0.0.12", False, 1)}),
        (add("10.0.0.12", "10.0.0.12"), GONE, {"10.0.0.12": Change(1, "10.0.0.12", False, 1)}),
        (add("", NEW), GONE_WITHOUT_ID, {NEW: Change(5, NEW, False, 1)}),
        (remove("3"), TYPO, {"3": Change(2, "", True, 1)}),
        (remove("10.0.0.12"), DOWN, {"2": Change(1, "10.0.0.12", True, 1)}),
        (remove("2"), {"outdated": frozenset("2")}, {"2": Change(1, "10.0.0.12", True, 1)}),
        (remove("2"), GONE, {}),
        (replace("2"), DOWN, {}),
        (replace("2", "3", NEW), DOWN, {"2": Change(1, "10.0.0.12", True, 1), "3": Change(1, NEW, False, 1)}),
        (replace("2", "3", NEW), GONE, {"3": Change(1, NEW, False, 1)}),
    ],
)
def test_command_makes_only_the_changes_that_are_still_needed(request_, facts, changes):
    assert membership_plan.plan(request_, dataclasses.replace(HEALTHY, **facts)).changes == changes


@pytest.mark.parametrize(
    ("request_", "facts", "said"),
    [
        (remove("1"), DOWN, "writes would stop, because member 2 is down"),
        (remove("1"), {"healthy": TWO}, "member 2 is down or not storing writes"),
        (remove("1"), REMOVED, "member 2 is still being removed"),
        (remove("0"), {"nodes": frozenset("0"), "voters": frozenset("0")}, "the last member"),
        (remove("0"), {"voters": frozenset("0")}, "the only voter"),
        (remove("7"), {}, "unknown member 7; the members are 0, 1, 2"),
        (add("3", NEW), {"outdated": frozenset("1")}, "member 1 would not learn of the change"),
        (add("3", "10.0.0.11"), {}, "is the address of member 1"),
        (add("", "10.0.0.12:17666"), GONE, "removed member 2: specify 2=10.0.0.12:17666"),
        (replace("2", "", "10.0.0.12"), GONE, "removed member 2: specify 2=10.0.0.12"),
        (add("1", NEW), {}, "belongs to the machine at 10.0.0.11"),
        (add("2", NEW), GONE, "belongs to the machine at 10.0.0.12"),
        (add("3", NEW), {"departed": frozenset("3")}, "is in `departed`"),
        (add("3", NEW), {"conf": conf(tls="off")}, "with a `secret`"),
        (add("new", NEW), {"changes": Changes("c", {str(n): Change(1, "", True) for n in range(256)})}, "256 ids"),
        (add("a,b", NEW), {}, "is not a valid id"),
        (replace("2", "3", NEW), {}, "is still running"),
        (replace("2", "2", NEW), DOWN, "give the new machine a different id"),
    ],
)
def test_command_that_could_cost_the_quorum_or_data_is_refused(request_, facts, said):
    with pytest.raises(errors.Refused, match=said):
        membership_plan.plan(request_, dataclasses.replace(HEALTHY, **facts))


def test_changes_list_every_node_at_its_current_address():
    before = {"0": Change(1, "10.0.0.10"), "1": Change(1, "10.0.0.99")}
    facts = dataclasses.replace(HEALTHY, changes=Changes("c", before))

    changes = membership_plan.whole_list(membership_plan.plan(add("3", NEW), facts), facts)

    assert {i: (c.number, c.address) for i, c in changes.items()} == {
        "0": (1, "10.0.0.10"),
        "1": (2, "10.0.0.11"),
        "2": (1, "10.0.0.12"),
        "3": (1, NEW),
    }
