"""Controller a's `AddressWatch`, with a real roster, advertisement and peer watch, and scripted responses."""

import asyncio
import dataclasses
from types import SimpleNamespace
from unittest.mock import MagicMock

import msgspec
import pytest
import yaml

from dbaccessor import conf, ownconf
from dbaccessor.dqlite.local_node import MemberFact, Probe
from dbaccessor.dqlite.raft.disk_log import LastEntry
from dbaccessor.member import node_rows
from dbaccessor.member.address_watch import AddressWatch
from dbaccessor.member.cluster_view import ClusterView
from dbaccessor.member.known_members import KnownMembers
from dbaccessor.member.monitor import Monitor
from dbaccessor.member.peer_watch import PeerWatch
from dbaccessor.member.policy import forced_rebuild
from dbaccessor.member.policy.actions import Reconfigure
from dbaccessor.member.proxy import transport
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.proxy.peer_news import PeerNews
from dbaccessor.member.proxy.revocation import Accepted
from dbaccessor.member.raft_log_end import LogEnd
from dbaccessor.member.records import MemberRecords
from dbaccessor.member.roster import Roster
from dbaccessor.network import dial
from dbaccessor.network.handshake import Answer, Hello, Sighting
from dbaccessor.state.identity import Epoch, Identity
from dbaccessor.state.store import Store
from message_facts import has_facts

A, B, C, NEW = (f"127.0.0.{n}" for n in range(1, 5))
OURS = {"cluster_uuid": "u", "epoch": Epoch(1, "e"), "dqlite_id": 7}


def answer(member, process, **changes):
    fields = {**OURS, "name": f"controller-{member}-7", "running": True, **changes}
    return Answer(accepted=True, controller_id=member, process=process, **fields)


class Scene:
    """`says` has the answer at each address. Every other address refuses the connection."""

    def __init__(self, folder, says):
        self.says = says
        self.dialer, self.proxy, raft_dialer = transport.create(on_request=None, on_hello=None, on_answer=None)
        advertisement = Advertisement(dialer=self.dialer, proxy=self.proxy, raft_dialer=raft_dialer, credentials=folder)
        self.advertisement = advertisement
        self.news = PeerNews(
            advertisement=advertisement,
            dialer=self.dialer,
            on_member=lambda _: None,
            on_stranger=lambda *stranger: self.watch.adopt_stranger(*stranger),
            wake=None,
        )
        advertisement.set_identity(Identity(controller_id="a", state="member", **OURS))
        self.roster = Roster(folder / conf.FILE_NAME, KnownMembers(Store(folder)), advertisement, self.dialer)
        self.peers = PeerWatch(self.dialer, self.dialer.others, lambda: None)
        view = SimpleNamespace(members=())
        self.watch = AddressWatch(
            roster=self.roster,
            advertisement=advertisement,
            dialer=self.dialer,
            proxy=self.proxy,
            peer_news=self.news,
            peers=self.peers,
            cluster_view=lambda: view,
        )
        self.roster.load()
        self.roster.read_conf()

    def call(self, member, process, address):
        self.news.record_hello(
            Hello(purpose="identity", controller_id=member, process=process, address=address, **OURS)
        )

    async def look(self):
        await self.peers.poll()
        await self.watch.poll()


@pytest.fixture
def play(tmp_path, monkeypatch):
    says = {B: answer("b", "b1"), C: answer("c", "c1")}

    async def ask(conversation, entry=0):
        if conversation.address not in says:
            raise dial.DialError("refused") from ConnectionRefusedError()
        return says[conversation.address]

    async def inside(story):
        scene = Scene(tmp_path, says)
        scene.proxy.start()
        try:
            await scene.look()
            await story(scene)
        finally:
            await scene.proxy.stop()

    monkeypatch.setattr(dial.Conversation, "ask", ask)
    ownconf.write(tmp_path, "a", {"a": A, "b": B, "c": C}, cluster="u", tls="off")
    return lambda story: asyncio.run(inside(story))


def move_b(scene, new):
    del scene.says[B]
    scene.says[NEW] = new
    scene.call("b", "b2", NEW)


def test_a_member_is_followed_and_its_earlier_process_is_barred(play, tmp_path):
    async def story(scene):
        move_b(scene, answer("b", "b2"))
        await scene.look()

        assert scene.dialer.barred == ("b1",)
        assert scene.roster.addresses["b"] == Scene(tmp_path, {}).roster.addresses["b"] == NEW

    play(story)


@pytest.mark.parametrize(
    "there", [answer("c", "c1"), answer("b", "b2", epoch=Epoch(1, "f"))], ids=["member", "cluster"]
)
def test_an_address_of_another_member_or_cluster_is_not_followed(play, there):
    async def story(scene):
        move_b(scene, there)
        await scene.look()

        assert (scene.roster.addresses["b"], scene.dialer.barred) == (B, ())

    play(story)


def test_a_member_is_not_followed_while_another_reaches_its_earlier_process(play):
    async def story(scene):
        scene.says[C] = answer("c", "c1", sightings=(Sighting("b", B, "b1"),))
        move_b(scene, answer("b", "b2"))
        await scene.look()

        assert scene.roster.addresses["b"] == B
        assert "member c is still in contact with another process" in scene.watch.waits()[0].reason

    play(story)


def test_a_copy_that_calls_while_the_member_answers_is_barred(play):
    async def story(scene):
        scene.call("b", "copy", NEW)
        await scene.watch.poll()
        assert scene.dialer.barred == (), "the last answer may be from before a restart"

        await scene.look()
        assert scene.dialer.barred == ("copy",)

    play(story)


def test_a_member_that_restarts_while_a_process_is_being_barred_is_not_taken_for_a_copy(play):
    async def story(scene):
        bar = scene.advertisement.ban_process

        async def bar_slowly(process):
            scene.says[B] = answer("b", "b2")
            await scene.peers.poll()
            await bar(process)

        scene.says[C] = answer("c", "c2")
        await scene.peers.poll()
        scene.call("b", "b2", B)
        scene.advertisement.ban_process = bar_slowly
        await scene.watch.poll()

        assert scene.dialer.barred == ("c1",)

    play(story)


def test_a_process_without_the_epoch_does_not_displace_the_member(play):
    async def story(scene):
        scene.says[B] = answer("b", "other", cluster_uuid="", epoch=None)
        await scene.look()

        assert scene.dialer.barred == ()

    play(story)


def test_process_waits_while_its_member_runs_elsewhere_and_permanently_once_barred(play):
    async def story(scene):
        plain = scene.says[B]

        async def wait_after(**news):
            scene.says[B] = msgspec.structs.replace(plain, **news)
            await scene.look()
            return scene.watch.check_duplicate_process()

        assert await wait_after(sightings=(Sighting("a", NEW, "another"),))
        assert await wait_after(sightings=(Sighting("a", A, "before the restart"),)) is None
        assert await wait_after(barred=(scene.dialer.process,))
        assert await wait_after()

    play(story)


def test_under_the_charm_nothing_is_followed_or_barred(play, tmp_path):
    async def story(scene):
        move_b(scene, answer("b", "b2"))
        scene.says[C] = answer("c", "c2", barred=(scene.dialer.process,))
        await scene.look()

        assert (scene.roster.addresses["b"], scene.dialer.barred) == (B, ())
        assert scene.watch.check_duplicate_process() is None

    path = tmp_path / conf.FILE_NAME
    path.write_text(ownconf.render(msgspec.structs.replace(conf.parse(path.read_text()), application="controller")))
    play(story)


@pytest.mark.parametrize(
    ("own", "seen", "leads", "waits", "takes"),
    [
        (A, {"laptop": A}, True, True, "laptop"),
        (A, {"laptop": A, A: NEW}, True, True, "laptop"),
        (A, {"laptop": A}, False, True, None),
        ("typo", {"laptop": A}, True, True, "laptop"),
        (A, {A: A}, True, False, None),
        ("a", {A: A}, True, False, None),
        ("a", {"laptop": A, "a": NEW}, True, False, None),
    ],
)
def test_a_member_without_data_joins_only_under_the_id_of_its_address(play, tmp_path, own, seen, leads, waits, takes):
    ownconf.write(tmp_path / "new", own, {own: A, "b": B}, cluster="u", tls="off", changes=conf.Changes())

    async def story(scene):
        sightings = tuple(Sighting(*pair) for pair in seen.items())
        scene.says[B] = answer("b", "b1", leader="controller-b-7", leading=leads, sightings=sightings)
        new = Scene(tmp_path / "new", scene.says)
        await new.peers.poll()
        assert new.watch.check_own_id() is new.watch.id_in_cluster() is None
        new.advertisement.set_identity(None)

        wait = new.watch.check_own_id()

        assert (wait is not None, new.watch.id_in_cluster()) == (waits, takes)
        assert wait is None or f"laptop={A} in `members`" in wait.remedy

    play(story)


@pytest.mark.parametrize(
    ("real", "address", "known_as"),
    [("b", B, "b"), ("b", NEW, B), ("a", B, B), ("c", B, B)],
    ids=["its id", "another address", "this member's id", "a running member's id"],
)
def test_a_member_that_is_listed_by_address_gets_its_id_unless_that_is_in_doubt(
    play, tmp_path, real, address, known_as
):
    folder = tmp_path / "new"
    ownconf.write(folder, "a", {"a": A, B: B, "c": C}, cluster="u", tls="off", changes=conf.Changes())

    async def story(scene):
        scene.says[B] = answer(real, "b1", address=address)
        await Scene(folder, scene.says).look()

        assert Scene(folder, {}).roster.conf.others == {known_as: B, "c": C}

    play(story)


def test_a_process_is_barred_once_and_only_its_connections_end(play):
    async def story(scene):
        async def connect(process):
            task = scene.proxy.thread.start_connection_task(asyncio.Event().wait(), lambda: None)
            scene.proxy.admitted.add(task, Accepted(B, Hello(purpose="raft", process=process), None))
            return task

        connections = [await scene.proxy.thread.call(connect(process)) for process in ("b1", "copy")]

        for _ in range(2):
            await scene.advertisement.ban_process("copy")

        assert scene.dialer.barred == ("copy",)
        assert [task.cancelling() for task in connections] == [0, 1]

    play(story)


def use_charm_conf(scene, folder):
    path = folder / conf.FILE_NAME
    changes = {"generation": 2, "application": "controller", "departed": ["gone"]}
    path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | changes))
    scene.roster.read_conf()
    assert scene.roster.conf_problem is None


@pytest.mark.parametrize(
    ("has_charm", "is_running", "caller", "expected_address"),
    [
        (True, True, "d", NEW),
        (True, True, "b", B),
        (True, True, "gone", None),
        (True, False, "d", None),
        (False, True, "d", None),
    ],
)
def test_running_unit_adopts_the_address_of_an_unknown_member(
    play, tmp_path, has_charm, is_running, caller, expected_address
):
    async def story(scene):
        if has_charm:
            use_charm_conf(scene, tmp_path)
        scene.advertisement.publish(Answer(accepted=True, running=is_running))

        scene.call(caller, "p1", NEW)
        await asyncio.sleep(0)

        assert scene.roster.addresses.get(caller) == expected_address
        assert NEW not in Store(tmp_path).members().addresses.values()

    play(story)


def with_mocks(part_class, **fields):
    return part_class(**{field.name: MagicMock() for field in dataclasses.fields(part_class)} | fields)


@pytest.mark.parametrize("has_joined", [True, False])
def test_adopted_address_is_saved_and_counts_in_decisions_only_once_its_row_is_read(
    play, tmp_path, monkeypatch, has_joined
):
    rows = (node_rows.NodeRow("d", "controller-d-7", NEW, 2),) if has_joined else ()
    monkeypatch.setattr(node_rows, "rows", lambda _: asyncio.sleep(0, (rows, ())))

    async def story(scene):
        use_charm_conf(scene, tmp_path)
        scene.advertisement.publish(Answer(accepted=True, running=True))
        identity = scene.advertisement.identity
        members = tuple(MemberFact(7, name, "voter") for name in (identity.name, *(row.name for row in rows)))
        cluster_view = ClusterView(identity, Probe(identity.name, members))
        parts = {name: getattr(scene, name) for name in ("roster", "advertisement", "dialer", "peers")}
        monitor = with_mocks(Monitor, store=Store(tmp_path), **parts)
        records = with_mocks(MemberRecords, roster=scene.roster, data_dir=tmp_path, commit_index=lambda: 0)

        async def counts_in_decisions():
            await scene.peers.poll()
            return monitor.view(cluster_view, "").peer("d").silent_seconds is not None

        scene.call("d", "d1", NEW)
        await asyncio.sleep(0)
        assert not await counts_in_decisions()
        assert scene.peers.silent() == {"d"}

        await records.save_members(identity, cluster_view, scene.roster.conf)

        assert await counts_in_decisions() == has_joined
        assert ("d" in Store(tmp_path).members().addresses) == ("d" in scene.roster.addresses) == has_joined

    play(story)


@pytest.mark.parametrize(("leader", "is_visible"), [("controller-d-7", True), ("", False)])
def test_member_at_an_adopted_address_counts_in_decisions_while_it_reports_a_leader(play, tmp_path, leader, is_visible):
    async def story(scene):
        use_charm_conf(scene, tmp_path)
        scene.advertisement.publish(Answer(accepted=True, running=True))
        parts = {name: getattr(scene, name) for name in ("roster", "advertisement", "dialer", "peers")}
        monitor = with_mocks(Monitor, store=Store(tmp_path), **parts)
        scene.says[NEW] = answer("d", "d1", holds_data=True, leader=leader)

        scene.call("d", "d1", NEW)
        await asyncio.sleep(0)
        await scene.peers.poll()

        view = monitor.view(ClusterView(scene.advertisement.identity, None), "")
        assert (view.peer("d") in view.peers_with_data) == is_visible

    play(story)


@pytest.mark.parametrize(("last_index", "is_refused"), [(99, False), (100, False), (101, True)])
def test_adopted_member_with_a_newer_log_forbids_a_forced_rebuild(play, tmp_path, monkeypatch, last_index, is_refused):
    log_end = SimpleNamespace(last=LastEntry(2, 100), damage="")
    monkeypatch.setattr(LogEnd, "of", lambda *_, **__: log_end)

    async def story(scene):
        use_charm_conf(scene, tmp_path)
        scene.advertisement.publish(Answer(accepted=True, running=True))
        identity = scene.advertisement.identity
        voters = (identity.name, "controller-b-8", "controller-c-9")
        members = tuple(MemberFact(7 + n, name, "voter") for n, name in enumerate(voters))
        parts = {name: getattr(scene, name) for name in ("roster", "advertisement", "dialer", "peers")}
        node = MagicMock(running=True, silent_seconds=600.0)
        monitor = with_mocks(Monitor, store=Store(tmp_path), node=node, peer_news=scene.news, **parts)
        scene.call("d", "d1", NEW)
        await asyncio.sleep(0)
        scene.says.clear()
        scene.says[NEW] = answer("d", "d1", holds_data=True, last_term=2, last_index=last_index)
        await scene.peers.poll()

        view = monitor.view(ClusterView(identity, Probe("", members)), "")
        plan = forced_rebuild.plan(view, frozenset(voters), force=True)

        assert has_facts(str(plan), "controller d", "newer log") if is_refused else isinstance(plan, Reconfigure)

    play(story)
