"""Scripts are split as SQLite splits them, in linear time."""

import io
import re
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dbaccessor.sql import sql_script, tokens
from dbaccessor.support.text.reader import Unreadable

PIECES = [*"';\"`[]\n ", "--", "/*", "*/", " SELECT 1 ", " CREATE TRIGGER t ", " END ", "; END;"]


def split(text, limit=1 << 24):
    return list(sql_script.statements(io.StringIO(text), limit))


def test_comments_and_blank_lines_may_surround_statements_and_dot_commands():
    text = "-- nightly\n.use leases\n\n/* a\n.b */ SELECT ';'\n , 2; SELECT 3; -- done\n.tables\nSELECT 4\n"

    assert split(text) == [".use leases", "SELECT ';'\n , 2;", "SELECT 3;", ".tables", "SELECT 4"]
    assert split("SELECT 1;\n-- the end\n") == ["SELECT 1;"]


def test_byte_order_marks_of_joined_scripts_are_dropped_except_in_quotes():
    trigger = "CREATE TRIGGER t BEGIN SELECT '\n\ufeff'; END;"

    assert split(f"SELECT 1;\n\ufeff{trigger}\n\ufeff.tables\n\ufeff") == ["SELECT 1;", trigger, ".tables"]


@given(st.lists(st.sampled_from(PIECES), max_size=30).map("".join))
def test_line_by_line_equals_the_whole_text_at_once(text):
    def words(script):
        return [tokens.without_comments(one).split() for one in tokens.split_script(script)]

    assert [one for statement in split(text) for one in words(statement)] == words(text)


@given(st.lists(st.sampled_from(PIECES), max_size=30).map("".join))
def test_shortcut_for_plain_statements_splits_as_the_tokens_do(text):
    with mock.patch.object(tokens, "PLAIN_STATEMENT", re.compile("(?!)")):
        expected = list(tokens.split_script(text))

    assert list(tokens.split_script(text)) == expected


@pytest.mark.parametrize("line", ["'a;\n", "[", "[\n", "/*;\n", "x,\n", ";", "CREATE TRIGGER a;\n"])
def test_long_input_is_split_in_linear_time(line):
    """In quadratic time, each of these would exceed the test's timeout many times over."""
    text = "SELECT " + line * 50_000

    assert len(split(text)) == len(list(tokens.split_script(text)))


@pytest.mark.parametrize("space", ["\xa0", "\u3000", "\x1f", "\x85"])
def test_only_sqlites_spaces_are_stripped(space):
    first, second = f"DELETE FROM t{space}", f"{space}DELETE /**/ FROM t{space}"

    assert list(tokens.split_script(f"{first};\n{second}\n")) == [first, second]
    assert split(f"{first};\n{second}\n") == [f"{first};", second]


def test_unclosed_quote_fails_at_the_length_limit():
    with pytest.raises(Unreadable, match="unclosed quote"):
        split("SELECT '" + "a\n" * 100, 50)
