"""A member or a client freezes in the middle of a transaction: the others continue, and lose nothing."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from clusters.loopback import Cluster
from injection import freezing
from message_facts import has_facts
from system import preloaded


class Member:
    """A process of writing_member.py."""

    def __init__(self, state_dir: Path) -> None:
        self.process = preloaded.converse("programs.writing_member", [str(state_dir)], preloaded.environment())

    def tell(self, order: str = "") -> None:
        assert self.process.stdin is not None
        print(order, file=self.process.stdin, flush=True)

    def answer(self) -> str:
        assert self.process.stdout is not None
        return self.process.stdout.readline().strip()

    def asked(self, order: str) -> str:
        self.tell(order)
        return self.answer()

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        for pipe in (self.process.stdin, self.process.stdout):
            assert pipe is not None
            pipe.close()


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Member]]:
    """Three members. The first one leads."""
    started: list[Member] = []
    with Cluster(tmp_path_factory.mktemp("members"), 61) as cluster:
        try:
            cluster.configure(range(3))
            started += [Member(cluster.state_dir(n)) for n in range(3)]
            assert [member.answer() for member in started] == ["serves"] * 3
            assert started[0].asked("settle") == "committed"
            yield started
        finally:
            for member in started:
                member.close()


def test_member_frozen_in_a_transaction_blocks_writers_only_briefly(members: list[Member]):
    first, second, third = members
    assert third.asked("hold") == "holds"
    freezing.freeze(third.process)

    assert [first.asked("write"), second.asked("write")] == ["committed"] * 2

    third.process.send_signal(signal.SIGCONT)
    third.tell()
    assert third.answer().startswith("NotReady: nothing was committed")


def test_blocked_event_loop_in_leader_transaction_lets_others_write(members: list[Member]):
    first, second, third = members
    assert first.asked("block") == "holds"

    assert [second.asked("write"), third.asked("write")] == ["committed"] * 2

    first.tell()
    assert has_facts(first.answer(), "event loop", "was blocked")


def test_slow_transaction_commits_although_other_writers_wait(members: list[Member]):
    first, second, third = members
    for busy in (first, third):
        assert busy.asked("hold") == "holds"
        assert second.asked("hurry").startswith("NotReady")
        busy.tell()
        assert busy.answer() == "committed"
