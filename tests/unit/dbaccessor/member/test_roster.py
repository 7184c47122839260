"""`Roster`: a configuration that is invalid, or that lacks a member."""

from unittest.mock import Mock

import pytest

from dbaccessor import conf
from dbaccessor.member.known_members import KnownMembers
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.roster import Roster
from dbaccessor.state.store import Store


@pytest.fixture
def roster(tmp_path):
    dialer = Mock()
    advertisement = Advertisement(dialer=dialer, proxy=Mock(), raft_dialer=Mock(), credentials=tmp_path)
    return Roster(tmp_path / conf.FILE_NAME, KnownMembers(Store(tmp_path)), advertisement, dialer)


def test_an_invalid_first_configuration_is_reported_and_not_used(roster, tmp_path, caplog):
    (tmp_path / conf.FILE_NAME).write_text("generation: [")

    assert not roster.read_conf()
    assert roster.conf is None
    assert roster.conf_problem in caplog.text


def test_applications_learn_the_address_of_an_unlisted_joiner(tmp_path):
    dialer, proxy = Mock(), Mock()
    advertisement = Advertisement(dialer=dialer, proxy=proxy, raft_dialer=Mock(), credentials=tmp_path)
    configuration = conf.ControllerConf(
        controller_id="0", generation=7, db_bind_addresses={"0": "127.0.0.1"}, departed=("1",), tls="off"
    )

    advertisement.use_configuration(configuration, {"1": "127.0.0.2", "3": "127.0.0.4"})

    assert proxy.applications.addresses == {"0": "127.0.0.1:17666", "3": "127.0.0.4:17666"}


def test_an_unlisted_joiner_gets_an_address_and_its_generation_is_saved(roster, tmp_path):
    roster.remember_unlisted("3", "127.0.0.4", 7)

    saved = Store(tmp_path).members()
    assert roster.addresses == saved.addresses == {"3": "127.0.0.4"}
    assert (saved.recorded, saved.recorded_by) == (7, ("3",))
