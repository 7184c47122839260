"""Which line of stdin hactl uses as the password."""

import pytest

from controller.hactl.verbs import client
from controller.unit.failure import Failure


@pytest.mark.parametrize("password", ["a b ", "#1"])
def test_blank_lines_are_skipped_and_the_password_stays_as_typed(password):
    assert client._read_password("password", iter([" \n", "\n", f"{password}\n", "\n"])) == password


def test_comment_is_not_mistaken_for_the_password():
    with pytest.raises(Failure, match="comment"):
        client._read_password("password", iter(["# prod\n", "secret\n"]))
