"""The `lxd-*` options, and where the LXD credential is stored."""

import dataclasses
import stat

import pytest
from ops import testing

import workload
from controller.unit import lxd_settings
from fakes import fake_lxd
from fakes.charm_machine import Machine, relation, state

CERTIFICATE, KEY = fake_lxd.key_pair()
CONTENT = {"client-cert": CERTIFICATE, "client-key": KEY, "server-cert": CERTIFICATE}
KEY_LINE = KEY.splitlines()[2]


def configured(secret: testing.Secret, **options: str) -> testing.State:
    options = {"url": "https://lxd.invalid", "image": "noble", "credential": secret.id} | options
    before = state(relation(), "10.0.0.4/24", config={f"lxd-{name}": value for name, value in options.items() if value})
    return dataclasses.replace(before, secrets={secret})


def test_a_changed_credential_is_written_immediately_and_nowhere_else(machine: Machine):
    secret = testing.Secret({"client-key": "old"}, latest_content=CONTENT)

    after = machine.run(machine.context.on.secret_changed(secret), configured(secret))

    settings = lxd_settings.read(machine.state_dir)
    assert settings.endpoint() == ("lxd.invalid", 8443)
    assert [name for name, text in machine.content().items() if KEY_LINE in text] == ["state/lxd.json"]
    assert stat.S_IMODE((machine.state_dir / "lxd.json").stat().st_mode) == 0o600
    assert KEY_LINE not in repr((machine.context.juju_log, after.unit_status, after.relations, settings))


@pytest.mark.parametrize(
    ("options", "content", "problem"),
    [
        ({"url": "http://lxd.invalid"}, CONTENT, "use https://HOST:PORT"),
        ({"url": "https://lxd.invalid:99999"}, CONTENT, "use https://HOST:PORT"),
        ({"project": "a&b"}, CONTENT, "lxd-project is not a valid project name"),
        ({"image": "ubuntu:24.04"}, CONTENT, "lxd-image must name an image on the server"),
        ({"credential": ""}, CONTENT, "lxd-url requires lxd-credential"),
        ({"credential": f"secret:{'a' * 20}"}, CONTENT, "juju grant-secret"),
        ({"credential": f"secret:{'a' * 20}"}, CONTENT, "the unit will notice at its next hook"),
        ({}, {"client-key": KEY}, "is missing client-cert, server-cert"),
        ({}, CONTENT | {"server-cert": KEY}, "server-cert in lxd-credential is not a PEM certificate"),
        ({}, CONTENT | {"client-cert": fake_lxd.key_pair()[0]}, "are not a valid pair"),
    ],
)
def test_bad_options_block_the_unit_and_keep_the_previous_values(machine: Machine, options, content, problem):
    machine.state_dir.mkdir(exist_ok=True)
    (machine.state_dir / "lxd.json").write_text("previous")

    after = machine.run(machine.context.on.config_changed(), configured(testing.Secret(content), **options))

    assert after.unit_status.name == "blocked"
    assert problem in after.unit_status.message
    assert KEY_LINE not in repr((machine.context.juju_log, after.unit_status))
    assert (machine.state_dir / "lxd.json").read_text() == "previous"


def test_resetting_the_url_deletes_the_credential(machine: Machine):
    machine.run(machine.context.on.install(), configured(testing.Secret(CONTENT)))

    machine.run(machine.context.on.config_changed(), configured(testing.Secret(CONTENT), url=""))

    assert lxd_settings.read(machine.state_dir) is None


def test_a_removed_unit_leaves_no_credential(machine: Machine):
    machine.run(machine.context.on.install(), configured(testing.Secret(CONTENT)))

    workload.remove()

    assert not [name for name, text in machine.content().items() if KEY_LINE in text]
