import pytest

from controller.jobs.definition import Definition
from controller.plugins.rollout import Wheel
from controller.scheduler import settings
from controller.scheduler.store import Catalogue, Package
from controller.unit.charm_settings import CharmSettings

DEFINITION = Definition(settings={"url": None, "page_size": 1, "user": None}, secrets=("api_key",))
PACKAGE = Package(Wheel("feed", "1", "", 0), (), {}, {"read-feed": DEFINITION})
CATALOGUE = Catalogue(1, (PACKAGE,), {"read-feed": {"url": "stored", "page-size": "2", "api-key": "stored"}})


def test_charm_values_take_precedence_and_job_secrets_are_always_secret():
    charm = CharmSettings({"read_feed": {"page-size": "3"}}, {"read-feed-user": "me"})

    found = settings.given("read-feed", DEFINITION, CATALOGUE, charm)

    assert {key: (each.text, each.source, each.is_secret) for key, each in found.items()} == {
        "url": ("stored", "hactl", False),
        "page_size": ("3", "job-settings", False),
        "user": ("me", "job-secrets", True),
        "api_key": ("stored", "hactl", True),
    }


def test_misspelled_charm_keys_are_reported():
    charm = CharmSettings({"read-feed": {"url": "", "ulr": ""}, "feed": {}}, {"read-feed-api-key": "", "api-key": ""})

    assert [text.split(",")[0].split()[-1] for text in settings.unused(CATALOGUE, charm)] == ["ulr", "feed", "api-key"]


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("token\n", "token"),
        ("\ufefftoken\r\n", "token"),
        ("\ntoken\n \n", "token"),
        (" pass word \n", " pass word "),
        ("BEGIN\r\n\r\nEND\r\n", "BEGIN\n\nEND\n"),
        ("\r\n", "\r\n"),
    ],
)
def test_every_source_gives_the_same_value(text, value):
    charm = CharmSettings({"read-feed": {"url": text}}, {"read-feed-api-key": text})
    catalogue = Catalogue(1, (PACKAGE,), {"read-feed": {"user": text}})

    found = settings.given("read-feed", DEFINITION, catalogue, charm)

    assert [each.text for each in found.values()] == [value] * 3
    assert DEFINITION.convert("url", text) == value
    assert DEFINITION.convert("url", value) == value
