"""How the charm reads controllerd's responses, over real sockets."""

import json
import socket

import pytest

import control_socket
from controller.unit import control_client
from controller.unit.failure import InDoubt
from fakes.charm_machine import Machine, with_headline
from fakes.raw_socket import TORN, answer, raw_socket
from message_facts import has_facts


def test_status_and_db_state_are_none_without_controllerd(machine: Machine):
    assert control_socket.status(machine.state_dir) is None
    assert control_socket.db_state(machine.state_dir) is None


def test_the_status_is_read_and_kept_whole(machine: Machine):
    machine.controllerd.serve(members=3)
    machine.controllerd.status["a-later-key"] = {"x": 1}

    with machine.controllerd:
        status = control_socket.status(machine.state_dir)

    assert status is not None
    assert status.serves
    assert json.loads(status.raw) == with_headline(machine.controllerd.status)
    assert status.cluster is not None
    assert [m.controller_id for m in status.cluster.members] == ["0", "1", "2"]


def test_malformed_status_is_none(machine: Machine):
    with raw_socket(machine.state_dir / "control.socket", lambda _: answer({"state": 7})):
        assert control_socket.status(machine.state_dir) is None


@pytest.mark.parametrize(
    ("state", "leader", "serves"),
    [("serving", "0", True), ("serving", None, False), ("joining", "0", False), ("reconfiguring", "0", False)],
)
def test_serves_needs_the_serving_state_and_a_leader(machine: Machine, state: str, leader: str | None, serves: bool):
    machine.controllerd.serve(leader=leader)
    machine.controllerd.status["state"] = state

    with machine.controllerd:
        status = control_socket.status(machine.state_dir)

    assert status is not None
    assert status.serves is serves


def test_db_state_is_passed_through_and_none_for_non_members(machine: Machine):
    with machine.controllerd:
        assert control_socket.db_state(machine.state_dir) is None
        machine.controllerd.serve()
        text = control_socket.db_state(machine.state_dir)

    assert text is not None
    assert json.loads(text) == machine.controllerd.db_state


def test_waiting_ends_as_soon_as_the_node_serves(machine: Machine):
    machine.controllerd.serves_after = 3

    with machine.controllerd:
        status = control_socket.wait_until_serving(machine.state_dir, 30)

    assert status is not None
    assert status.serves
    assert machine.controllerd.requests.count("GET /status") == 3


def test_wait_until_serving_returns_the_last_status_at_its_deadline(machine: Machine):
    with machine.controllerd:
        status = control_socket.wait_until_serving(machine.state_dir, 0.3)

    assert status is not None
    assert status.state == "waiting"


def test_no_hook_waits_for_a_frozen_controllerd(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(control_socket, "_ANSWER_SECONDS", 0.05)
    with socket.socket(socket.AF_UNIX) as frozen:
        frozen.bind(str(machine.state_dir / "control.socket"))
        frozen.listen()

        assert control_socket.wait_until_serving(machine.state_dir, 60) is None


@pytest.mark.parametrize("state", ["serving", "waiting"])
def test_no_hook_waits_for_a_quorum_that_is_lost(machine: Machine, monkeypatch: pytest.MonkeyPatch, state: str):
    monkeypatch.setattr(control_socket, "ELECTION_SECONDS", 0.1)
    machine.controllerd.serve(leader=None)
    machine.controllerd.status["state"] = state

    with machine.controllerd:
        status = control_socket.wait_until_serving(machine.state_dir, 60)

    assert status is not None
    assert status.is_waiting


def test_no_hook_waits_until_a_member_lets_a_new_node_join(machine: Machine, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(control_socket, "ELECTION_SECONDS", 0.1)
    machine.controllerd.status = {"state": "waiting", "reason": "no member of cluster u-1 answers yet"}

    with machine.controllerd:
        status = control_socket.wait_until_serving(machine.state_dir, 60)

    assert status is not None
    assert status.reason == "no member of cluster u-1 answers yet"


@pytest.mark.parametrize(
    ("answer", "facts"),
    [
        ((200, {"left": True, "reason": "removed"}), ["left", "removed"]),
        ((200, {"left": False, "reason": "it is the last member"}), ["not leave", "it is the last member"]),
        ((503, {}), ["not leave", "503"]),
        ((200, []), ["may not have left", "unknown"]),
    ],
)
def test_leave_returns_its_outcome_in_one_sentence(machine: Machine, answer: tuple[int, object], facts: list[str]):
    machine.controllerd.leave = answer

    with machine.controllerd:
        has_left, sentence = control_socket.leave(machine.state_dir)

    assert has_facts(sentence, *facts)
    assert has_left == (facts[0] == "left")


def test_truncated_response_to_leave_or_rebuild_is_in_doubt(machine: Machine):
    with raw_socket(machine.state_dir / "control.socket", lambda _: TORN):
        assert control_socket.leave(machine.state_dir)[1].startswith("may not have left the cluster: ")
        with pytest.raises(InDoubt):
            control_client.command(machine.state_dir, "/rebuild", {}, 5)


def test_leave_without_controllerd_reports_that_it_did_not_leave(machine: Machine):
    assert has_facts(control_socket.leave(machine.state_dir)[1], "not leave", "no controller")
