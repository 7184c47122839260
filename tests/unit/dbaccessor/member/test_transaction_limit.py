"""Parts are only sent if every member reads them, and only the members that store commits limit their size."""

import msgspec
import pytest

from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.member import transaction_limit
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.proxy import admission
from dbaccessor.network.handshake import Answer, Hello, Room
from samples.situations import ME

OLD, NEW = "0.11.0", "0.12.0"
MEMBERS = (
    MemberFact(ME.dqlite_id, ME.name, "voter"),
    MemberFact(901, "controller-a-901", "voter"),
    MemberFact(902, "controller-b-902", "spare"),
)


def answer(dqlite_id, version=NEW, **fields):
    place = {"cluster_uuid": ME.cluster_uuid, "epoch": ME.epoch, "dqlite_id": dqlite_id}
    return Answer(accepted=True, running=True, version=version, **place, **fields)


def view(*answers, members=MEMBERS):
    return ClusterView(ME, Probe(ME.name, members), {str(a.dqlite_id): a for a in answers})


@pytest.mark.parametrize(
    ("cluster_view", "could_before", "can_send"),
    [
        pytest.param(view(answer(901), answer(902)), False, True, id="all upgraded"),
        pytest.param(view(members=MEMBERS[:1]), False, True, id="alone"),
        pytest.param(view(members=()), False, False, id="members unknown"),
        pytest.param(view(answer(901), answer(902, OLD)), False, False, id="an old spare"),
        pytest.param(view(answer(901, OLD), answer(902, sends_parts=True)), True, False, id="one has gone back"),
        pytest.param(view(answer(901)), False, False, id="one was never seen"),
        pytest.param(view(answer(901)), True, True, id="one is down"),
        pytest.param(view(answer(901, sends_parts=True)), False, True, id="another has seen it"),
        pytest.param(view(answer(901), answer(903, sends_parts=True)), False, False, id="a stranger's word"),
    ],
)
def test_parts_need_every_member(cluster_view, could_before, can_send):
    assert transaction_limit.can_send_parts(cluster_view, could_before) == can_send


def test_spares_and_failed_members_limit_nothing():
    room = Room(1, 2)

    assert transaction_limit.rooms_of(view(answer(901, room=room), answer(902, room=room))) == {"a": room}
    assert transaction_limit.rooms_of(view(answer(901, room=room, ailing="the disk is full"))) == {}


@pytest.mark.parametrize(
    ("purpose", "is_refused"), [("raft", True), ("copy", True), ("client", False), ("identity", False)]
)
def test_an_old_caller_gets_no_log_with_parts(purpose, is_refused):
    hello = Hello(purpose=purpose, cluster_uuid=ME.cluster_uuid, epoch=ME.epoch, dqlite_id=901, version=OLD)
    own = answer(ME.dqlite_id, has_parts=True)

    assert (admission.check_hello(hello, own) is not None) == is_refused
    assert admission.check_hello(hello, answer(ME.dqlite_id)) is None
    assert admission.check_hello(msgspec.structs.replace(hello, version=NEW), own) is None


@pytest.mark.parametrize(("dqlite_id", "is_refused"), [(0, True), (901, False)], ids=["command", "joining member"])
def test_an_old_backup_command_is_refused_once_every_member_is_upgraded(dqlite_id, is_refused):
    hello = Hello(purpose="copy", cluster_uuid=ME.cluster_uuid, epoch=ME.epoch, dqlite_id=dqlite_id, version=OLD)

    assert (admission.check_hello(hello, answer(ME.dqlite_id, sends_parts=True)) is not None) == is_refused
