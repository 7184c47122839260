"""The client store and `agent.conf` that 0.2.0 wrote are still read. No later release has changed their keys."""

import shutil
from pathlib import Path

from controller.api.agent import agent_conf
from controller.api.client.store import Store
from dbaccessor.epoch import Epoch

RELEASED = Path(__file__).parents[3] / "golden" / "released-data" / "format-2"
ADDRESSES = [f"10.77.0.{host}:17070" for host in (10, 11, 12)]
EPOCH = Epoch(1, "4050a178206879c5")


def test_a_released_agent_conf_keeps_its_controllers_and_epoch():
    conf = agent_conf.parse((RELEASED / "agent.conf").read_text())

    assert [str(address) for (address,) in conf.controllers] == ADDRESSES
    assert conf.epoch == EPOCH


def test_a_released_client_store_keeps_its_controller_and_account(tmp_path: Path):
    known = Store(shutil.copytree(RELEASED / "client", tmp_path / "client")).find()

    assert (known.name, known.account.user, known.account.password) == ("prod", "ann", "PLACEHOLDER-PASSWORD")
    assert [str(address) for address in known.entry.api_endpoints] == ADDRESSES
    assert known.entry.epoch == EPOCH
