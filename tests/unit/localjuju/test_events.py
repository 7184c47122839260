"""Hook ordering, which follows Juju's uniter. These tests use no real unit."""

import dataclasses

import pytest

from localjuju.state import events
from localjuju.state.events import Facts, Hook, RelationFacts, Seen

REMOTE = {"app/1": 1, "app/2": 1}


def facts(members=None, **changes):
    relation = RelationFacts("peer", "app", dict(REMOTE if members is None else members), changes.pop("app_version", 0))
    values = {"unit": "app/0", "dying": False, "leader": False, "config": "c1", "charm": 0, "relations": {0: relation}}
    return Facts(**{**values, **changes})


def play(seen, now, most=50):
    """Run every due hook successfully. Return the hook names with their remote units."""
    told = []
    while (hook := events.next_hook(seen, now)) is not None:
        told.append(f"{hook.name} {hook.remote_unit}".strip())
        events.commit(seen, hook, now)
        assert len(told) < most, told
    return told


def settled(now):
    seen = Seen()
    play(seen, now)
    return seen


STARTUP = ["install", "peer-relation-created", "config-changed", "start"]


def test_first_hooks_of_a_lone_leader_are_in_jujus_order():
    assert play(Seen(), facts({}, leader=True)) == [
        "install",
        "peer-relation-created",
        "leader-elected",
        "config-changed",
        "start",
    ]


def test_relation_joined_and_changed_follow_start_for_each_peer():
    assert play(Seen(), facts()) == [
        *STARTUP,
        "peer-relation-joined app/1",
        "peer-relation-changed app/1",
        "peer-relation-joined app/2",
        "peer-relation-changed app/2",
    ]


def test_leader_settings_changed_runs_only_on_followers():
    seen = settled(facts(leader_settings=1))

    assert play(seen, facts(leader_settings=2)) == ["leader-settings-changed"]
    assert play(seen, facts(leader_settings=3, leader=True)) == ["leader-elected"]


def test_no_hook_repeats_without_a_change():
    now = facts(leader=True)

    assert play(settled(now), now) == []


def test_many_databag_versions_cause_one_relation_changed():
    assert play(settled(facts()), facts({"app/1": 7, "app/2": 1})) == ["peer-relation-changed app/1"]


def test_the_application_bag_changes_without_a_remote_unit():
    seen = settled(facts())

    hook = events.next_hook(seen, facts(app_version=3))

    assert hook == Hook("relation-changed", "peer", 0, "", "app", "")
    assert play(seen, facts(app_version=3)) == ["peer-relation-changed"]


def test_change_undone_before_its_hook_causes_no_hook():
    seen = settled(facts({}))

    assert play(seen, facts({})) == []  # app/1 came and went in between.


def test_relation_departed_precedes_relation_joined():
    told = play(settled(facts({"app/1": 1})), facts({"app/9": 1}))

    assert told == ["peer-relation-departed app/1", "peer-relation-joined app/9", "peer-relation-changed app/9"]


@pytest.mark.parametrize("dying", [False, True])
def test_relation_changed_directly_follows_relation_joined(dying):
    seen = settled(facts({}))
    events.commit(seen, Hook("relation-joined", "peer", 0, "app/1", "app"), facts({"app/1": 1}))

    told = play(seen, facts({}, dying=dying))

    assert told[:2] == ["peer-relation-changed app/1", "peer-relation-departed app/1"]


def test_application_relation_changed_precedes_relation_joined():
    assert play(Seen(), facts({"app/1": 1}, app_version=3))[4:] == [
        "peer-relation-changed",
        "peer-relation-joined app/1",
        "peer-relation-changed app/1",
    ]


def test_dying_unit_runs_departed_then_stop_and_remove():
    now = facts(dying=True, config="new", leader=True)
    seen = settled(facts())

    hooks = []
    while (hook := events.next_hook(seen, now)) is not None:
        hooks.append(hook)
        events.commit(seen, hook, now)

    assert [h.kind for h in hooks] == ["relation-departed", "relation-departed", "stop", "remove"]
    assert {h.departing_unit for h in hooks[:2]} == {"app/0"}
    assert seen.removed


def test_a_relation_ends_with_broken_after_all_members_have_departed():
    other = RelationFacts("db", "mysql", {"mysql/0": 1}, 1)
    related = facts({}, relations={0: RelationFacts("peer", "app", {}, 0), 3: other})
    seen = settled(related)
    ended = {**related.relations, 3: RelationFacts("db", "mysql", {}, 0, is_ending=True)}

    told = play(seen, dataclasses.replace(related, relations=ended))

    assert told == ["db-relation-departed mysql/0", "db-relation-broken"]
    assert not seen.knows(3)
    leaver = settled(related)
    leaving = {**related.relations, 3: dataclasses.replace(other, is_ending=True)}
    told = play(leaver, dataclasses.replace(related, relations=leaving, dying=True))
    assert told == ["db-relation-departed mysql/0", "db-relation-broken", "stop", "remove"]


def test_storage_attaches_before_install_and_detaches_before_departed():
    now = facts({"app/1": 1}, storages=frozenset({"data/0"}))
    seen = Seen()

    assert play(seen, now)[:2] == ["data-storage-attached", "install"]
    assert play(seen, dataclasses.replace(now, dying=True)) == [
        "data-storage-detaching",
        "peer-relation-departed app/1",
        "stop",
        "remove",
    ]


def test_storage_attaches_and_detaches_on_a_live_unit():
    seen = settled(facts())

    assert play(seen, facts(storages=frozenset({"data/1"}))) == ["data-storage-attached"]
    assert play(seen, facts()) == ["data-storage-detaching"]


def test_dying_unit_that_was_never_installed_runs_no_hook():
    assert events.next_hook(Seen(), facts(dying=True)) is None
    assert play(Seen(installed=True), facts({}, dying=True)) == ["remove"], "nor does one stop that never started"


@pytest.mark.parametrize("kind", ["install", "start", "config-changed", "relation-joined"])
def test_failed_hook_precedes_all_other_hooks(kind):
    seen = settled(facts())
    failed = Hook(kind, "peer" if kind.startswith("relation") else "", 0 if kind.startswith("relation") else None)
    seen.failed = failed

    for now in (facts(), facts({}), facts(dying=True), facts(config="other", leader=True)):
        assert events.next_hook(seen, now) == failed


def test_leader_elected_runs_again_after_regained_leadership():
    seen = settled(facts(leader=True))

    events.stand_down(seen, facts(leader=False))
    assert play(seen, facts(leader=False)) == []
    assert play(seen, facts(leader=True)) == ["leader-elected"]


def test_reboot_runs_start_first_even_on_a_dying_unit():
    for now, then in ((facts(), []), (facts(config="new"), ["config-changed"]), (facts({}, dying=True), None)):
        seen = settled(facts())
        seen.reboot()

        told = play(seen, now)

        assert told[0] == "start"
        assert then is None or told[1:] == then


def test_new_charm_triggers_upgrade_charm_and_config_changed():
    assert play(settled(facts()), facts(charm=1)) == ["upgrade-charm", "config-changed"]


def test_update_status_comes_last_and_any_other_hook_replaces_it():
    assert play(settled(facts()), facts(status_updates=3)) == ["update-status"]
    assert play(settled(facts()), facts(status_updates=3, config="c2")) == ["config-changed"]


def test_secret_hook_runs_once_per_revision_or_request():
    now = facts(secret_revisions={"s": 2}, obsolete=(("t", 1, 0),))
    seen = settled(facts())

    assert play(seen, now) == ["secret-changed", "secret-remove"]
    assert play(seen, dataclasses.replace(now, obsolete=(("t", 1, 1),))) == ["secret-remove"]


def test_a_joining_unit_is_seen_and_a_departing_one_is_not():
    seen = settled(facts({"app/1": 1}))

    def shown(kind, unit):
        return events.begin(seen, Hook(kind, "peer", 0, unit))[0]

    assert shown("relation-joined", "app/2") == {"app/1", "app/2"}
    assert shown("relation-departed", "app/1") == set()
    assert seen.relations[0].members == {"app/1": 1}, "looking changes nothing"


def test_change_during_a_hook_causes_another_hook():
    seen, before = settled(facts()), facts({"app/1": 2, "app/2": 1})
    hook = events.next_hook(seen, before)
    now = dataclasses.replace(before, relations={0: RelationFacts("peer", "app", {"app/1": 3, "app/2": 1}, 0)})

    events.commit(seen, hook, before)

    assert play(seen, now) == ["peer-relation-changed app/1"]
