"""When a program uses its own member's hint, and when it searches for the leader itself."""

import asyncio
import contextlib

import msgspec
import pytest

from dbaccessor.client import own_member
from dbaccessor.client.directory_connector import DirectoryConnector
from dbaccessor.network import dial
from dbaccessor.network.handshake import Answer
from dbaccessor.state import hint_socket, socket_server
from dbaccessor.state.hint_socket import HasDatabase, Hint
from dbaccessor.state.identity import Epoch, Identity
from dbaccessor.state.store import Store

EPOCH = Epoch(2, "a-b")
ADDRESSES = {"a": "127.0.0.1", "b": "127.0.0.2", "c": "127.0.0.3"}
HINTED = "controller-b-7"
SEARCHED = "controller-c-7"
HINT = Hint("u", EPOCH, HINTED, ADDRESSES)


class Scene:
    """The member replies with `hint` while `runs` is set. A search finds SEARCHED."""

    def __init__(self, folder):
        self.hint = HINT
        self.runs = asyncio.Event()
        self.runs.set()
        self.questions = 0
        self.searched = []
        self.connector = DirectoryConnector(folder, lambda: ADDRESSES, 17666, "u", None)

    async def serve(self, caller):
        await caller.read_first_line()
        self.questions += 1
        await self.runs.wait()
        caller.reply(self.hint)

    async def leader(self, seconds=10):
        return await self.connector.leader_name(deadline=asyncio.get_running_loop().time() + seconds)

    async def confirms(self, seconds=10):
        deadline = asyncio.get_running_loop().time() + seconds
        return await self.connector.is_confirmed_by_member(HasDatabase("main"), deadline=deadline)

    async def until_hinted(self):
        while await self.leader() != HINTED:
            await asyncio.sleep(0.01)


@pytest.fixture
def play(tmp_path, monkeypatch):
    Store(tmp_path).save_identity(
        Identity(cluster_uuid="u", controller_id="a", dqlite_id=7, epoch=EPOCH, state="member")
    )

    async def inside(story, has_socket):
        scene = Scene(tmp_path)

        async def ask(conversation, entry=0):
            scene.searched.append(conversation.address)
            if conversation.address != ADDRESSES["c"]:
                raise dial.DialError("refused")
            return Answer(accepted=True, controller_id="c", cluster_uuid="u", epoch=EPOCH, name=SEARCHED, leading=True)

        monkeypatch.setattr(dial.Conversation, "ask", ask)
        serving = socket_server.serving(tmp_path, hint_socket.FILE_NAME, scene.serve)
        async with asyncio.timeout(20), serving if has_socket else contextlib.nullcontext():
            await story(scene)

    return lambda story, has_socket=True: asyncio.run(inside(story, has_socket))


def test_with_a_hint_no_other_member_is_asked(play):
    async def story(scene):
        assert await scene.confirms()
        assert await scene.leader() == HINTED
        assert scene.searched == []
        assert scene.connector.identity.epoch == EPOCH

    play(story)


def test_member_of_an_earlier_version_has_no_socket(play):
    async def story(scene):
        assert await scene.leader() == SEARCHED
        assert not await scene.confirms()

    play(story, has_socket=False)


@pytest.mark.parametrize(
    "changes",
    [{"cluster_uuid": "v"}, {"epoch": Epoch(1, "a")}, {"epoch": Epoch(2, "a-c")}, {"epoch": Epoch(3, "x-y")}],
    ids=["another name", "an older epoch", "a rival epoch", "another cluster"],
)
def test_hint_of_another_cluster_or_epoch_is_ignored(play, changes):
    async def story(scene):
        scene.hint = msgspec.structs.replace(HINT, **changes)

        assert await scene.leader() == SEARCHED
        assert not await scene.confirms()

    play(story)


@pytest.mark.parametrize(
    "changes",
    [
        {"addresses": ADDRESSES | {"b": "127.0.0.9"}},
        {"addresses": ADDRESSES | {"c": "127.0.0.9"}},
        {"addresses": ADDRESSES | {"d": "127.0.0.9"}, "leader": "controller-d-7"},
    ],
    ids=["the leader has moved", "a voter has moved", "the leader is not listed"],
)
def test_hint_with_an_address_that_the_program_has_not_tried_causes_a_search(play, changes):
    async def story(scene):
        scene.hint = msgspec.structs.replace(HINT, **changes)

        assert await scene.leader() == SEARCHED

    play(story)


def test_frozen_member_delays_one_search_and_is_used_again_when_it_answers(play, monkeypatch):
    monkeypatch.setattr(own_member, "LATE_SECONDS", 0.1)

    async def story(scene):
        scene.runs.clear()
        while not await scene.leader(seconds=0.02):  # Each of these is shorter than the wait for the member.
            pass
        assert await scene.leader() == SEARCHED
        assert not await scene.confirms()
        assert scene.questions == 1

        scene.runs.set()
        await scene.until_hinted()

    play(story)


def test_member_without_a_leader_is_not_waited_for_until_it_has_one(play, monkeypatch):
    monkeypatch.setattr(own_member, "LATE_SECONDS", 60)
    monkeypatch.setattr(own_member, "_PAUSE_SECONDS", 0)

    async def story(scene):
        scene.hint = None
        assert await scene.leader() == SEARCHED
        scene.runs.clear()
        assert await scene.leader(seconds=5) == SEARCHED

        scene.hint = HINT
        scene.runs.set()
        await scene.until_hinted()

    play(story)
