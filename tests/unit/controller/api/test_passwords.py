"""The hash of a password or secret matches only that value, and does not reveal it."""

from __future__ import annotations

import base64

import pytest

from controller.api import passwords


def test_hash_is_salted_and_matches_only_its_password():
    kept = passwords.hash_password("correct horse")

    assert passwords.matches("correct horse", kept)
    assert not passwords.matches("correct hors", kept)
    assert not passwords.matches("", kept)
    assert "correct" not in kept
    assert passwords.hash_password("correct horse") != kept


def test_hash_with_an_older_cost_still_matches(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.undo()  # Nothing is made cheap here.
    salt = "AAAAAAAAAAAAAAAAAAAAAA=="
    cheap = f"scrypt$4.8.1${salt}${base64.b64encode(passwords._scrypt('old', bytes(16), 4, 8, 1)).decode()}"

    assert passwords.matches("old", cheap)
    assert passwords.hash_password("new").startswith("scrypt$14.8.5$")


@pytest.mark.parametrize(
    "kept", [None, "", "plain", "scrypt$14.8.5$x", "scrypt$a.b.c$AA==$AA==", "scrypt$60.8.5$AA==$AA==", "md5$1.1.1$$"]
)
def test_invalid_hash_matches_no_password(kept: str | None):
    assert not passwords.matches("anything", kept)


@pytest.mark.parametrize("password", ["", "x" * 1025])
def test_empty_or_overlong_password_is_unsuitable(password: str):
    with pytest.raises(passwords.InvalidPassword):
        passwords.hash_password(password)
    assert not passwords.matches(password, passwords.hash_password("x"))


def test_a_secret_is_128_random_bits_and_only_its_digest_is_kept():
    secret = passwords.new_secret()
    kept = passwords.hash_secret(secret)

    assert len(secret) == 22
    assert passwords.new_secret() != secret
    assert secret not in kept
    assert passwords.secret_matches(secret, kept)
    assert not passwords.secret_matches(secret + "x", kept)
    assert not passwords.secret_matches(secret, None)
    assert not passwords.secret_matches("", None)
