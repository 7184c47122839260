import base64
import json
import urllib.parse

import pytest

from controller.jobs.job_log import JobLog
from controller.jobs.journal import Journal
from controller.jobs.messages import MAX_OUTPUT_CHARACTERS
from controller.jobs.redactor import Redactor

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


def tail_of(text, secrets, chunk_bytes=4096):
    log = JobLog(Journal("work", None), Redactor(secrets))
    data = text.encode()
    for start in range(0, len(data), chunk_bytes):
        log.feed(data[start : start + chunk_bytes])
    log.finish()
    return log.tail


@pytest.mark.parametrize("secret", [SECRET, "abab", "pin\n123", "BEGIN KEY\nAw==\nEND KEY"])
def test_secret_is_masked_across_any_chunk_boundary(secret, capfd):
    for chunk_bytes in range(1, 60):
        assert tail_of(f"<{secret}{secret}> {secret}", [secret], chunk_bytes) == "<******> ***\n"
        assert capfd.readouterr().err.endswith("job work: <******> ***\n")


def test_secret_is_masked_before_the_tail_is_cut():
    rest = "." * (MAX_OUTPUT_CHARACTERS - 6) + "\n"

    assert tail_of("x" * 100_000 + SECRET + rest, [SECRET]) == f"xx***{rest}"


def test_secret_is_masked_if_the_output_ends_within_it():
    assert tail_of(f"token {SECRET[:-1]}", [SECRET]) == "token ***\n"


def test_tail_has_lines_without_control_characters():
    assert tail_of("1%\r2%\r\n\x1b[2J", []) == "1%\n2%\n\\x1b[2J\n"
