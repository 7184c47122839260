"""The hook commands, called exactly as ops calls them, against an in-process model."""

import dataclasses
import json
from pathlib import Path

import pytest
from ops import hookcmds

from localjuju import tool_wire
from localjuju.debug_log import DebugLog
from localjuju.hooks import tool_args
from localjuju.hooks.context import ActionRun, HookContext
from localjuju.hooks.tools import Tools
from localjuju.state.entities import ModelSettings
from localjuju.state.events import Hook, SeenRelation
from localjuju.state.model import Model
from localjuju.storages import Range
from models import localjuju_model as models


class Asker:
    """Two units, of which the first is the leader, and a hook running on one of them."""

    def __init__(self, folder: Path) -> None:
        self.model = Model("test", ModelSettings())
        self.model.add_app("app", models.CHARM, {}, {})
        self.units = [models.add(self.model), models.add(self.model)]
        self.model.tick_leases(0)
        for unit, other in (self.units, self.units[::-1]):
            unit.seen.relations[0] = SeenRelation(members={other.name: 1})
        self.log = DebugLog(folder / "log")
        self.tools = Tools(self.log)
        self.enter(0)

    def enter(self, number: int, action: ActionRun | None = None) -> HookContext:
        unit = self.units[number]
        self.context = HookContext("c", self.model, unit, self.model.facts(unit), action=action)
        return self.context

    def __call__(self, line: str, stdin: str = "") -> tool_wire.Answer:
        name, *words = line.split(" ")
        return self.tools.run(self.context, tool_wire.Call("c", "/", stdin.encode(), name, tuple(words)))

    def ok(self, line: str, stdin: str = ""):
        answer = self(line, stdin)
        assert answer.code == 0, answer
        return json.loads(answer.out) if answer.out and "--format=json" in line else answer.out


@pytest.fixture
def ask(tmp_path):
    asker = Asker(tmp_path)
    yield asker
    asker.log.close()


def test_relations_are_listed_and_read(ask):
    assert ask.ok("relation-ids peer --format=json") == ["peer:0"]
    assert ask.ok("relation-ids other --format=json") == []
    assert (ask.ok("relation-ids peer"), ask.ok("relation-ids other")) == ("peer:0\n", ""), "lines, for a shell"
    assert ask.ok("relation-list --format=json -r peer:0") == ["app/1"]
    assert ask.ok("relation-list --format=json --app -r peer:0") == "app"
    assert ask.ok("relation-get --format=json -r peer:0 - app/1")["ingress-address"] == "10.77.0.11"
    assert ask.ok("relation-get --format=json -r peer:0 nothing app/1") is None
    assert set(ask.ok("relation-model-get --format=json -r peer:0")) == {"uuid"}


def test_unknown_relation_or_unit_gives_jujus_error(ask):
    for line in ("relation-list --format=json -r peer:7", "relation-get --format=json -r peer:7 - app/1"):
        assert "relation not found" in ask(line).err
    answer = ask("relation-get --format=json -r peer:0 - app/9")
    assert (answer.code, answer.err.startswith("ERROR ")) == (1, True)


def test_relation_set_reads_a_file_and_deletes_keys_with_empty_values(ask):
    ask.ok("relation-set -r peer:0 --file -", '{"a": "1", "ingress-address": ""}')
    ask.ok("relation-set -r peer:0 --app --file -", '{"b": "2"}')
    ask.context.commit()

    assert ask.model.relations[0].bag("app/0").content["a"] == "1"
    assert "ingress-address" not in ask.model.relations[0].bag("app/0").content
    assert ask.model.relations[0].bag("app").content == {"b": "2"}
    ask.enter(1)
    assert ask("relation-set -r peer:0 --app --file -", '{"b": "3"}').err == "ERROR cannot write relation settings\n"


def test_leadership_config_and_network(ask):
    assert ask.ok("is-leader --format=json") is True
    assert ask.ok("config-get --format=json") == {"level": 1}
    assert ask.ok("config-get --format=json name") is None
    assert ask.ok("network-get --format=json peer")["ingress-addresses"] == ["10.77.0.10"]
    assert ask.ok("network-get peer --ingress-address") == ask.ok("unit-get private-address") == "10.77.0.10\n"
    parts = ask.ok("network-get --format=json peer --bind-address --egress-subnets")
    assert parts == {"bind-address": "10.77.0.10", "egress-subnets": ["10.77.0.10/32"]}
    assert 'no network config found for binding "unknown"' in ask("network-get --format=json unknown").err
    ask.enter(1)
    assert ask.ok("is-leader --format=json") is False


def test_leader_settings_take_effect_immediately(ask):
    ask.ok("leader-set word=first")
    ask.enter(1)

    assert ask.ok("leader-get --format=json") == {"word": "first"}
    assert "not the leader" in ask("leader-set word=second").err


def test_a_unit_sees_the_options_of_the_charm_that_it_runs(ask):
    """Juju keeps settings for each charm. A refresh changes them for a unit when the unit gets the new code."""
    app, unit = ask.model.app("app"), ask.units[0]
    ask.model.set_config(app, {"level": "2", "name": "old"}, [])
    options = {"level": {"type": "int"}, "name": {"type": "boolean", "default": True}, "new": {"default": "x"}}
    before = ask.model.facts(unit).config

    ask.model.refresh(app, dataclasses.replace(models.CHARM, options=options, revision=1))
    ask.model.set_config(app, {"level": "3"}, [])

    assert ask.ok("config-get --format=json") == {"level": 2, "name": "old"}
    assert ask.model.facts(unit).config == before, "no config-changed for the old code"
    ask.model.upgrade(unit)
    assert ask.ok("config-get --format=json") == {"level": 3, "name": True, "new": "x"}


def test_extra_binding_has_addresses_from_its_space_and_no_relation(ask):
    app = ask.model.app("app")
    ask.model.topology.add_subnet("10.88.0.0/24", "mgmt")
    ask.model.topology.add_address(ask.units[0].machine, "10.88.0.5/24")

    before = ask.model.facts(ask.units[0]).config
    ask.model.bind(app, {"management": "mgmt"}, force=True)

    found = ask.ok("network-get --format=json management")
    (card,) = found["bind-addresses"]
    assert [(a["value"], a["cidr"]) for a in card["addresses"]] == [("10.88.0.5", "10.88.0.0/24")]
    assert found["ingress-addresses"] == ["10.88.0.5"]
    assert ask.ok("relation-ids management --format=json") == []
    assert ask.model.facts(ask.units[0]).config != before, "a binding that changed is config-changed"
    ask.enter(1)
    assert 'no network config found for binding "management"' in ask("network-get --format=json management").err


def test_status_set_is_immediate_and_application_status_needs_the_leader(ask):
    ask("status-set --application=False blocked -- do this")
    ask("status-set --application=True active -- fine")

    assert (ask.units[0].workload.current, ask.units[0].workload.message) == ("blocked", "do")
    assert ask.model.app("app").status.current == "active"
    assert ask.ok("status-get --include-data --format=json --application=false")["status"] == "blocked"
    assert (
        "app/1" in ask.ok("status-get --include-data --format=json --application=true")["application-status"]["units"]
    )
    ask.enter(1)
    assert ask("status-set --application=True active -- mine").code == 1
    for status in ("splendid", "error"):
        assert ask(f"status-set --application=False {status} -- x").code == 2


def test_goal_state_shows_dying_units_and_omits_removed_ones(ask):
    ask.model.start_dying(ask.units[1])
    assert ask.ok("goal-state --format=json")["units"]["app/1"]["status"] == "dying"

    ask.model.remove_unit(ask.units[1], orderly=False)
    assert list(ask.ok("goal-state --format=json")["units"]) == ["app/0"]


def test_ports_and_state_wait_for_the_commit(ask):
    ask.ok("open-port 17666/tcp")
    ask.ok("open-port 80/tcp")
    ask.ok("close-port 80/tcp")
    ask.ok("state-set --file -", "a: b")

    assert ask.ok("opened-ports --format=json") == ["17666/tcp"]
    assert ask.ok("state-get --format=json") == {"a": "b"}
    assert (ask.units[0].ports, ask.units[0].state) == (set(), {})
    ask.context.commit()
    assert (ask.units[0].ports, ask.units[0].state) == ({"17666/tcp"}, {"a": "b"})
    assert ask("open-port 99999/tcp").code == 1


def test_added_secret_is_readable_in_its_hook_and_discarded_on_failure(ask):
    secret = ask.ok("secret-add --label ca --owner application key=value").strip()

    assert ask.ok(f"secret-get --format=json {secret}") == {"key": "value"}
    assert ask.ok("secret-get --format=json --label ca") == {"key": "value"}
    assert ask.model.secrets.secrets == {}
    ask.enter(0)  # The first hook failed; a new one begins.
    assert "not found" in ask(f"secret-get --format=json {secret}").err


def test_secrets_have_revisions_labels_and_owners(ask):
    secret = ask.ok("secret-add --label ca --owner application key=one").strip()
    ask.context.commit()
    ask.enter(1)
    assert ask.ok("secret-get --format=json --label ca") == {"key": "one"}, "all units of the owner know its label"
    assert (
        "not found" in ask(f"secret-info-get --format=json {secret}").err or ask(f"secret-set {secret} k=2").code == 1
    )
    ask.enter(0)
    ask.ok(f"secret-set --owner application {secret} key=two")
    ask.context.commit()

    ask.enter(1)
    assert ask.ok(f"secret-get --format=json {secret}") == {"key": "one"}
    assert ask.ok(f"secret-get --format=json --peek {secret}") == {"key": "two"}
    assert ask.model.facts(ask.units[1]).secret_revisions == {secret.rpartition("/")[2]: 2}
    assert ask.ok(f"secret-get --format=json --refresh {secret}") == {"key": "two"}
    assert ask.model.facts(ask.units[1]).secret_revisions == {}
    ask.enter(0)
    info = ask.ok(f"secret-info-get --format=json {secret}")[secret.rpartition("/")[2]]
    assert (info["revision"], info["label"], info["owner"], info["rotation"]) == (2, "ca", "application", "never")
    assert ask.ok("secret-ids --format=json") == [secret.rpartition("/")[2]]
    assert ask("secret-add --label ca --owner application key=x").code == 1
    ask.ok(f"secret-remove {secret} --revision 1")
    ask.context.commit()
    assert list(ask.model.secrets.get(secret).revisions) == [2]

    # As in Juju, the owner may be asked again after a reader leaves, and removing the revision twice is not an error.
    assert ask.model.facts(ask.units[0]).obsolete == ()
    ask.model.remove_unit(ask.units[1], orderly=True)
    assert ask.model.facts(ask.units[0]).obsolete == ((secret.rpartition("/")[2], 1, 1),)
    ask.enter(0)
    ask.ok(f"secret-remove {secret} --revision 1")
    assert list(ask.context.secrets().get(secret).revisions) == [2]


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ("2099-01-02T03:04:10", "2099-01-02T03:04:10Z"),
        ("2099-01-02T03:04:05.250+01:00", "2099-01-02T02:04:05.25Z"),
        ("24h30m", "1970-01-02T00:30:00Z"),
    ],
)
def test_an_expiry_is_shown_in_utc(ask, given, shown):
    ask.model.clock = lambda: 0.0
    ask.ok(f"secret-add --label mine --expire {given} word=value")

    assert [info["expiry"] for info in ask.ok("secret-info-get --label mine --format=json").values()] == [shown]


@pytest.mark.parametrize("given", ["soon", "24", "2099-01-02", "Tomorrow"])
def test_invalid_expiry_is_rejected(ask, given):
    assert "not valid" in ask(f"secret-add --expire {given} word=value").err


def test_a_unit_of_another_application_needs_a_grant(ask):
    ask.model.add_app("other", models.CHARM, {}, {})
    stranger = ask.model.add_unit(ask.model.app("other"), [])
    secret = ask.ok("secret-add --owner unit key=value").strip()
    ask.context.commit()

    def read():
        context = HookContext("c", ask.model, stranger, ask.model.facts(stranger))
        return ask.tools.run(context, tool_wire.Call("c", "/", b"", "secret-get", ("--format=json", secret)))

    assert "permission denied" in read().err
    ask.enter(0)
    ask.ok(f"secret-grant --relation 0 --unit other/0 {secret}")
    ask.context.commit()
    assert read().code == 0


def test_goal_state_lists_related_applications_as_ops_expects(ask):
    ask.model.apps["app"].charm = dataclasses.replace(models.CHARM, provides={"db": "sql"})
    ask.model.add_app("blog", dataclasses.replace(models.CHARM, requires={"store": "sql"}), {}, {})
    models.add(ask.model, app="blog")
    ask.model.integrate("blog", "app")

    goal = hookcmds.GoalState._from_dict(ask.ok("goal-state --format=json"))

    assert {name: unit.status for name, unit in goal.relations["db"].items()} == {"blog": "joined", "blog/0": "waiting"}
    assert goal.units.keys() == {"app/0", "app/1"}


def test_actions_collect_results_until_they_end(ask):
    run = ActionRun("1", "do", {"a": {"b": 1}, "c": "d"})
    ask.enter(0, run)

    assert ask.ok("action-get --format=json") == {"a": {"b": 1}, "c": "d"}
    assert ask.ok("action-get --format=json a.b") == 1
    ask.ok("action-set x.y=1 z=2")
    ask.ok("action-log -- halfway")
    ask.ok("action-fail -- broken")

    assert run.results == {"x": {"y": "1"}, "z": "2"}
    assert ([text for _, text in run.log], run.failure) == (["halfway"], "broken")
    ask.enter(0)
    assert ask("action-get --format=json").err == "ERROR not running an action\n"


def test_storage_hook_sees_its_storage(ask):
    unit = ask.units[0]
    ask.model.storages.provide(unit.name, {"data": Range(1), "logs": Range(1)}, {})
    unit.seen.storages = {"logs/1"}
    hook = Hook("storage-attached", "data", storage_id="data/0")
    ask.context = HookContext("c", ask.model, unit, ask.model.facts(unit), hook=hook)

    assert ask.ok("storage-list --format=json") == ["data/0", "logs/1"]
    assert ask.ok("storage-list --format=json data") == ["data/0"]
    whole = {"kind": "filesystem", "location": "/var/lib/juju/storage/data/0"}
    assert ask.ok("storage-get --format=json -s data/0") == ask.ok("storage-get --format=json") == whole
    assert ask.ok("storage-get --format=json -s logs/1 location") == "/var/lib/juju/storage/logs/1"
    assert "not found" in ask("storage-get --format=json -s data/7").err


def test_unsupported_hook_command_gives_an_error(ask):
    assert "not supported" in ask("payload-register a b c").err
    assert ask("no-such-command").code == 1


def test_options_are_parsed_as_in_juju():
    taken = tool_args.take_apart(["-r", "peer:0", "--app", "--format=json", "--", "-", "--app"])

    assert taken.values == {"-r": "peer:0", "--format": "json"}
    assert taken.switches == {"--app"}
    assert taken.rest == ("-", "--app")


def test_truncated_message_is_an_error():
    fields = [b"id", b"/", b"", b"relation-ids", b"peer"]
    message = b"".join(len(f).to_bytes(4, "big") + f for f in fields)

    assert tool_wire.decode(message).arguments == ("peer",)
    with pytest.raises(ValueError, match="truncated"):
        tool_wire.decode(message[:-1])
