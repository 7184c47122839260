"""The events derived from the difference between two states."""

from msgspec.structs import replace

from controller.domain.history import changes, events
from controller.domain.history.changes import ClusterState, ControllerState
from dbaccessor.epoch import Epoch

THREE = ClusterState(Epoch(1, "a"), "0", {f"controller-{n}-7": "voter" for n in range(3)})
OWN = ControllerState("0.3.0", "c1", {"cert.pem": "serial 1"}, ())


def texts(found):
    return [event.text for event in found]


def test_equal_states_give_no_event():
    assert [*changes.of_cluster(THREE, THREE), *changes.of_controller("0", OWN, OWN)] == []


def test_leader_member_and_role_changes_give_events():
    roles = {"controller-0-7": "stand-by", "controller-1-7": "voter", "controller-3-7": "voter"}

    assert texts(changes.of_cluster(THREE, replace(THREE, leader="1", roles=roles))) == [
        "controller 1 leads, after controller 0",
        "controller 2 left",
        "controller 0 is now a stand-by (was a voter)",
        "controller 3 joined as a voter",
    ]


def test_refresh_certificate_and_data_put_aside_give_events():
    after = ControllerState("0.4.0", "c2", {"api.pem": "serial 2"}, ("dqlite-20260102T030405Z-damaged",))

    found = list(changes.of_controller("1", OWN, after))

    assert texts(found) == [
        "controller 1 runs 0.4.0, after 0.3.0",
        "controller 1 has a new api.pem: serial 2",
        "controller 1 has no cert.pem anymore",
        "controller 1 put its data aside in aside/dqlite-20260102T030405Z-damaged",
    ]
    assert found[-1].time == "2026-01-02T03:04:05.000Z"


def test_the_spool_is_bounded_and_survives_a_torn_file(tmp_path, monkeypatch):
    monkeypatch.setattr(events, "_MAX_SPOOLED", 3)
    for n in range(5):
        events.spool(tmp_path, events.new(events.Kind.SQL, f"{n}\n"))
    (tmp_path / events.SPOOL / "torn.json").write_text("")

    assert sorted(texts(events.spooled(tmp_path).values())) == ["0\\n", "1\\n", "2\\n"]
    assert not (tmp_path / events.SPOOL / "torn.json").exists()


def test_restored_controller_is_not_reported_as_dropped():
    restored = ClusterState(Epoch(2, "b"), "0", {"controller-0-8": "voter"})

    dropped = [text for text in texts(changes.of_cluster(THREE, restored)) if "dropped" in text]

    assert dropped == ["controller 1 was dropped", "controller 2 was dropped"]
