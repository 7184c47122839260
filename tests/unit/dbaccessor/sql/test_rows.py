"""Rows by position and by name."""

import copy
import pickle

import pytest

from dbaccessor import Row, Rows
from message_facts import with_facts
from python_calls import python_calls

TWO = Rows(("id", "Name", "id"), ((1, "a", 8), (2, "b", 9)))


def test_a_row_is_a_tuple_with_names():
    row = TWO[1]

    assert (row, row[-1], row[:2]) == ((2, "b", 9), 9, (2, "b"))
    assert (row["id"], row["Name"], row["NAME"]) == (2, "b", "b")
    assert dict(row) == {"id": 2, "Name": "b"}
    assert pickle.loads(pickle.dumps(row))["name"] == "b"


def test_an_unknown_name_lists_the_columns():
    with pytest.raises(KeyError, match=with_facts("no column nme", "id, Name, id")):
        TWO[0]["nme"]


def test_rows_can_be_counted_and_iterated_more_than_once():
    assert len(TWO) == 2
    assert list(TWO) == list(TWO) == list(TWO.rows)


@pytest.mark.parametrize("count", [0, 2])
def test_one_needs_exactly_one_row(count):
    with pytest.raises(LookupError, match=f"the result has {count}"):
        Rows(TWO.columns, TWO.rows[:count]).one()


def test_first_and_scalar_are_none_without_a_row():
    empty = Rows(TWO.columns, ())

    assert (empty.first(), empty.scalar()) == (None, None)
    assert (TWO.first(), TWO.scalar()) == ((1, "a", 8), 1)


def test_each_row_is_exactly_a_row_so_that_a_serializer_finds_it():
    assert {type(row) for row in (*TWO, TWO[0])} == {Row}


@pytest.mark.parametrize(
    "change",
    [
        lambda row: setattr(row, "note", 1),
        lambda row: vars(row).update(note=1),
        lambda row: delattr(row, "_columns"),
        lambda row: row.__getstate__().clear(),
        lambda row: setattr(row, "__dict__", {}),
    ],
)
def test_a_change_to_the_attributes_of_a_row_leaves_the_other_rows_alone(change):
    first, second = TWO

    change(first)

    assert not hasattr(second, "note")
    assert second["name"] == "b"
    assert vars(second) == vars(TWO[1]) == {"_columns": TWO.columns}


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda row: pickle.loads(pickle.dumps(row, 0))])
def test_a_duplicate_of_a_row_has_its_names_and_its_attributes(duplicate):
    first, second = TWO
    first.note = 1

    assert (duplicate(first).note, duplicate(second)["name"]) == (1, "b")
    assert pickle.dumps(list(TWO)) == pickle.dumps([TWO[0], TWO[1]])


def test_building_many_rows_needs_no_python_call_per_row():
    many = Rows(("n",), tuple((n,) for n in range(10_001)))

    with python_calls() as calls:
        rows = list(many)

    assert [row["n"] for row in rows] == list(range(10_001))
    assert len(calls) < 100
