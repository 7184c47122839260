"""controller.conf: what is accepted, what is rejected with which message, and what a bad file cannot do."""

from __future__ import annotations

from pathlib import Path

import pytest

from dbaccessor.conf import BadConf, ConfReader, parse, successor_problem
from dbaccessor.sql import values
from message_facts import with_facts

GOOD = """\
schema: 1
controller-id: "0"
cluster-uuid: "8d0e"
bootstrap-controller: "0"
bootstrapped: true
generation: 4
db-bind-addresses:
  "0": "10.6.6.6"
  "1": "10.6.6.7"
db-unresolved: ["2"]
departed: ["3"]
dqlite-port: 17666
somebody-elses-key: {a: 1}
"""


def test_a_good_file_is_read_and_unknown_keys_pass_through():
    conf = parse(GOOD)

    assert conf.local_address == "10.6.6.6"
    assert conf.others == {"1": "10.6.6.7"}
    assert conf.extra == {"somebody-elses-key": {"a": 1}}


@pytest.mark.parametrize(
    ("old", "new", "sentence"),
    [
        ('"0": "10.6.6.6"', '0: "10.6.6.6"', "str"),
        ('controller-id: "0"', "controller-id: 0", "str"),
        ('controller-id: "0"', 'controller-id: ""', "controller-id is empty"),
        ('"10.6.6.7"', '"host 7"', "of controller 1: 'host 7' is not a valid address"),
        ('"10.6.6.7"', '"10.6.6.6:17666"', "both have 10.6.6.6"),
        ("schema: 1", "listen: a b", "listen: 'a b' is not a valid address"),
        ('"10.6.6.7"', '"10.6.6.6"', "both have 10.6.6.6"),
        ("dqlite-port: 17666", "dqlite-port: 0", "not a valid port"),
        ("generation: 4", "generation: -1", "negative"),
        ("generation: 4", "generation: many", "int"),
        ("generation: 4", f"generation: {2**63}", "generation.* larger than"),
        ("generation: 4", f"generation: {2**64}", "generation.* larger than"),
        *(("schema: 1", f"{k}: {2**63}", f"{k}.* larger than") for k in ("db-last-index", "db-last-term", "db-epoch")),
        ("schema: 1", "schema: 2", "newer"),
        ('departed: ["3"]', 'departed: ["1"]', "both db-bind-addresses and departed"),
        ('db-unresolved: ["2"]', 'db-unresolved: ["1"]', "both db-bind-addresses and db-unresolved"),
        ("schema: 1", "schema: [", "not valid YAML"),
        ("schema: 1", "tls: maybe", "tls"),
        ("schema: 1", "tls: true", "tls"),
        ("schema: 1", "tls: off", "10.6.6.6 of controller 0 is not a loopback address"),
        ("schema: 1", "management-space: {name: Mgmt}", with_facts("management-space", "Mgmt", "valid space name")),
        ("schema: 1", f"management-space: {{name: {'m' * 251}}}", with_facts("valid space name", 250)),
        ("schema: 1", "management-space: {name: alpha}", "'alpha' cannot be assigned subnets"),
        ("schema: 1", "management-space: {name: m, subnets: [10.1.0.1/24]}", "'10.1.0.1/24' is not a valid subnet"),
        ("schema: 1", "management-space: mgmt", "object"),
    ],
)
def test_a_wrong_value_is_refused_and_named(old, new, sentence):
    with pytest.raises(BadConf, match=sentence):
        parse(GOOD.replace(old, new))


def test_the_largest_generation_is_the_largest_that_the_database_can_hold():
    largest = parse(GOOD.replace("generation: 4", f"generation: {2**63 - 1}")).generation

    assert values.encode_parameters((largest,), schema=0)


def test_tls_is_required_unless_the_file_says_otherwise():
    assert parse(GOOD).tls == "required"


@pytest.mark.parametrize("off", ["off", '"off"', "false"])
def test_tls_may_be_off_if_all_addresses_are_loopback(off):
    addresses = ("127.3.2.1", "::1", "::ffff:127.0.0.9")
    for address in addresses:
        assert parse(GOOD.replace("10.6.6.6", address).replace("10.6.6.7", "127.0.0.1") + f"tls: {off}\n").tls == "off"


@pytest.mark.parametrize(
    "text",
    [
        *("", "[]", "12", "\x00", "a: b: c", "&a [*a]", "- " * 2000),
        *("a: 2026-13-45", "a: !!int abc", "a: !!timestamp foo", "a: !!bool x", "a: " + "9" * 5000, "a: !!binary é"),
    ],
)
def test_garbage_is_refused(text):
    with pytest.raises(BadConf):
        parse(text)


def test_every_prefix_of_a_file_is_refused_or_complete():
    """A reader sees a prefix while the file is written in place. No prefix may parse as a different configuration."""
    whole = parse(GOOD)
    for length in range(len(GOOD)):
        try:
            conf = parse(GOOD[:length])
        except BadConf:
            continue
        # What parses lacks at most trailing keys: the numbered content is then caught by its generation.
        assert conf.covered() == whole.covered() or successor_problem(whole, conf) is not None


def test_successor_must_not_lower_or_reuse_a_generation():
    old = parse(GOOD)

    assert successor_problem(old, old) is None
    assert "backwards" in (successor_problem(old, parse(GOOD.replace("generation: 4", "generation: 3"))) or "")
    assert "different content" in (successor_problem(old, parse(GOOD.replace("10.6.6.7", "10.6.6.8"))) or "")
    assert "controller-id" in (successor_problem(old, parse(GOOD.replace('id: "0"', 'id: "1"'))) or "")
    assert successor_problem(old, parse(GOOD.replace("generation: 4", "generation: 5"))) is None
    assert successor_problem(old, parse(GOOD + "db-last-index: 7\n")) is None
    assert "different content" in (successor_problem(old, parse(GOOD + "management-space: {name: mgmt}\n")) or "")


class TestReader:
    @pytest.fixture
    def path(self, tmp_path: Path) -> Path:
        return tmp_path / "controller.conf"

    def test_missing_file_is_a_problem_only_after_a_good_one(self, path):
        reader = ConfReader(path)

        assert not reader.read()
        path.write_text(GOOD)
        assert reader.read()
        path.unlink()
        assert reader.read()
        assert reader.conf is not None
        assert "is missing" in (reader.problem or "")

    @pytest.mark.parametrize("bad", [GOOD[:100], "", "\x00\xff", GOOD.replace("generation: 4", "generation: 3")])
    def test_bad_file_keeps_the_last_good_configuration_and_is_reported(self, path, bad):
        reader = ConfReader(path)
        path.write_text(GOOD)
        reader.read()
        good = reader.conf

        path.write_bytes(bad.encode("latin-1"))
        assert reader.read()

        assert reader.conf is good
        assert str(path) in (reader.problem or "")
        assert not reader.read(), "the same bad file is reported once"

    def test_problem_clears_when_the_file_is_valid_again(self, path):
        reader = ConfReader(path)
        path.write_text("garbage: [")
        reader.read()
        path.write_text(GOOD)
        reader.read()

        assert reader.problem is None
        assert reader.conf == parse(GOOD)

    def test_a_generation_below_the_floor_is_refused_after_a_restart_too(self, path):
        path.write_text(GOOD)
        reader = ConfReader(path, floor=5)
        reader.read()

        assert reader.conf is None
        assert "older than 5" in (reader.problem or "")
