"""A member list means the same however it is written, or is rejected with an error that names the cause."""

import pytest

from dbaccessor import errors
from dbaccessor.standalone import member_names


@pytest.mark.parametrize(
    "entries", [("db1", "db2:9"), ("a=db1", "b=db2"), ("[::1]:1", "[::2]"), ("a=::1", "b=[::2]:2")]
)
@pytest.mark.parametrize(
    "form",
    [
        "{} {}",
        "{}, {},",
        "{};{}",
        "{}\t{}\r",
        "{}\r\n{}\r\n",
        "\ufeff{},\xa0{}",
        '"{},{}"',
        "'{} {}' # all, for now",
        "\u201c{},{}\u201d",
        '"{}" "{}"',
        '["{}", "{}"]',
        "[{}, {}]",
        "({} {})",
        "- {} # first\n- {} # second\n",
        "{},\\\n  {}",
    ],
)
def test_parse_reads_a_list_as_people_type_it(form, entries):
    found = member_names.parse(form.format(*entries), 17666)

    assert found == member_names.by_id((entry.rpartition("=")[::2] for entry in entries), 17666)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("db1 c=db3", "separate members with commas"),
        ("a=10.0.0.1,10.0.0.2 c=10.0.0.3", "separate members with commas"),
        ("a=db1|b=db2", "ADDRESS or ID=ADDRESS"),
        ('"a=db1,b=db2', "ADDRESS or ID=ADDRESS"),
        ("[a=db1,b=db2", "ADDRESS or ID=ADDRESS"),
        ("$ID=db1", r"unexpanded variable \$ID"),
        ("db1,$(POD).shop", r"unexpanded variable \$\(POD\)"),
        ("{{ members }}", "unexpanded variable"),
        ("a=https://db1:2380", "contains a URL"),
        ("db1 db2 # old db3 # new", "several comments"),
    ],
)
def test_parse_names_the_cause(text, cause):
    with pytest.raises(errors.Refused, match=cause):
        member_names.parse(text, 17666)


@pytest.mark.parametrize(
    ("word", "member"),
    [("a", "a"), ('"a"\r', "a"), ("DB1.", "a"), ("db1:17666", "a"), ("a=db1", "a"), ("db2", "db2"), ("b=db1", None)],
)
def test_find_prefers_an_id_to_an_address(word, member):
    assert member_names.find(word, {"a": "db1", "b": "db2", "db2": "db3"}, 17666) == member


@pytest.mark.parametrize("text", ["a\r=db1\r,db2", "a=\n  db1,db2"])
def test_line_break_next_to_the_equals_sign_adds_no_member(text):
    assert member_names.parse(text, 17666) == {"a": "db1", "db2": "db2"}
