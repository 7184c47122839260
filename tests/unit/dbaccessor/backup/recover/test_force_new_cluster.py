"""The target of a recovery, and its new epoch, which is higher than every epoch number known to be in use."""

from __future__ import annotations

import dataclasses
import socket
from pathlib import Path

import msgspec
import pytest
import yaml

from dbaccessor.backup.recover import force_new_cluster
from dbaccessor.backup.recover.comparison import Candidate, Plan
from dbaccessor.dqlite import node
from dbaccessor.network.inquiry import Inquiry
from dbaccessor.state.identity import Epoch, Journal, Known, Members, Tentative
from dbaccessor.state.reading import IDENTITY, JOURNAL, MEMBERS
from dbaccessor.state.store import Store
from samples.situations import ME


def write_conf(state_dir: Path, **changes: object) -> None:
    document = {"controller-id": "0", "generation": 3, "cluster-uuid": ME.cluster_uuid, **changes}
    (state_dir / "controller.conf").write_text(yaml.safe_dump(document))


def next_number(state_dir: Path) -> int:
    """Return the number of the epoch that follows data of epoch 1."""
    return max(2, force_new_cluster.target(state_dir, ME).epoch_number + 1)


def test_next_epoch_is_one_higher_if_no_later_is_known(tmp_path: Path):
    assert next_number(tmp_path) == 2
    write_conf(tmp_path)
    assert next_number(tmp_path) == 2


def test_linked_data_directory_is_refused_while_planning(tmp_path: Path):
    (tmp_path / "large-disk").mkdir()
    (tmp_path / "dqlite").symlink_to(tmp_path / "large-disk")

    with pytest.raises(force_new_cluster.CannotRecover, match="symbolic link"):
        force_new_cluster.target(tmp_path, ME)


def test_next_epoch_exceeds_db_epoch_of_the_configuration(tmp_path: Path):
    write_conf(tmp_path, **{"db-epoch": 5})

    assert next_number(tmp_path) == 6


@pytest.mark.parametrize("changes", [{"epoch": Epoch(7, "gg")}, {"superseded": Epoch(7, "gg")}])
def test_next_epoch_exceeds_present_and_put_aside_data(tmp_path: Path, changes: dict):
    store = Store(tmp_path)
    store.make_data_dir(ME.dqlite_id)
    store.save_identity(msgspec.structs.replace(ME, **changes))
    assert next_number(tmp_path) == 8

    store.put_aside("it was superseded")
    store.forget_identity("u")

    assert store.identity() is None
    assert next_number(tmp_path) == 8


def test_next_epoch_ignores_an_unreadable_put_aside_identity(tmp_path: Path):
    folder = tmp_path / "aside" / "dqlite-1"
    folder.mkdir(parents=True)
    (folder / IDENTITY).write_text("{")

    assert next_number(tmp_path) == 2


def test_recovery_exceeds_db_epoch_of_every_given_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(node, "recover", lambda *_: None)
    stores = [Store(tmp_path / i) for i in ("0", "1")]
    for store in stores:
        store.make_data_dir(ME.dqlite_id)
        store.save_identity(ME)
    write_conf(stores[1].state_dir, **{"db-epoch": 4})
    chosen, other = (Candidate(s.state_dir, s.data_dir, s.state_dir, ME) for s in stores)

    done = force_new_cluster.execute(
        Plan((chosen, other), chosen, epoch_number=2), force_new_cluster.target(chosen.path, ME)
    )

    assert done.epoch.number == 5


@pytest.mark.parametrize("name", [IDENTITY, MEMBERS, JOURNAL])
def test_directory_with_a_file_of_a_newer_version_is_refused_as_the_target(tmp_path: Path, name: str):
    Store(tmp_path).save_identity(ME)
    (tmp_path / name).write_text('{"schema": 99}')

    with pytest.raises(force_new_cluster.CannotRecover, match=f"{name} has schema 99"):
        force_new_cluster.target(tmp_path, ME)


def test_journal_of_a_newer_version_raises_cannot_recover_and_stays(tmp_path: Path):
    store = Store(tmp_path)
    store.save_journal(Journal(operation="transmogrify", dqlite_id=1, epoch=Epoch(2, "bb")))

    with (
        pytest.raises(force_new_cluster.CannotRecover, match="'transmogrify': refresh this unit"),
        force_new_cluster.owning([tmp_path]),
    ):
        pytest.fail("it is owned")

    assert store.journal() is not None


def test_a_failed_lookup_refuses_the_command_unless_it_is_forced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    def fail(*_, **__):
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure")

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    write_conf(tmp_path, tls="off", **{"db-bind-addresses": {"0": "127.0.0.1", "1": "other.test"}})
    where = force_new_cluster.target(tmp_path, ME)

    with pytest.raises(force_new_cluster.CannotRecover, match=r"member 1 cannot be asked .* add --force"):
        force_new_cluster.ask_other_controllers(where, Inquiry(), force=False)
    assert force_new_cluster.ask_other_controllers(where, Inquiry(), force=True).is_forced


@pytest.mark.parametrize(("application", "is_tentative"), [("", True), ("controller", False)])
def test_the_new_epoch_is_tentative_except_under_the_charm(tmp_path: Path, application: str, is_tentative: bool):
    write_conf(tmp_path, application=application)

    done = force_new_cluster.begin_anew(
        force_new_cluster.target(tmp_path, ME), "restore", 2, lambda *_: (), "it failed", ""
    )

    assert (done.tentative is not None) == is_tentative


def test_a_repeated_restore_remembers_its_first_epoch_number_unless_it_is_forced(tmp_path: Path):
    def restore(backup: str, *, is_forced: bool = False):
        where = dataclasses.replace(force_new_cluster.target(tmp_path, ME), is_forced=is_forced)
        return force_new_cluster.begin_anew(
            where, "restore", 2, lambda *_: (), "failed", "", backup=backup
        ).tentative.first_number

    assert [restore(backup) for backup in ("monday", "monday", "monday", "friday")] == [None, 2, 2, None]
    assert restore("friday", is_forced=True) is None


@pytest.mark.parametrize(
    ("size", "tentative", "is_marked"),
    [(3, Tentative(), True), (4, Tentative(), False), (4, Tentative(is_forced=True), True), (4, None, True)],
)
def test_no_directory_is_marked_while_a_quorum_may_still_object(tmp_path: Path, size, tentative, is_marked):
    other = msgspec.structs.replace(ME, controller_id="1")
    Store(tmp_path).save_identity(other)
    members = Members(known=tuple(Known(str(n), f"controller-{n}-7") for n in range(size)))
    winner = msgspec.structs.replace(ME, controller_id="0", epoch=Epoch(2, "new"), tentative=tentative)

    force_new_cluster.supersede([Candidate(tmp_path, tmp_path / "dqlite", tmp_path, other, members=members)], winner)

    assert (Store(tmp_path).identity().superseded is not None) == is_marked


@pytest.mark.parametrize(
    ("known_ids", "addresses", "voters", "dropped_ids"),
    [
        pytest.param("023", {}, [], ["2", "3"], id="a leader removed 1 but not 2"),
        pytest.param("", {}, [], ["1", "2", "3"], id="this unit was never a member"),
        pytest.param("023", {"1": "10.0.0.5"}, [], ["1", "2", "3"], id="this node was cut off when 1 joined"),
        pytest.param("023", {}, ["1", "2"], ["1", "2", "3"], id="this machine was off while 1 was a voter"),
    ],
)
def test_restore_does_not_drop_a_unit_that_has_already_left(tmp_path: Path, known_ids, addresses, voters, dropped_ids):
    write_conf(tmp_path, application="controller", departed=["1", "2"], **{"db-voters": voters})
    store = Store(tmp_path)
    store.save_members(Members(known=tuple(Known(i, f"controller-{i}-7") for i in known_ids), addresses=addresses))
    in_backup = tuple(Known(i, f"controller-{i}-7") for i in "123")

    force_new_cluster.begin_anew(
        force_new_cluster.target(tmp_path, ME), "restore", 2, lambda *_: in_backup, "failed", ""
    )

    assert [member.controller_id for member in store.members().known if member.dropped] == dropped_ids
