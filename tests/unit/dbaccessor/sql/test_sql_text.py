"""The history and the log keep a statement's structure, but none of its values."""

import pytest

from dbaccessor.sql import sql_text


@pytest.mark.parametrize(
    ("sql", "kept"),
    [
        ("insert into t\n values ('it''s', \"secret\", x'5ec2', NULL);", "insert into t values (?, ?, x?, NULL)"),
        ("UPDATE t SET a = -12.5e+3, b = 0xBEEF, c = .5, d = true", "UPDATE t SET a = -?+?, b = ?, c = ?, d = ?"),
        ("/* secret */ DELETE/* 'secret */FROM t -- secret", "DELETE FROM t"),
        ("UPDATE t SET a = '--', b = '/*' WHERE c = :name", "UPDATE t SET a = ?, b = ? WHERE c = :name"),
        ('DELETE FROM "my t" WHERE a IS DISTINCT FROM "secret"', 'DELETE FROM "my t" WHERE a IS DISTINCT FROM ?'),
        ("CREATE TABLE t (a DEFAULT secret, b DEFAULT [secret])", "CREATE TABLE t (a DEFAULT ?, b DEFAULT ?)"),
        ("INSERT INTO t DEFAULT VALUES", "INSERT INTO t DEFAULT VALUES"),
        (
            "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT RAISE(ABORT, secret); SELECT 'secret'; END",
            "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT RAISE(ABORT, ?) SELECT ? END",
        ),
        (
            'SELECT "t"."a" FROM "t" JOIN "u" WHERE "u"."b" = "secret" OR 1."secret"',
            'SELECT "t"."a" FROM "t" JOIN "u" WHERE "u"."b" = ? OR ??',
        ),
        ("INSERT INTO t VALUES ('secret", "an unparsable statement"),
    ],
)
def test_without_values_keeps_no_literal_and_no_comment(sql, kept):
    assert sql_text.without_values(sql) == kept


@pytest.mark.parametrize("quoting", ["'{}'", '"{}"', "`{}`", "[{}]", "/* {} */ 1"])
def test_summarize_hides_a_long_value_at_which_it_cuts(quoting):
    summary = sql_text.summarize(f"UPDATE t SET a = {quoting.format('secret ' * 9000)}")

    assert summary.startswith("UPDATE t SET a =")
    assert "secret" not in summary


def test_summarize_is_short_and_printable():
    summary = sql_text.summarize('UPDATE "\x1b[2J" SET ' + "a = b, " * 9000)

    assert summary.isprintable()
    assert len(summary) <= 1000
