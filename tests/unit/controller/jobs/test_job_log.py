import base64
import json
import urllib.parse

import pytest

from controller.jobs.job_log import Redactor

SECRET = "hunter2 'ü\"/\\+&secret"


@pytest.mark.parametrize(
    "shown",
    [
        *(SECRET, repr(SECRET), repr(SECRET.encode()), json.dumps(SECRET), json.dumps(SECRET, ensure_ascii=False)),
        *(urllib.parse.quote(SECRET), urllib.parse.urlencode({"token": SECRET})),
    ],
)
def test_secret_is_found_as_programs_write_it(shown):
    assert "hunter" not in Redactor([SECRET]).redact(f"failed with {shown}.")


@pytest.mark.parametrize("user", ["a", "ab", "abc"])
def test_secret_is_found_in_basic_authentication(user):
    header = base64.b64encode(f"{user}:{SECRET}".encode()).decode()

    assert len(Redactor([SECRET]).redact(header)) < 16


@pytest.mark.parametrize(
    ("secret", "part"),
    [
        ("-----BEGIN KEY-----\nMIIEvQIBADAN\nBgkqhkiG9w0B\n-----END KEY-----\n", "BgkqhkiG9w0B"),
        ('{"type": "key", "private": "abc123def"}', "abc123def"),
        ("postgres://app:p%40ss@db/x", "p@ss"),
        ("me:password@proxy:3128", "password"),
        ("p@ss wörd:1234", "p@ss%20w%C3%B6rd:1234"),
        (" padded\n", "padded"),
    ],
)
def test_parts_of_a_secret_are_found(secret, part):
    assert Redactor([secret, ""]).redact(f"type key {part}") == "type key ***"
