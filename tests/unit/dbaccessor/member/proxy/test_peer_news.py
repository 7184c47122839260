"""`PeerNews`: peers' calls and responses wake the worker's loop only if they report a newer epoch."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from dbaccessor.conf import ControllerConf
from dbaccessor.member.proxy import transport
from dbaccessor.member.proxy.advertisement import Advertisement
from dbaccessor.member.proxy.peer_news import PeerNews
from dbaccessor.network.handshake import Answer, Hello
from dbaccessor.state.identity import Epoch, Identity

EPOCH, NEWER, OLDER = Epoch(2, "a-b"), Epoch(3, "a-c"), Epoch(1, "a")
ME = Identity(cluster_uuid="u", controller_id="0", dqlite_id=100, epoch=EPOCH, state="member")
CONF = ControllerConf(
    controller_id="0", generation=1, cluster_uuid="u", db_bind_addresses={"0": "127.0.0.1", "1": "127.0.0.2"}, tls="off"
)


class Heard:
    """The news of controller 0, and what reaches the worker: `hops` are the wake-ups of its loop."""

    def __init__(self, tmp_path: Path) -> None:
        self.members: list[str] = []
        self.woken = self.hops = 0
        self._loop = asyncio.get_running_loop()
        self.dialer, proxy, raft_dialer = transport.create(on_request=None, on_hello=None, on_answer=None)
        advertisement = Advertisement(dialer=self.dialer, proxy=proxy, raft_dialer=raft_dialer, credentials=tmp_path)
        advertisement.set_identity(ME)
        advertisement.use_configuration(CONF, {})
        self.news = PeerNews(
            advertisement=advertisement,
            dialer=self.dialer,
            on_member=self.members.append,
            on_stranger=None,
            wake=self._wake,
        )
        self.news._loop = self  # type: ignore[assignment]

    def _wake(self) -> None:
        self.woken += 1

    def call_soon_threadsafe(self, call: Callable[..., None], *arguments: object) -> None:
        self.hops += 1
        self._loop.call_soon_threadsafe(call, *arguments)


def play(tmp_path: Path, work: Callable[[PeerNews], None]) -> Heard:
    async def inside() -> Heard:
        made = Heard(tmp_path)
        await asyncio.to_thread(work, made.news)
        await asyncio.sleep(0)
        return made

    return asyncio.run(inside())


def hello(epoch: Epoch | None, *, controller_id: str = "1", cluster_uuid: str = "u") -> Hello:
    return Hello(purpose="identity", cluster_uuid=cluster_uuid, epoch=epoch, controller_id=controller_id, dqlite_id=101)


def answer(epoch: Epoch, *, superseded: Epoch | None = None, cluster_uuid: str = "u") -> Answer:
    return Answer(accepted=True, cluster_uuid=cluster_uuid, epoch=epoch, superseded=superseded)


def test_hello_of_a_member_is_recorded_without_waking_the_worker(tmp_path: Path):
    made = play(tmp_path, lambda news: news.record_hello(hello(EPOCH)))

    assert made.members == [hello(EPOCH)]
    assert "1" in made.dialer._seen
    assert (made.hops, made.woken) == (0, 0)


def test_answer_without_a_newer_epoch_does_not_wake_the_worker(tmp_path: Path):
    def work(news: PeerNews) -> None:
        for said in (answer(EPOCH), answer(OLDER), answer(OLDER, superseded=EPOCH), answer(NEWER, cluster_uuid="v")):
            news.record_answer(said)

    assert play(tmp_path, work).hops == 0


@pytest.mark.parametrize(
    "work",
    [
        lambda news: news.record_answer(answer(NEWER)),
        lambda news: news.record_answer(answer(EPOCH, superseded=NEWER)),
        lambda news: news.record_hello(hello(NEWER)),
        lambda news: news.record_hello(hello(NEWER, controller_id="9")),
    ],
)
def test_newer_epoch_wakes_the_worker_immediately(tmp_path: Path, work: Callable[[PeerNews], None]):
    made = play(tmp_path, work)

    assert made.news.newer_epoch == NEWER
    assert made.woken == 1
    assert made.members == [], "a caller of another epoch is no member of this epoch"


def test_hello_from_another_cluster_is_ignored(tmp_path: Path):
    made = play(tmp_path, lambda news: news.record_hello(hello(NEWER, cluster_uuid="v")))

    assert (made.members, made.hops) == ([], 0)
    assert "1" not in made.dialer._seen


def test_a_caller_that_an_earlier_version_restored_is_known_by_the_members_that_it_dropped(tmp_path: Path):
    call = msgspec.structs.replace(hello(Epoch(7, "z"), controller_id="9"), dropped=(ME.name,))

    assert play(tmp_path, lambda news: news.record_hello(call)).news.newer_epoch == call.epoch


def test_a_newer_epoch_of_another_cluster_with_the_same_name_is_ignored(tmp_path: Path):
    def work(news: PeerNews) -> None:
        for foreign in (Epoch(7, "x-y"), Epoch(7, "z")):
            news.record_hello(hello(foreign))
            news.record_answer(answer(foreign))
            news.record_answer(answer(Epoch(1, "x"), superseded=foreign))

    assert play(tmp_path, work).news.newer_epoch is None


@pytest.mark.parametrize(("purpose", "claim"), [("raft", (ME.dqlite_id, "1")), ("identity", None)])
def test_raft_call_from_another_cluster_is_a_claim_even_without_tls(tmp_path: Path, purpose: str, claim):
    call = msgspec.structs.replace(hello(Epoch(1, "x")), purpose=purpose, target="controller-0-55", address="127.0.0.2")

    made = play(tmp_path, lambda news: news.record_hello(call))

    assert made.dialer.keyring is None
    assert made.news.claim == claim
