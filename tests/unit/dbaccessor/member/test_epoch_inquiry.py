"""Which responses count at the first start on restored data."""

import asyncio
from unittest.mock import Mock

import msgspec
import pytest

from dbaccessor import errors
from dbaccessor.conf import Changes
from dbaccessor.member import epoch_inquiry
from dbaccessor.member.policy import cluster_identity
from dbaccessor.member.policy.tentative_epoch import Announce, Withdraw
from dbaccessor.member.waits import Departure
from dbaccessor.network import inquiry
from dbaccessor.network.handshake import Answer
from dbaccessor.state.identity import new_epoch
from fakes import jumping_loop
from samples.situations import ME, NAMES, conf

RESTORED = msgspec.structs.replace(ME, epoch=new_epoch(2, ME.epoch.cluster_id))
SERVING = Answer(accepted=True, controller_id="1", cluster_uuid=ME.cluster_uuid, epoch=ME.epoch, leader=NAMES[1])
STANDALONE = conf(application="", changes=Changes())


def verdict(monkeypatch, answer, configuration=STANDALONE, *, stopping=False):
    findings = inquiry.Findings([("1", answer)])
    monkeypatch.setattr(inquiry.Inquiry, "ask_across_failover", lambda *_: asyncio.sleep(1, findings))
    return jumping_loop.run(
        epoch_inquiry.ask(
            advertisement=Mock(cluster=cluster_identity.of(configuration, RESTORED, NAMES)),
            dialer=Mock(process="own", dropped=()),
            conf=configuration,
            identity=RESTORED,
            departure=Departure(stopping=stopping),
        )
    )


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, Withdraw),
        ({"epoch": None}, Announce),
        ({"cluster_uuid": "other"}, Announce),
        ({"process": "own"}, Announce),
    ],
)
def test_only_another_process_with_data_of_this_cluster_can_object(monkeypatch, changes, expected):
    assert type(verdict(monkeypatch, msgspec.structs.replace(SERVING, **changes))) is expected


def test_under_the_charm_no_member_can_object(monkeypatch):
    assert type(verdict(monkeypatch, SERVING, conf(application="controller"))) is Announce


def test_a_stop_ends_the_inquiry_without_a_verdict(monkeypatch):
    with pytest.raises(errors.NotReady, match="asked to stop"):
        verdict(monkeypatch, SERVING, stopping=True)
