"""The registration string survives copying, and other text is refused with a reason."""

from __future__ import annotations

import base64
import functools
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from controller.api import registration
from controller.api.registration import BadRegistration, Registration
from samples.certificate_authority import TestAuthority

_text = st.text(max_size=50)


@functools.cache
def one() -> Registration:
    return Registration(
        user="admin",
        secret="s" * 22,
        controller_name="prod",
        controller_uuid="u",
        ca_cert=TestAuthority().current.certificate,
        addresses=("10.0.0.1:17070",),
    )


@given(st.builds(Registration, user=_text, secret=_text, controller_name=_text, controller_uuid=_text, ca_cert=_text,
                 addresses=st.lists(_text, max_size=3).map(tuple)))  # fmt: skip
def test_registration_round_trips(found: Registration):
    assert registration.parse(registration.render(found)) == found


def test_spaces_and_line_breaks_of_a_terminal_do_not_matter():
    text = registration.render(one())

    assert registration.parse("  " + "\n".join(text[i : i + 60] for i in range(0, len(text), 60)) + "\n") == one()
    assert len(text) < 1500


@pytest.mark.parametrize("cut", [6, 20, -1, -5, -200])
def test_truncated_string_is_refused_as_incomplete(cut: int):
    with pytest.raises(BadRegistration, match="incomplete: copy all of it"):
        registration.parse(registration.render(one())[:cut])


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "must begin with"),
        ("hello", "must begin with"),
        ("hac2_abc", "upgrade hactl"),
        ("hac1_" + "A" * 70_000, "too long"),
    ],
)
def test_foreign_newer_and_overlong_strings_get_their_own_errors(text: str, says: str):
    with pytest.raises(BadRegistration, match=says):
        registration.parse(text)


def test_deeply_nested_string_raises_bad_registration():
    packed = zlib.compress(b'{"later":' + 10_000 * b"[")

    with pytest.raises(BadRegistration):
        registration.parse("hac1_" + base64.urlsafe_b64encode(packed).decode())


@given(st.text(max_size=100))
def test_arbitrary_text_raises_bad_registration(text: str):
    with pytest.raises(BadRegistration):
        registration.parse("hac1_" + text)


@pytest.mark.parametrize("width", [5, 72, 10_000])
@pytest.mark.parametrize("quote", ["", "> "])
def test_find_takes_a_wrapped_string_and_leaves_the_password(width: int, quote: str):
    fields = dict.fromkeys(("user", "secret", "controller_name", "controller_uuid", "ca_cert"), "ann")
    text = registration.render(registration.Registration(**fields, addresses=()))
    wrapped = [f"{quote}{text[start : start + width]}\n" for start in range(0, len(text), width)]
    lines = iter(["# for Ann\n", "\n", *wrapped, "password\n"])

    assert (registration.find(lines), list(lines)) == (text, ["password\n"])
