"""Deliberate bugs in the guards against statements that end a node."""

from mutation.change import Change

_LIMITS = "tests/functional/dbaccessor/dbapi/test_limits.py"

CHANGES = (
    Change(
        "a result with 17 columns counts as narrow",
        "dbaccessor.sql.wide_rows:_MAX_NARROW_COLUMNS",
        "17",
        "tests/unit/dbaccessor/sql/test_statements.py"
        "::test_width_is_many_once_the_header_of_a_row_is_longer_than_a_word",
    ),
)
