"""Each reason to refuse a caller has one keyword for the metrics, and a matching sentence for the caller."""

from __future__ import annotations

import msgspec
import pytest

from dbaccessor import __version__
from dbaccessor.dqlite.local_node import MemberFact
from dbaccessor.member.proxy import admission
from dbaccessor.network import handshake
from dbaccessor.network.handshake import Answer, Hello
from dbaccessor.network.tls.tls_contexts import Peer
from dbaccessor.state.identity import Epoch
from message_facts import has_facts

EPOCH = Epoch(number=2, tag="ab")
OWN = Answer(accepted=True, cluster_uuid="u", epoch=EPOCH, name="controller-0-7", running=True)
HELLO = Hello(
    purpose="raft",
    cluster_uuid="u",
    epoch=EPOCH,
    controller_id="1",
    dqlite_id=8,
    target="controller-0-7",
    version=__version__,
)


@pytest.mark.parametrize(
    ("own", "hello", "label", "sentence"),
    [
        ({}, {"purpose": "batches"}, "purpose", "does not support that connection purpose"),
        ({}, {"dqlite_id": 0}, "identity", "identify its node"),
        ({}, {"dqlite_id": 1 << 64}, "identity", "identify its node"),
        ({}, {"cluster_uuid": "other"}, "cluster", "to cluster u"),
        ({"cluster_uuid": ""}, {}, "cluster", "(none)"),
        ({"superseded": Epoch(number=3, tag="cd")}, {}, "superseded", "superseded"),
        ({}, {"epoch": Epoch(number=1, tag="ab")}, "epoch", "in epoch"),
        ({}, {"epoch": None}, "epoch", "in epoch"),
        ({}, {"target": "controller-0-8"}, "name", "not controller-0-8"),
        ({"running": False}, {}, "not-running", "not running"),
        ({"barred": ("p",)}, {"process": "p"}, "identity", "another process is already running as member 1"),
    ],
)
def test_each_refusal_has_a_keyword_and_a_matching_reason(
    own: dict[str, object], hello: dict[str, object], label: str, sentence: str
):
    facts = msgspec.structs.replace(OWN, **own)
    caller = msgspec.structs.replace(HELLO, **hello)

    refusal = admission.check_hello(caller, facts)
    assert refusal is not None and refusal.label == label
    assert sentence in refusal.reason


def test_matching_hello_is_not_refused():
    assert admission.check_hello(HELLO, OWN) is None


@pytest.mark.parametrize(
    ("peer", "claimed", "served"),
    [
        (Peer("1"), 8, True),
        (Peer("1", retired=True), 8, True),
        (Peer("1"), 7, False),
        (Peer("1", retired=True), 7, False),
        (Peer("1", retired=True), 0, False),
        (Peer("", retired=True), 7, False),
        (Peer("", retired=True), 8, False),
    ],
)
def test_departed_or_retired_peer_is_admitted_only_under_its_own_id(peer: Peer, claimed: int, served: bool):
    """The caller states its id itself, and any caller can learn the ids of the members."""
    facts = msgspec.structs.replace(
        OWN, members=(MemberFact(7, "controller-0-7", "voter"), MemberFact(8, "controller-1-8", "voter"))
    )
    asks = Hello(
        purpose="client",
        cluster_uuid="u",
        epoch=EPOCH,
        controller_id=peer.controller_id,
        dqlite_id=claimed,
        version=__version__,
    )
    departed = () if peer.retired else ("1",)

    assert (admission.check_hello(asks, facts, peer, departed) is None) is served
    assert (admission.check_departed(asks, facts, peer, departed) is None) is served


@pytest.mark.parametrize("peer", [Peer("1"), Peer("1", retired=True)])
@pytest.mark.parametrize(("leader", "served"), [("controller-1-8", True), ("controller-2-8", False), ("", False)])
def test_node_without_a_log_admits_a_departed_peer_only_as_its_leader(peer: Peer, leader: str, served: bool):
    facts = msgspec.structs.replace(OWN, leader=leader)

    assert (admission.check_hello(HELLO, facts, peer, departed=("1",)) is None) is served


@pytest.mark.parametrize(
    ("code", "reason", "is_expelled"),
    [
        ("lost", "in other words", True),
        ("revoked", "in other words", False),
        ("epoch", "member 2 has permanently left the cluster", False),
    ],
)
def test_code_of_a_refusal_decides_whether_a_member_is_expelled(code: str, reason: str, is_expelled: bool):
    assert handshake.is_expelled("2", Answer(accepted=False, reason=reason, code=code, leading=True)) == is_expelled


@pytest.mark.parametrize("purpose", handshake.CLIENT_PURPOSES)
@pytest.mark.parametrize("version", ["", "0.10.0"])
def test_an_old_client_is_told_to_upgrade(purpose: str, version: str):
    hello = Hello(purpose=purpose, cluster_uuid="u", epoch=EPOCH, version=version)

    code, reason = admission.check_hello(hello, OWN)

    assert code == "version"
    assert has_facts(reason, "dbaccessor", "upgrade", "0.11.0")
    assert admission.check_hello(msgspec.structs.replace(hello, purpose="identity"), OWN) is None
    assert admission.check_hello(msgspec.structs.replace(hello, version="0.11.0"), OWN) is None
