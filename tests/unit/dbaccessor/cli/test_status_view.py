"""dbaccessor.cli.status_view: the status document, its exit code and its lines."""

from __future__ import annotations

import contextlib
import datetime
import json
import shlex
import sqlite3
from typing import Any

import msgspec
import pytest

from controller.unit import control_client, data_loss
from controller.unit.failure import HEALTHY, Failure
from dbaccessor.cli import status_view
from dbaccessor.problems.catalogue import Code
from dbaccessor.problems.problem import Problem
from message_facts import has_facts
from samples.statuses import typed, verdict

NOW = datetime.datetime(2026, 11, 22, 10, 5, tzinfo=datetime.UTC)


def member(controller_id: str, **changes: Any) -> dict[str, Any]:
    dqlite_id = 1000 + int(controller_id)
    return {
        "controller-id": controller_id,
        "dqlite-id": dqlite_id,
        "name": f"controller-{controller_id}-{dqlite_id}",
        "address": f"10.6.6.{10 + int(controller_id)}:17666",
        "role": "voter",
        "leader": controller_id == "0",
        "answers": True,
        "here": controller_id == "0",
    } | changes


def cluster(**changes: Any) -> dict[str, Any]:
    return {
        "uuid": "8d0e",
        "epoch": {"number": 1, "tag": "9f"},
        "leader": "0",
        "health": "healthy",
        "ha": True,
        "may-lose": 1,
        "advice": "",
        "dropped": [],
        "members": [member("0"), member("1"), member("2")],
    } | changes


def document(**changes: Any) -> dict[str, Any]:
    return {
        "schema": 1,
        "controller-id": "0",
        "version": "0.1.0",
        "dqlite-version": "1.18.7",
        "dqlite-proven": True,
        "state": "serving",
        "reason": "",
        "since": "2026-11-22T10:00:00Z",
        "waits": [],
        "conf": {
            "generation": 4,
            "problem": None,
            "db-bind-addresses": {"0": "10.6.6.10"},
            "db-unresolved": [],
            "departed": [],
        },
        "cluster": cluster(),
    } | changes


def parsed(**changes: Any) -> status_view.Status:
    return control_client.parse_status(json.dumps(document(**changes)).encode())


def text(*, verbose: bool = False, **changes: Any) -> str:
    return "\n".join(line.plain for line in status_view.lines(parsed(**changes), NOW, verbose))


def test_healthy_status_starts_with_may_lose_and_hides_ids():
    reason = "controller-0-1000 is a member; the leader is controller-0-1000"

    assert text(reason=reason).splitlines() == [
        "cluster healthy, HA: may lose 1 of 3 voters",
        "",
        "CONTROLLER  ROLE   ADDRESS          STATE",
        "0           voter  10.6.6.10:17666  online, leader, local",
        "1           voter  10.6.6.11:17666  online",
        "2           voter  10.6.6.12:17666  online",
        "",
        "controller 0 has been serving for 5 min; ha-controller 0.1.0, Dqlite 1.18.7",
    ]


def test_verbose_adds_the_ids_of_the_cluster_its_epoch_and_its_nodes():
    shown = text(verbose=True)

    assert "cluster 8d0e, epoch 1 (9f)" in shown
    assert "configuration generation 4" in shown
    assert "10.6.6.12:17666  1002       online" in shown


def test_messages_name_a_member_as_its_controller_unless_verbose():
    changes = {"state": "waiting", "cluster": None, "reason": "controller-2-77 has left the cluster permanently"}

    assert "  controller 2 has left the cluster permanently" in text(**changes).splitlines()
    assert "  controller-2-77 has left the cluster permanently" in text(verbose=True, **changes).splitlines()


def test_every_member_has_one_line_in_order_of_controller_number():
    members = [member(i) for i in ("10", "2", "0")]

    rows = [row.split() for row in text(cluster=cluster(members=members)).splitlines() if ":17666" in row]

    assert [row[:3] for row in rows] == [
        ["0", "voter", "10.6.6.10:17666"],
        ["2", "voter", "10.6.6.12:17666"],
        ["10", "voter", "10.6.6.20:17666"],
    ]


def test_silent_member_and_remedy_precede_the_member_table():
    members = [member("0"), member("1", answers=False, role="stand-by")]
    problem = Problem(text="controller 1 does not answer", remedy="revive it")
    silent = cluster(health="degraded", members=members, **verdict(problem))

    assert text(cluster=silent).splitlines()[:4] == [
        "cluster degraded, HA: may lose 1 of 1 voter",
        "  controller 1 does not answer",
        "  to do: revive it",
        "",
    ]
    assert "10.6.6.11:17666  not responding" in text(cluster=silent)


def test_lost_quorum_is_shown_once_with_its_remedy():
    reason, remedy = "no quorum: controller 1 does not answer", "revive controller 1"
    wait = {"for": "leader", "since": "2026-11-22T10:00:00Z", "reason": reason, "remedy": remedy}
    lost = cluster(leader=None, health="no-quorum", problem=reason, advice=remedy)

    shown = text(state="waiting", reason=reason, waits=[wait], cluster=lost).splitlines()

    assert shown[:4] == ["cluster no-quorum: writes are waiting for a leader", f"  {reason}", f"  to do: {remedy}", ""]
    assert not [line for line in shown[4:] if "revive" in line or "quorum" in line]


@pytest.mark.parametrize(("count", "voters"), [(1, "1 voter"), (2, "2 voters")])
def test_one_or_two_controllers_are_healthy_and_called_not_ha(count: int, voters: str):
    advice = verdict(None, Code.TOO_FEW_MEMBERS())
    few = cluster(ha=False, **{"may-lose": 0}, **advice, members=[member(str(i)) for i in range(count)])

    assert status_view.exit_code(parsed(cluster=few)) == 0
    first, second, third = text(cluster=few).splitlines()[:3]
    assert has_facts(first, "healthy", "not HA", f"0 of {voters}")
    assert (second, third) == ("  to do: add units until there are three", "")


def test_advice_without_a_problem_says_what_is_wrong():
    full = cluster(health="degraded", **verdict(None, Problem(text="controller 1: its disk is full")))

    assert "  controller 1: its disk is full" in text(cluster=full).splitlines()


def test_first_line_reports_when_only_this_controller_is_not_serving():
    first, second = text(state="starting", reason="registering this member in the database").splitlines()[:2]

    assert has_facts(first, "healthy, HA", "1 of 3 voters", "controller 0", "starting")
    assert second == "  registering this member in the database"


@pytest.mark.parametrize("changes", [{"health": "down"}, {"health": "no-quorum", "leader": None, "members": []}])
def test_controller_without_a_cluster_view_omits_may_lose(changes: dict[str, Any]):
    assert text(cluster=cluster(**changes)).startswith(f"cluster {changes['health']}, as controller 0 sees it\n")


@pytest.mark.parametrize(
    ("health", "state", "code"),
    [
        ("healthy", "serving", 0),
        ("healthy", "joining", 3),
        ("degraded", "serving", 3),
        ("no-quorum", "serving", 4),
        ("down", "serving", 4),
    ],
)
def test_exit_code_follows_health(health: str, state: str, code: int):
    assert status_view.exit_code(parsed(state=state, cluster=cluster(health=health))) == code


def test_waiting_for_an_address_shows_since_reason_and_remedy():
    wait = {
        "for": "bind-address",
        "since": "2026-11-22T09:05:00Z",
        "reason": "controller.conf has no address for controller 0",
        "remedy": "juju bind controller db-cluster=<space>",
    }
    changes = {"state": "waiting", "reason": "no address yet", "waits": [wait], "cluster": None}

    shown = text(**changes)

    headline, problem, remedy = shown.splitlines()[:3]
    assert has_facts(headline, "controller 0", "not in a cluster")
    assert has_facts(problem, "controller.conf", "no address", "controller 0", "1 h")
    assert remedy == "  to do: juju bind controller db-cluster=<space>"
    assert "controller 0 has been waiting for 5 min" in shown
    assert status_view.exit_code(parsed(**changes)) == 3


def test_refused_configuration_and_dropped_members_are_not_hidden():
    conf = document()["conf"] | {"problem": "line 3 is torn", "db-unresolved": ["2"]}

    shown = text(conf=conf, cluster=cluster(dropped=["1"]))

    assert has_facts(shown, "controller.conf", "rejected", "line 3 is torn")
    assert "dropped 1: keep their machines off" in shown
    assert "no address yet for controller 2" in shown


def test_fallback_sqlite_is_reported():
    assert "lacks security fixes" in text(**{"sqlite-version": "3.46.1"})
    assert "fallback" not in text(**{"sqlite-version": "3.53.4"})


def test_address_note_is_shown_and_status_stays_healthy():
    note = "controller 2 has no address in juju-mgmt-space mgmt: agents get all of its addresses"

    assert f"  {note}" in text(**{"address-notes": [note]})
    assert status_view.exit_code(parsed(**{"address-notes": [note]})) == HEALTHY


def test_forced_reconfiguration_says_where_the_log_ended():
    assert "log ended at index 4711" in text(cluster=cluster(**{"log-ended-at": 4711}))


def test_controller_that_never_had_a_configuration_says_so():
    assert "no configuration yet" in text(conf=document()["conf"] | {"generation": 0}, cluster=None)


def test_unknown_keys_are_ignored_and_an_unknown_schema_is_refused():
    assert parsed(surprise=1, cluster=cluster(more=[])).controller_id == "0"

    with pytest.raises(Failure, match="schema 2"):
        parsed(schema=2)


@pytest.mark.parametrize("body", [b"", b"<html>", b"[]", b'{"schema": 1}', b"\xff"])
def test_invalid_status_is_refused_as_unexpected_answer(body: bytes):
    with pytest.raises(Failure, match="unexpected response"):
        control_client.parse_status(body)


@pytest.mark.parametrize(
    ("since", "age"),
    [
        ("2026-11-22T10:04:59Z", "1 s"),
        ("2026-11-22T09:05:00Z", "1 h"),
        ("2026-11-19T10:05:00Z", "3 d"),
        ("2026-11-22T12:00:00Z", "0 s"),
        ("2026-11-22T10:00:00", "5 min"),
        ("yesterday", "yesterday"),
    ],
)
def test_age_is_short_and_survives_a_clock_set_back(since: str, age: str):
    assert f"has been serving for {age}; " in text(since=since)


def test_members_show_unit_zone_version_and_lag_as_far_as_they_are_known():
    known = {"unit": "controller/4", "failure-domain": "a", "version": "0.3.0", "lag": 12}
    members = [member("0", **known), member("1", answers=False, absence="restart")]

    lines = [line.plain.split() for line in status_view.lines(parsed(cluster=cluster(members=members)), NOW)]

    assert ["CONTROLLER", "UNIT", "ROLE", "ADDRESS", "ZONE", "VERSION", "LAG", "STATE"] in lines
    assert ["0", "controller/4", "voter", "10.6.6.10:17666", "a", "0.3.0", "12", "online,", "leader,", "local"] in lines
    assert ["1", "-", "voter", "10.6.6.11:17666", "-", "-", "-", "restarting"] in lines


@pytest.mark.parametrize("words", [status_view.CONTROLLER, status_view.MEMBER])
def test_only_hactl_says_how_to_clear_the_dropped_members(words: status_view.Words):
    status = typed(document(cluster=cluster(dropped=["18"])))

    shown = " ".join(line.plain for line in status_view.lines(status, NOW, words=words))

    has_remedy = has_facts(shown, "dropped 18", "no longer exist", "hactl sql", "controller_dropped")
    assert has_remedy == (words == status_view.CONTROLLER)


def test_the_command_clears_only_the_dropped_members_that_it_is_shown_for():
    conf = document()["conf"] | {"db-bind-addresses": {"0": "db0", "1": "db1"}}
    shown = text(conf=conf, cluster=cluster(dropped=["1", "2", "10"]))
    (command,) = (line.partition("no longer exist: ")[2] for line in shown.splitlines() if "no longer exist" in line)

    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE controller_dropped (controller_id TEXT)")
        database.executemany("INSERT INTO controller_dropped VALUES (?)", [("1",), ("2",), ("3",), ("10",)])
        database.execute(shlex.split(command)[-1])
        assert database.execute("SELECT * FROM controller_dropped").fetchall() == [("1",), ("3",)]


def test_dropped_member_that_is_still_listed_may_be_started():
    conf = document()["conf"] | {"db-bind-addresses": {"0": "db0", "1": "db1"}}

    shown = text(conf=conf, cluster=cluster(dropped=["1", "2"]))

    assert "dropped 1: each rejoins when it starts" in shown
    assert "dropped 2: keep their machines off" in shown


@pytest.mark.parametrize(
    ("health", "departed", "first"),
    [
        ("no-quorum", ["0"], "controller 0 was removed from its cluster"),
        ("down", ["0"], "controller 0 was removed from its cluster"),
        ("degraded", [], "controller 0 has not joined its cluster yet"),
    ],
)
def test_controller_outside_its_cluster_does_not_say_that_writes_wait(health, departed, first):
    shown = text(conf=document()["conf"] | {"departed": departed}, cluster=cluster(leader=None, health=health))

    assert shown.splitlines()[0] == first


def test_node_names_of_members_with_host_names_are_hidden_too():
    shown = text(state="joining", reason="controller-db-3.new-1229745420308686753 says no", cluster=None)

    assert "controller db-3.new says no" in shown


def test_nearly_full_databases_are_named():
    full = [{"name": name, "size-bytes": 5000 << 20, "limit-bytes": 5 << 30} for name in ("shop", "blog")]

    shown = text(**{"nearly-full": full})

    assert "shop" in shown
    assert "blog" in shown


def test_free_pages_are_shown_with_their_database():
    queue = {"name": "queue", "size-bytes": 4096, "limit-bytes": 5 << 30, "free-bytes": 290 << 20}

    assert "290 MiB in queue" in text(**{"free-pages": [queue]})


def test_member_stopped_by_its_disk_is_not_shown_as_joining():
    disk = {"for": "disk", "since": "2026-11-22T10:00:00Z", "reason": "/var is full", "remedy": "free space"}

    shown = text(state="waiting", waits=[disk], cluster=cluster(health="degraded", leader=None))

    assert "disk" in shown.splitlines()[0]
    assert "/var is full" in shown


def test_an_unused_restore_has_dropped_no_member():
    wait = {"for": "restore", "since": "2026-11-22T10:00:00Z", "reason": "the restored data is not used", "remedy": ""}

    assert "dropped" not in text(waits=[wait], cluster=cluster(dropped=["1", "2"]))


def test_member_status_does_not_use_the_word_controller():
    members = [member("0"), member("1", answers=False)]
    told = cluster(health="degraded", **verdict(Problem(text="controller-1-17 is behind")))
    status = typed({"state": "serving", "cluster": told | {"members": members}})

    text = "\n".join(line.plain for line in status_view.lines(status, NOW, words=status_view.MEMBER))

    assert "member 1 is behind" in text
    assert "controller" not in text


def test_lost_data_is_the_first_problem_but_the_last_remedy():
    outage = Code.NO_QUORUM(names="controllers 1, 2", count=2)
    section = status_view.Cluster(health="no-quorum", problem=outage.text, advice=outage.remedy, problems=[outage])

    shown = text(cluster=msgspec.to_builtins(data_loss.add_to(section, "2026-11-22", "ha")))

    positions = [shown.index(fact) for fact in ("data lost", "are not responding", "revive", "restore-backup")]
    assert positions == sorted(positions)
    assert shown.count("restore-backup") == 1
