import pytest

from controller.jobs.definition import Definition
from controller.plugins.rollout import Wheel
from controller.scheduler import run_setup, settings
from controller.scheduler.store import Catalogue, Package
from controller.unit.charm_settings import CharmSettings
from dbaccessor import errors
from message_facts import has_facts, with_facts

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


MAIL = {"mail-eu": Definition(secrets=("token",)), "mail": Definition(settings={"eu_token": "default"})}
WITH_MAIL = Catalogue(1, (PACKAGE, Package(Wheel("mail", "1", "", 0), (), {}, MAIL)))


@pytest.mark.parametrize("name", MAIL)
def test_secret_that_matches_two_jobs_goes_to_neither(name):
    charm = CharmSettings({}, {"mail-eu-token": "hunter2"})

    assert settings.given(name, MAIL[name], WITH_MAIL, charm) == {}
    obstacle = run_setup.make_setup(name, WITH_MAIL, charm, unpacker=None)
    assert has_facts(obstacle.reason, "mail-eu-token", "eu_token", "job mail-eu", "rename")


def test_ambiguous_key_stops_only_its_own_jobs_and_only_while_it_has_a_value():
    charm = CharmSettings({}, {"mail-eu-token": "hunter2", "read-feed-user": "me"})

    settings.check_secrets("read-feed", WITH_MAIL, charm)
    settings.check_secrets("mail", WITH_MAIL, CharmSettings({}, {"read-feed-user": "me"}))

    assert settings.given("read-feed", DEFINITION, WITH_MAIL, charm)["user"].text == "me"


def test_installation_cannot_add_an_ambiguous_key_but_can_keep_one():
    settings.check_installation(MAIL, WITH_MAIL.definitions)

    for old in ({}, {"mail": MAIL["mail"]}, MAIL | {"mail": Definition()}):
        with pytest.raises(errors.Refused, match=with_facts("mail-eu-token", "rename")):
            settings.check_installation(old, MAIL)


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
