import datetime

import pytest

from controller.jobs import job


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"every": 60, "cron": "* * * * *"}, "not both"),
        ({"every": 0}, "between one second"),
        ({"every": 1.5}, "whole number"),
        ({"every": "5m"}, "number of seconds"),
        ({"timeout": 5}, "needs `every` or `cron`"),
        ({"every": 5, "timezone": "Europe/Berlin"}, "only to `cron`"),
        ({"settings": ["url"]}, "must map each name"),
        ({"settings": {"URL": None}}, "'URL'.*a-z"),
        ({"settings": {"a_b": 1}, "secrets": ["a-b"]}, "declared twice"),
        ({"settings": {"hosts": []}}, "default for hosts"),
        ({"settings": {"share": float("nan")}}, "default for share"),
        ({"retries": 1}, "needs `every` or `cron`"),
        ({"every": 5, "retries": -1}, "from 0 to 100"),
        ({"every": 5, "retries": True}, "from 0 to 100"),
        ({"every": 5, "retries": 1, "retry_delay": 0}, "between one second and one day"),
        ({"schema": [1]}, "list of SQL strings"),
    ],
)
def test_invalid_arguments_are_refused_at_import(arguments, reason):
    with pytest.raises((TypeError, ValueError), match=reason):
        job(**arguments)


def test_function_that_would_not_run_is_refused():
    with pytest.raises(TypeError, match="cannot be a generator"):
        job(lambda run: (yield))
    with pytest.raises(TypeError, match="must take one argument"):
        job(lambda settings, log: None)
    with pytest.raises(TypeError, match="only keyword arguments"):
        job(60)


def test_scheduled_job_has_a_timeout_and_stays_callable():
    doubled = job(every=datetime.timedelta(minutes=5))(lambda number: 2 * number)

    assert (doubled.definition.every_seconds, doubled.definition.timeout_seconds, doubled(2)) == (300, 3600, 4)


def test_schema_is_read_from_a_directory(tmp_path):
    with pytest.raises(ValueError, match="the directory is included in the wheel"):
        job(schema=tmp_path)
    (tmp_path / "0001-a.sql").write_bytes("\ufeffCREATE TABLE a (n);\r\n".encode())

    assert job(schema=tmp_path)(lambda: None).definition.patches == (("0001-a.sql", "CREATE TABLE a (n);\n"),)


def test_settings_get_the_types_of_their_defaults_and_errors_quote_no_value():
    definition = job(settings={"url": None, "limit": 10, "dry": True}, secrets="token")(lambda: None).definition

    found = definition.resolve({"url": "7", "token": "t", "dry": "No"})

    assert found == {"url": "7", "limit": 10, "dry": False, "token": "t"}
    with pytest.raises(ValueError, match="url, token .*not set"):
        definition.resolve({})
    with pytest.raises(ValueError, match="limit .*whole number") as refusal:
        definition.convert("limit", "hunter2")
    assert "hunter2" not in str(refusal.value)
