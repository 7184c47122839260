"""When controllerd asks the charm for a hook."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from dbaccessor.conf import ControllerConf
from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.dqlite.protocol.connection import Member, Role
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.reporting import charm_hooks
from dbaccessor.member.reporting.charm_hooks import CharmHooks, DisplayedStatus
from dbaccessor.state.store import Store
from dbaccessor.status import Headline, Line
from fakes import jumping_loop
from samples import situations


def hooks() -> CharmHooks:
    return CharmHooks(**dict.fromkeys(("store", "disk", "roster", "records", "cluster_view", "status", "notify")))


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    now = [0.0]
    monkeypatch.setattr(charm_hooks.time, "monotonic", lambda: now[0])
    return now


def line(text: str) -> Line:
    return Line("active", text)


def shown(controller: str, cluster: str = "3 voters") -> DisplayedStatus:
    return DisplayedStatus(line(controller), line(cluster))


def asked(
    clock: list[float],
    texts: Mapping[float, str],
    hook_seconds: float | None = 2.0,
    shows: Callable[[str], DisplayedStatus] = shown,
) -> list[float]:
    """Return when hooks are requested within a minute. `texts` maps times to headlines. With None, no hook runs."""
    news, moments = hooks(), list[float]()
    news.notify = lambda: moments.append(clock[0])
    news.record_displayed_status(shown(texts[0]))
    for step in range(1, 120):
        clock[0] = step / 2
        text = next(texts[since] for since in sorted(texts, reverse=True) if since <= clock[0])
        if hook_seconds is not None and moments and clock[0] == moments[-1] + hook_seconds:
            news.record_displayed_status(shows(text))
        news.request_hook_if_outdated(Headline(line(text), line("3 voters")))
    return moments


@pytest.mark.parametrize(
    ("texts", "moments"),
    [
        ({0: "voter"}, []),
        ({0: "voter", 10: "no leader", 10.5: "voter"}, []),  # An election.
        ({0: "voter", 10: "no leader"}, [11]),
        ({0: "voter", 10: "no leader", 20: "voter"}, [11, 21]),
        ({0: "voter", 10: "leader", 11.5: "2 is silent"}, [11]),  # The hook shows the newest.
        # It changes all the time, and is shown nevertheless.
        ({0: "voter", **{10 + n / 2: f"{n} nodes" for n in range(10)}}, [11, 14.5]),
    ],
)
def test_persistent_headline_is_shown_within_seconds(clock: list[float], texts: dict[float, str], moments: list[float]):
    assert asked(clock, texts) == moments


def test_lost_hook_request_is_repeated(clock: list[float]):
    assert asked(clock, {0: "voter", 10: "leader"}, hook_seconds=None) == [11, 26, 41, 56]


def test_only_the_unit_that_leads_the_application_shows_the_cluster(clock: list[float]):
    follower = asked(clock, {0: "voter", 10: "leader"}, shows=lambda text: DisplayedStatus(line(text)))
    outdated = asked(clock, {0: "voter", 10: "leader"}, shows=lambda text: shown(text, "2 voters"))

    assert follower == [11]
    assert len(outdated) > 1


def test_a_hook_that_got_no_answer_is_followed_by_another_one(clock: list[float]):
    """The hook has reported that controllerd does not answer. Its message waits until a frozen controllerd resumes."""
    news, moments = hooks(), list[float]()
    news.notify = lambda: moments.append(clock[0])
    news.record_displayed_status(shown("voter"))
    news.record_displayed_status(DisplayedStatus())

    for clock[0] in (1.0, 1.5, 2.0):
        news.request_hook_if_outdated(Headline(line("voter"), line("3 voters")))

    assert moments == [2.0]


def test_hook_is_requested_while_related_applications_are_outdated(clock: list[float]):
    news, moments = hooks(), list[float]()
    news.notify = lambda: moments.append(clock[0])
    said = shown("voter")
    for clients, present in ((None, "new"), ("old", None), ("new", "new"), ("", "new"), ("old", "new")):
        news.record_displayed_status(DisplayedStatus(said.controller, said.cluster, clients))
        news.current_clients_digest = present
        for _ in range(4):
            clock[0] += 0.5
            news.request_hook_if_outdated(Headline(line("voter"), line("3 voters")))

    assert moments == [7.5, 8.5]

    for _ in range(60):  # Without a quorum, no hook can tell them anything.
        clock[0] += 0.5
        if clock[0] == moments[-1] + 2:
            news.record_displayed_status(DisplayedStatus(said.controller, said.cluster, ""))
        news.request_hook_if_outdated(Headline(line("voter"), line("3 voters")))
    assert moments == [7.5, 8.5, 10.5, 25.5]


ALL_ANSWER, ONE_IS_SILENT, ALONE = ("0", "1"), ("0",), ()


@pytest.mark.parametrize(
    ("leader", "answer", "bootstrapped", "asked"),
    [
        ("controller-0-7", ALL_ANSWER, True, []),
        ("controller-0-7", ONE_IS_SILENT, True, [3, 9, 21, 45, 93, 189]),
        ("", ALONE, True, [3, 9, *range(17, 240, 8)]),
        ("", ALL_ANSWER, True, [3, 9, *range(17, 240, 8)]),
        ("leaves", ONE_IS_SILENT, True, [3, 9, *range(17, 240, 8)]),
        ("", ALONE, False, []),  # The cluster is only being founded.
    ],
)
def test_hooks_are_requested_with_backoff_while_a_member_is_silent(
    monkeypatch: pytest.MonkeyPatch,
    leader: str,
    answer: Sequence[str],
    bootstrapped: bool,
    asked: Sequence[float],
):
    now = [0.0]
    monkeypatch.setattr(charm_hooks.time, "monotonic", lambda: now[0])
    news, told = hooks(), list[float]()
    news.notify = lambda: told.append(now[0])
    addresses = {"0": "10.0.0.10", "1": "10.0.0.11", "2": "10.0.0.12"}
    conf = ControllerConf(
        controller_id="2",
        generation=1,
        bootstrapped=bootstrapped,
        db_bind_addresses=addresses,
        leaving=("1",) if leader == "leaves" else (),
    )
    cluster_view: Any = SimpleNamespace(leader=leader, answers=dict.fromkeys(answer), members=())

    for now[0] in range(240):
        news.request_newer_conf(conf, cluster_view)

    assert told == asked


def test_lost_leader_brings_the_next_hook_request_forward(monkeypatch: pytest.MonkeyPatch):
    now = [0.0]
    monkeypatch.setattr(charm_hooks.time, "monotonic", lambda: now[0])
    news, told = hooks(), list[float]()
    news.notify = lambda: told.append(now[0])
    conf = ControllerConf(controller_id="0", generation=1, bootstrapped=True, db_bind_addresses={"1": "10.0.0.11"})

    for now[0] in range(1000):
        cluster_view: Any = SimpleNamespace(leader="controller-0-7" if now[0] < 500 else "", answers={}, members=())
        news.request_newer_conf(conf, cluster_view)

    assert [moment for moment in told if moment >= 500][:2] == [508, 516]


def test_silent_member_that_the_configuration_omits_causes_a_hook_request(monkeypatch: pytest.MonkeyPatch):
    now = [0.0]
    monkeypatch.setattr(charm_hooks.time, "monotonic", lambda: now[0])
    news, requested_at = hooks(), list[float]()
    news.notify = lambda: requested_at.append(now[0])
    conf = ControllerConf(controller_id="0", generation=1, bootstrapped=True)
    members = (Member(7, "controller-0-7", Role.VOTER), Member(8, "controller-3-8", Role.SPARE))

    for now[0] in range(5):
        news.request_newer_conf(conf, SimpleNamespace(leader="controller-0-7", answers={}, members=members))

    assert requested_at == [3]


def test_db_state_omits_a_voter_that_the_leader_has_left_behind():
    members = tuple(Member(100 + n, name, Role.VOTER) for n, name in enumerate(situations.NAMES))
    before = charm_hooks.db_state(situations.ME, members, None)

    after = charm_hooks.db_state(situations.ME, members, before, {102})

    assert (before.voters, after.voters) == (("0", "1", "2"), ("0", "1"))


@pytest.fixture
def of_a_voter(tmp_path) -> CharmHooks:
    me = situations.ME
    view = ClusterView(me, Probe(me.name, (MemberFact(me.dqlite_id, me.name, "voter"),)))
    store = Store(tmp_path)
    store.data_dir.mkdir(parents=True)
    others = {name: Mock() for name in ("disk", "roster", "records", "status", "notify")}
    return CharmHooks(store=store, cluster_view=lambda: view, has_charm=False, **others)


def test_db_state_is_saved_and_announced_after_a_failed_write(of_a_voter: CharmHooks, monkeypatch):
    def fail_once(_):
        monkeypatch.undo()
        raise OSError("no space")

    monkeypatch.setattr(of_a_voter.store, "save_db_state", fail_once)

    with pytest.raises(TimeoutError):
        jumping_loop.run(asyncio.wait_for(of_a_voter.run(), 3))

    assert (of_a_voter.db_state.role, of_a_voter.notify.call_count) == ("voter", 1)


def test_no_db_state_is_saved_for_an_identity_that_was_given_up_meanwhile(of_a_voter: CharmHooks):
    before = of_a_voter.cluster_view()
    of_a_voter.cluster_view = ClusterView

    jumping_loop.run(of_a_voter.update(before.identity, before))

    assert of_a_voter.store.db_state() is None
