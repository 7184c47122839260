"""When a drain ends, and which new transactions it lets begin. The clock is simulated."""

import asyncio
import math
from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from dbaccessor.dqlite.protocol.unanswered import Activity
from dbaccessor.member.proxy import drain
from fakes import jumping_loop
from message_facts import has_facts


@dataclass(eq=False)
class Client:
    """A transaction that works for `seconds` once it is not held. It cannot end before `needs` has."""

    seconds: float
    kind: Activity = Activity.WRITING
    is_held: bool = False
    needs: "Client | None" = None
    began: float | None = None

    @property
    def activity(self):
        if self.is_held or (self.needs is not None and self.needs.activity is not Activity.IDLE):
            return self.kind
        now = asyncio.get_running_loop().time()
        self.began = now if self.began is None else self.began
        return self.kind if now < self.began + self.seconds else Activity.IDLE

    def resume(self):
        self.is_held = False


def seconds_to_drain(*clients, show=lambda _: None):
    async def play():
        began = asyncio.get_running_loop().time()
        await drain.wait_until_idle(lambda: clients, show)
        return asyncio.get_running_loop().time() - began

    return pytest.approx(jumping_loop.run(play()), abs=0.1)


def test_drain_waits_for_the_open_transaction_and_holds_the_next():
    waiting = Client(0.5, is_held=True)

    assert seconds_to_drain(Client(0.5), waiting) == 0.5
    assert waiting.is_held


@pytest.mark.parametrize("outer", [Activity.WRITING, Activity.READING])
def test_overdue_transaction_may_write_a_second_database(outer):
    inner = Client(0.5, is_held=True)

    assert seconds_to_drain(Client(0, outer, needs=inner), inner) == drain.PATIENCE_SECONDS + 0.5


def test_overdue_reader_does_not_release_other_readers():
    assert seconds_to_drain(Client(2, Activity.READING), Client(2, Activity.READING, is_held=True)) == 2


def test_endless_transaction_is_reported_until_the_deadline(caplog):
    shown = []

    assert seconds_to_drain(Client(math.inf), show=shown.append) == drain.DRAIN_SECONDS
    assert has_facts(shown[0], "1 open transaction", "5.0 s")
    assert shown[-1] is None
    assert "did not finish within 5 s" in caplog.text


def test_a_cancelled_drain_lets_the_held_transactions_begin():
    held = Client(0, is_held=True)

    async def play():
        loop = asyncio.get_running_loop()
        thread = SimpleNamespace(
            loop=loop, call=loop.create_task, start_connection_task=lambda work, _: loop.create_task(work)
        )
        draining = drain.Drain(thread, lambda: [Client(math.inf), held], lambda: "controller-0-7")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(drain.PATIENCE_SECONDS / 2), draining.drained():
                pytest.fail("a transaction is still open")

        assert (draining.is_active(), held.is_held) == (False, False)

    jumping_loop.run(play())
