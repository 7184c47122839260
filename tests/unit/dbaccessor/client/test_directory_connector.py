"""Which leaders a program accepts for its state directory."""

import msgspec
import pytest

from dbaccessor.client.directory_connector import DirectoryConnector
from dbaccessor.epoch import Epoch
from dbaccessor.network.handshake import Answer
from dbaccessor.state.identity import Tentative
from dbaccessor.state.store import Store
from message_facts import has_facts
from samples.situations import ME

OWN = Epoch(2, "id-own")


@pytest.mark.parametrize(
    ("epoch", "is_accepted"),
    [(OWN, True), (Epoch(3, "id-later"), True), (Epoch(2, "id-rival"), False), (Epoch(1, "id"), False)],
)
def test_a_program_accepts_no_earlier_and_no_rival_epoch(tmp_path, epoch, is_accepted):
    Store(tmp_path).save_identity(msgspec.structs.replace(ME, epoch=OWN))
    connector = DirectoryConnector(tmp_path, dict, 17666, None, None)
    connector._addresses_to_ask()

    objection = connector._objection(Answer(accepted=True, cluster_uuid=ME.cluster_uuid, epoch=epoch, leading=True))

    assert (objection is None) == is_accepted


def test_a_program_is_told_that_its_restored_data_is_not_used(tmp_path):
    Store(tmp_path).save_identity(msgspec.structs.replace(ME, tentative=Tentative(objection="2 still served")))
    connector = DirectoryConnector(tmp_path, dict, 17666, None, None)
    connector._addresses_to_ask()

    assert has_facts(str(connector._no_leader()), "restored data", "not used", 2, "served")


def test_a_program_without_a_leader_is_told_which_command_shows_why(tmp_path):
    connector = DirectoryConnector(tmp_path / "my controller", dict, 17666, None, None)

    assert f"`dbaccessor status '{tmp_path}/my controller'`" in str(connector._no_leader())
