"""The engine's SQLite has none of the bugs that its patches fix. Some of them show only under `tox -e sanitizer`."""

import contextlib
import sqlite3

import pytest

from dbaccessor.client.local_reads import library
from dbaccessor.client.local_reads.guard import Guard

NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {})"
FTS5_STRUCTURE_ID = 10
FTS5_SEGMENT = 1 << 37
FTS5_DOCLIST_INDEX = 1 << 36
FTS5_LEVEL = 1 << 31


@pytest.fixture
def run():
    """Runs statements on an empty database, and returns the rows of the last one."""
    with contextlib.closing(library.connect(":memory:", 0, Guard())) as connection:
        yield lambda *statements: [list(connection.query(sql)) for sql in statements][-1]


def assert_corrupt(run, *statements):
    with pytest.raises(sqlite3.Error) as raised:
        run(*statements)
    assert raised.value.sqlite_errorcode & 0xFF == sqlite3.SQLITE_CORRUPT


@pytest.mark.parametrize("kind", ["RIGHT", "FULL"])
@pytest.mark.parametrize("indexed", ["number", "shop", "number, shop", "shop, number"])
def test_outer_join_with_a_row_value_in_keeps_unmatched_rows(run, kind, indexed):
    run(
        "CREATE TABLE shelf (shop TEXT, number INTEGER)",
        f"CREATE INDEX by_place ON shelf ({indexed})",
        "INSERT INTO shelf VALUES ('north', 4), ('north', 5), ('south', 4)",
        "CREATE TABLE delivery (shelf INTEGER, item TEXT)",
        "INSERT INTO delivery VALUES (5, 'tea')",
    )

    rows = run(
        f"SELECT shop, number, item FROM delivery {kind} JOIN shelf ON delivery.shelf = number"
        " WHERE (shop, number) IN (VALUES ('north', 4), ('north', 5)) ORDER BY number"
    )

    assert rows == [("north", 4, None), ("north", 5, "tea")]


@pytest.mark.parametrize("function", ["json_each", "json_tree"])
def test_the_root_of_a_json_table_outlives_its_row(run, function):
    run("CREATE TABLE place (path)", "INSERT INTO place VALUES ('$.a'), ('$.c'), ('$.b')")

    rows = run(f"""SELECT min(root), max(root) FROM place, {function}('{{"a": 1, "b": 2, "c": 3}}', place.path)""")

    assert rows == [("$.a", "$.c")]


@pytest.mark.parametrize("function", ["snippet(note)", "offsets(note)", "matchinfo(note, 's')"])
def test_fts4_functions_survive_a_phrase_that_is_reloaded(run, function):
    run("CREATE VIRTUAL TABLE note USING fts4(body)", "INSERT INTO note VALUES ('green tea cup')")

    rows = run(f"""SELECT length({function}) > 0 FROM note WHERE note MATCH 'cup OR "" tea NEAR green NEAR pot'""")

    assert rows == [(1,)]


def test_fts5_prefix_query_merges_negative_and_positive_rowids(run):
    run("CREATE VIRTUAL TABLE note USING fts5(body, detail = none)")
    run(f"INSERT INTO note (rowid, body) VALUES ({-(1 << 62)}, 'team')")

    for count in range(1, 130):  # One of these fills the buffer exactly.
        run(f"INSERT INTO note (rowid, body) VALUES ({count}, 'tea')")
        assert run("SELECT count(*) FROM note('te*')") == [(count + 1,)]


def test_fts5_refuses_a_segment_that_ends_at_the_largest_page_number(run):
    run("CREATE VIRTUAL TABLE note USING fts5(body)", "INSERT INTO note VALUES ('tea')")
    # The record ends with the last page of its only segment. After the rename, FTS5 reads it again.
    run(
        "UPDATE note_data SET block = unhex(substr(hex(block), 1, 2 * length(block) - 2) || '87ffffff7f')"
        f" WHERE id = {FTS5_STRUCTURE_ID}",
        "ALTER TABLE note RENAME TO reopened",
    )

    assert_corrupt(run, "SELECT * FROM reopened('tea') LIMIT 1")


def test_fts5_refuses_a_doclist_index_with_too_many_levels(run):
    run(
        "CREATE VIRTUAL TABLE note USING fts5(body)",
        "INSERT INTO note (note, rank) VALUES ('pgsz', 64)",
        f"{NUMBERS.format(500)} INSERT INTO note SELECT iif(i % 100 = 0, 'tea cup', 'tea') FROM n",
    )
    ((lowest,),) = run(f"SELECT min(id) FROM note_data WHERE id & {FTS5_DOCLIST_INDEX}")
    # The first byte of a page says whether there is a level above it.
    run(f"UPDATE note_data SET block = unhex('01' || substr(hex(block), 3)) WHERE id = {lowest}")
    for level in range(1, 41):
        run(f"REPLACE INTO note_data VALUES ({lowest + level * FTS5_LEVEL}, x'{level < 40:02x}0101')")

    assert_corrupt(run, "SELECT count(*) FROM note('cup AND tea')")


def test_fts5_secure_delete_refuses_a_footer_that_points_past_its_page(run):
    run(
        "CREATE VIRTUAL TABLE note USING fts5(body)",
        "INSERT INTO note (note, rank) VALUES ('secure-delete', 1)",
        "INSERT INTO note VALUES ('cup'), ('pot'), ('tea')",
        f"UPDATE note_data SET block = unhex(hex(block) || '{'87ffffff7f' * 40}') WHERE id = {FTS5_SEGMENT + 1}",
    )

    assert_corrupt(run, "DELETE FROM note WHERE rowid = 1")


def test_rtree_refuses_a_node_that_was_not_stored(run):
    run(
        "CREATE VIRTUAL TABLE area USING rtree(id, low, high)",
        f"{NUMBERS.format(51)} INSERT INTO area SELECT i, i, i + 1 FROM n",  # These fill the root.
        "CREATE TRIGGER ignoring BEFORE INSERT ON area_node BEGIN SELECT raise(IGNORE); END",
        "CREATE TABLE other (x)",
        "INSERT INTO other (rowid) VALUES (0)",  # R-tree takes last_insert_rowid() as the number of its new node.
    )

    assert_corrupt(run, "INSERT INTO area VALUES (52, 0, 1)")
    assert run("SELECT count(*) FROM area") == [(51,)]
