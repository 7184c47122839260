"""`ownconf` manages the generation, bootstraps only with `found=True`, and never drops a member by mistake."""

from __future__ import annotations

import datetime
from pathlib import Path

import pytest
import yaml

from dbaccessor import conf, ownconf
from dbaccessor.conf import BadConf, ConfReader, ControllerConf, ManagementSpace
from dbaccessor.state.identity import Epoch, Identity, Members
from dbaccessor.state.store import Store

TWO = {"0": "127.0.0.1", "1": "127.0.0.2"}
THREE = {**TWO, "2": "127.0.0.3"}


def write(state_dir: Path, addresses: dict[str, str] = TWO, **more) -> ControllerConf:
    return ownconf.write(state_dir, "0", addresses, cluster="c", **more)


def test_written_configuration_is_read_back_and_private(tmp_path: Path):
    written = write(tmp_path / "state", tls="off", dqlite_port=17777, network_latency_ms=25)

    path = tmp_path / "state" / conf.FILE_NAME
    assert conf.parse(path.read_text()) == written
    assert (written.local_address, written.others, written.tls) == ("127.0.0.1", {"1": "127.0.0.2"}, "off")
    assert (written.dqlite_port, written.network_latency_ms) == (17777, 25)
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.parent.stat().st_mode & 0o777 == 0o700


def test_render_and_parse_round_trip():
    space = ManagementSpace("mgmt", ("10.0.0.0/8",))
    view = ControllerConf(
        controller_id="0", generation=3, departed=("07", "no"), tls="off", management_space=space, extra={"x": [1, "1"]}
    )

    assert conf.parse(ownconf.render(view)) == view


@pytest.mark.parametrize("value", ["no", "zürich", "\U0001f600", 1e20, {1: 2}, datetime.date(2026, 1, 2)])
def test_the_file_of_connect_means_the_same_to_a_version_that_reads_only_yaml(value: object):
    view = ControllerConf(controller_id="0", generation=3, changes=conf.Changes(), extra={"x": value})

    text = ownconf.render(view)

    assert conf.parse(text) == view
    assert conf.parse(yaml.safe_dump(yaml.safe_load(text))) == view


def test_generation_rises_only_when_a_covered_field_changes(tmp_path: Path):
    generations = [
        write(tmp_path, addresses, **more).generation
        for addresses, more in (
            (TWO, {}),
            (TWO, {}),
            (TWO, {"network_latency_ms": 20}),
            (THREE, {}),
            (THREE, {}),
            (TWO, {"departed": ["2"]}),
            (TWO, {}),  # Who has departed stays so, named or not.
            (THREE, {}),
        )
    ]

    assert generations == [1, 1, 1, 2, 2, 3, 3, 4]


def test_written_file_is_accepted_by_conf_reader_after_a_restart(tmp_path: Path):
    for addresses in (TWO, THREE, THREE):
        floor = Store(tmp_path).members().generation
        write(tmp_path, addresses)
        reader = ConfReader(tmp_path / conf.FILE_NAME, floor=floor)
        reader.read()
        assert reader.problem is None and reader.conf is not None
        assert reader.conf.db_bind_addresses == addresses
        Store(tmp_path).save_members(Members(generation=reader.conf.generation))


@pytest.mark.parametrize("seen", [Members(generation=7), Members(generation=2, recorded=7)])
def test_generation_exceeds_all_stored_generations(tmp_path: Path, seen: Members):
    Store(tmp_path).save_members(seen)

    assert write(tmp_path).generation == 8


def test_file_below_the_stored_generation_gets_a_new_one(tmp_path: Path):
    write(tmp_path)
    Store(tmp_path).save_members(Members(generation=7))

    assert write(tmp_path).generation == 8


def test_no_bootstrap_without_found(tmp_path: Path):
    assert write(tmp_path / "empty").bootstrapped
    assert write(tmp_path / "empty", THREE).bootstrapped


def test_found_requests_a_bootstrap_until_a_cluster_exists(tmp_path: Path):
    first = write(tmp_path, found=True)
    again = write(tmp_path, found=True)
    Store(tmp_path).save_identity(
        Identity(cluster_uuid="c", controller_id="0", dqlite_id=5, epoch=Epoch(1, "t"), state="member")
    )
    founded = write(tmp_path, found=True)

    assert (first.bootstrapped, first.bootstrap_controller) == (False, "0")
    assert again == first
    assert founded.bootstrapped
    assert founded.generation == first.generation + 1
    assert write(tmp_path) == founded


def test_found_is_ignored_after_holding_data_of_this_cluster(tmp_path: Path):
    Store(tmp_path).save_members(Members(held=("c",)))

    assert write(tmp_path, found=True).bootstrapped


def refused(state_dir: Path, sentence: str, *arguments, **more) -> None:
    path = state_dir / conf.FILE_NAME
    before = path.read_bytes()
    with pytest.raises(BadConf, match=sentence):
        ownconf.write(state_dir, *arguments, **{"cluster": "c", **more})
    assert path.read_bytes() == before


def test_inconsistent_arguments_raise_bad_conf_and_keep_the_file(tmp_path: Path):
    write(tmp_path, THREE)

    refused(tmp_path, "still lists controller 2: add its address, or list it as departed", "0", TWO)
    refused(tmp_path, "is for controller 0 of cluster c, not for controller 1 of cluster c", "1", THREE)
    refused(
        tmp_path, "not for controller 0 of cluster d: use the existing id and cluster name", "0", THREE, cluster="d"
    )
    refused(tmp_path, "both have 127.0.0.1", "0", {**THREE, "3": "127.0.0.1"})
    refused(tmp_path, "10.0.0.1 of controller 3 is not a loopback address", "0", {**THREE, "3": "10.0.0.1"}, tls="off")


@pytest.mark.parametrize(
    ("controller_id", "cluster", "sentence"), [("2", "c", "not among the members"), ("0", "", "has no name")]
)
def test_unlisted_controller_or_unnamed_cluster_raises_bad_conf(
    tmp_path: Path, controller_id: str, cluster: str, sentence: str
):
    with pytest.raises(BadConf, match=sentence):
        ownconf.write(tmp_path, controller_id, TWO, cluster=cluster)
    assert not (tmp_path / conf.FILE_NAME).exists()


def test_departed_controller_needs_no_address(tmp_path: Path):
    assert write(tmp_path, {"1": "127.0.0.2"}, departed=["0"]).local_address is None


def test_a_file_that_is_not_valid_is_kept(tmp_path: Path):
    (tmp_path / conf.FILE_NAME).write_text("schema: 99\n")

    refused(tmp_path, "is not valid .*correct it, or delete it", "0", TWO)
