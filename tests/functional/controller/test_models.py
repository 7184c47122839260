"""Models on three real controllers: any of them creates and destroys models, and exactly one runs each."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from typing import Any

import pytest

from clusters import hactl
from clusters.loopback import Cluster
from demo import pace
from message_facts import has_facts

PROMISED_SECONDS = 5.0


def engines(cluster: Cluster, n: int) -> dict[str, Any]:
    """Return the models' dependency engine reports by model name, or {} while there are none."""
    try:
        report = cluster.request(n, "GET", "/report")[1]
    except ConnectionError:
        return {}
    told = report["manifolds"]["model-worker-manager"].get("report") or {"models": {}}
    return {engine["name"]: engine for engine in told["models"].values()}


def holds(cluster: Cluster, n: int, model: str) -> bool:
    engine = engines(cluster, n).get(model, {"manifolds": {}})
    flag = engine["manifolds"].get("is-responsible", {}).get("report") or {}
    return bool(flag.get("holds"))


def holders(cluster: Cluster, model: str, *numbers: int) -> list[int]:
    return [n for n in numbers if holds(cluster, n, model)]


def databases(cluster: Cluster, n: int) -> list[str]:
    found: list[str] = cluster.request(n, "GET", "/databases")[1]["databases"]
    return found


def leases(cluster: Cluster, n: int) -> dict[str, dict[str, Any]]:
    """Return the lease rows by model uuid."""
    question = {"namespace": "leases", "sql": "SELECT model, holder, token_epoch, token_count FROM lease"}
    rows = cluster.request(n, "POST", "/sql", document=question)[1]["rows"]
    return {model: {"holder": holder, "token": (epoch, count)} for model, holder, epoch, count in rows}


def models(cluster: Cluster, n: int) -> dict[str, dict[str, Any]]:
    return {model["name"]: model for model in hactl.ask(cluster.state_dir(n), "models")["models"]}


def wait_for_a_holder(cluster: Cluster) -> None:
    cluster.wait(lambda: all("controller" in engines(cluster, n) for n in range(3)), "all know their own model")
    cluster.wait(lambda: len(holders(cluster, "controller", 0, 1, 2)) == 1, "one is responsible for it")


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("three"), 63) as made:
        made.constants["controller.domain.models.service.Models.all.deadline_seconds"] = 3.0
        made.form(3)
        yield made


@pytest.fixture
def three(shared: Cluster) -> Cluster:
    """Three controllers shared by several tests. Each test restarts the ones that it stopped."""
    shared.settled(3, steady_seconds=0.5)
    wait_for_a_holder(shared)
    return shared


def test_controller_model_exists_from_bootstrap_and_stays(cluster: Cluster):
    cluster.form(1)
    cluster.wait(lambda: holds(cluster, 0, "controller"), "it is responsible")

    uuid = models(cluster, 0)["controller"]["uuid"]
    assert f"model-{uuid}" in databases(cluster, 0)
    done = hactl.run(cluster.state_dir(0), "destroy-model", "--yes", "controller")
    assert (done.returncode, done.stdout) == (1, "")
    assert has_facts(done.stderr, "controller model", "cannot be destroyed")

    assert cluster.terminate(0) == 0
    cluster.start(0)
    cluster.wait(lambda: holds(cluster, 0, "controller"), "it is responsible again")
    assert models(cluster, 0)["controller"]["uuid"] == uuid


def test_models_are_added_listed_and_destroyed_and_a_name_may_be_used_again(cluster: Cluster):
    cluster.form(1)
    cluster.wait(lambda: holds(cluster, 0, "controller"), "it is responsible")

    added = hactl.ask(cluster.state_dir(0), "add-model", "staging")
    assert models(cluster, 0)["staging"] == added | {"life": "alive"}
    again = hactl.run(cluster.state_dir(0), "add-model", "staging")
    assert (again.returncode, again.stdout) == (1, "")
    assert has_facts(again.stderr, "staging", "already", added["uuid"], "alive")
    assert hactl.run(cluster.state_dir(0), "add-model", "Staging").returncode == 1
    listed = hactl.run(cluster.state_dir(0), "models").stdout.splitlines()
    assert [line.split()[:2] for line in listed] == [["MODEL", "LIFE"], ["controller", "alive"], ["staging", "alive"]]
    cluster.wait(lambda: holds(cluster, 0, "staging"), "it is responsible for the new one")

    gone = hactl.ask(cluster.state_dir(0), "destroy-model", "--yes", "staging")
    assert (gone["uuid"], gone["life"]) == (added["uuid"], "dead")
    assert f"model-{added['uuid']}" not in databases(cluster, 0)
    cluster.wait(lambda: "staging" not in engines(cluster, 0), "its dependency engine is stopped")
    cluster.wait(lambda: leases(cluster, 0)[added["uuid"]]["holder"] == "", "its lease is given up")
    assert hactl.run(cluster.state_dir(0), "destroy-model", "--yes", "staging").returncode == 1

    assert hactl.ask(cluster.state_dir(0), "add-model", "staging")["uuid"] != added["uuid"]


def test_destroy_model_without_confirmation_destroys_nothing(cluster: Cluster):
    cluster.form(1)
    cluster.wait(lambda: holds(cluster, 0, "controller"), "it is responsible")
    hactl.ask(cluster.state_dir(0), "add-model", "staging")

    assert hactl.run(cluster.state_dir(0), "destroy-model", "staging").returncode == 1
    assert models(cluster, 0)["staging"]["life"] == "alive"


@pytest.mark.long
def test_two_controllers_that_race_make_one_model_and_destroy_it_once(three: Cluster):
    for number in range(2):
        added = [hactl.start(three.state_dir(n), "add-model", f"race-{number}") for n in (0, 1)]
        done = [process.end(hactl.SECONDS) for process in added]

        assert sorted(d.returncode for d in done) == [0, 1], done
        loser = next(d for d in done if d.returncode)
        assert f"model race-{number} already exists" in loser.stderr
    there = models(three, 2)
    races = [f"race-{number}" for number in range(2)]
    assert set(races) < set(there)
    for name in races:
        three.wait(lambda name=name: all(name in engines(three, n) for n in range(3)), f"all run {name}'s workers")
        three.wait(lambda name=name: len(holders(three, name, 0, 1, 2)) == 1, f"one is responsible for {name}")

    for number in range(2):
        destroyed = [hactl.start(three.state_dir(n), "destroy-model", "--yes", f"race-{number}") for n in (0, 2)]
        done = [process.end(hactl.SECONDS) for process in destroyed]
        # Who comes when it is gone already is told so.
        assert 0 in [d.returncode for d in done], done
        assert all(d.returncode == 0 or f"there is no model race-{number}" in d.stderr for d in done), done
    assert not set(races) & set(models(three, 1))
    assert not {f"model-{there[name]['uuid']}" for name in races} & set(databases(three, 0))
    three.wait(lambda: not any(set(races) & set(engines(three, n)) for n in range(3)), "no engine is left")


def take_over(cluster: Cluster, model: str, others: list[int], limit_seconds: float) -> float:
    return cluster.wait(lambda: holders(cluster, model, *others), f"another is responsible for {model}", limit_seconds)


@pytest.mark.long
def test_killed_holder_is_replaced_in_time_with_a_higher_token(three: Cluster, capsys):
    hactl.ask(three.state_dir(0), "add-model", "staging")
    uuid = models(three, 0)["staging"]["uuid"]
    three.wait(lambda: len(holders(three, "staging", 0, 1, 2)) == 1, "one is responsible")
    (holder,) = holders(three, "staging", 0, 1, 2)
    others = [n for n in range(3) if n != holder]
    before = leases(three, others[0])[uuid]["token"]

    three.kill(holder)
    took = take_over(three, "staging", others, 30)

    with capsys.disabled():
        print(f"\nkill -9 of the holder: another is responsible after {took:.2f} s")
    # What is promised, one second, and what this test adds by asking every 50 ms on a busy machine.
    assert took < PROMISED_SECONDS + 1 + 1
    after = leases(three, others[0])[uuid]
    assert after["token"] > before
    assert after["holder"] == str(holders(three, "staging", *others)[0])

    three.start(holder)
    three.wait(lambda: "staging" in engines(three, holder), "the one that was killed is back", 40)
    time.sleep(1)
    assert len(holders(three, "staging", 0, 1, 2)) == 1


def test_clean_stop_of_the_holder_hands_over_immediately(three: Cluster, capsys):
    (holder,) = holders(three, "controller", 0, 1, 2)
    others = [n for n in range(3) if n != holder]

    three.signal(holder, signal.SIGTERM)
    took = take_over(three, "controller", others, 30)

    with capsys.disabled():
        print(f"\nSIGTERM to the holder: another is responsible after {took:.2f} s")
    assert took < 2.0 * pace.slowness()
    three.wait(lambda: not three.alive(holder), "it ends", 20)
    log = (three.root / f"{holder}.log").read_text()
    assert log.index("released: the lease manager is stopping") < log.index("stopping the node")
    three.start(holder)


def test_leaving_controller_releases_its_leases_first(cluster: Cluster, capsys):
    three = cluster
    three.form(3)
    wait_for_a_holder(three)
    (holder,) = holders(three, "controller", 0, 1, 2)
    others = [n for n in range(3) if n != holder]

    started = time.monotonic()
    status, answer = three.request(holder, "POST", "/leave", timeout_seconds=40)
    left = time.monotonic() - started
    take_over(three, "controller", others, 10)
    took = time.monotonic() - started

    assert (status, answer["left"]) == (200, True), answer
    with capsys.disabled():
        print(f"\nleave of the holder took {left:.2f} s; another is responsible {took:.2f} s after it began")
    log = (three.root / f"{holder}.log").read_text()
    assert log.index("released: the lease manager is stopping") < log.index("leaving: ")
    assert engines(three, holder) == {}
    assert three.terminate(holder) == 0


@pytest.mark.long
def test_no_controller_is_responsible_until_the_quorum_returns(three: Cluster):
    (holder,) = holders(three, "controller", 0, 1, 2)
    others = [n for n in range(3) if n != holder]

    three.kill(*others)
    three.wait(lambda: not holds(three, holder, "controller"), "the holder steps down by its own clock", 15)
    done = hactl.run(three.state_dir(holder), "models")
    assert (done.returncode, done.stdout) == (4, "")
    three.start(*others)

    three.wait(lambda: len(holders(three, "controller", 0, 1, 2)) == 1, "one is responsible again", 30)
    three.wait(lambda: hactl.run(three.state_dir(holder), "engine").returncode == 0, "and nothing has failed")
    assert hactl.ask(three.state_dir(holder), "add-model", "after")["life"] == "alive"
