"""Runs scenarios against the leader one at a time, and remembers its most recent steps."""

from __future__ import annotations

import collections
import contextlib
import itertools
import random
import ssl
import threading
import time
from collections.abc import Sequence

from unchecked.link import Link
from unchecked.steps import Connect, Kind, Leave, Send, Story, failure

# The client disconnects after this long without a response.
_PATIENCE_SECONDS = 20
_REMEMBERED_STEPS = 12
_SHOWN_BYTES = 300


class Client:
    """The client. `outcomes` tallies the results of its requests, and `played` names the scenarios that sent any."""

    def __init__(self, addresses: Sequence[str], context: ssl.SSLContext, database: str, seed: str) -> None:
        self.database = database
        self.outcomes: collections.Counter[str] = collections.Counter()
        self.played: set[str] = set()
        self._addresses = list(addresses)
        self._context = context
        self._seed = seed
        self._random = random.Random(seed)
        self._log: collections.deque[str] = collections.deque(maxlen=_REMEMBERED_STEPS)
        self._story = ""
        self._links: list[Link] = []
        self._current: Link | None = None
        self._stopped = threading.Event()

    def __str__(self) -> str:
        return f"the client of {self.database} with the seed {self._seed}"

    def play(self, stories: Sequence[Story], rounds: int | None = None, *, leaving_chance: float = 0) -> None:
        """Run all scenarios in rounds until `stop`.

        `leaving_chance` is the probability of disconnecting after a request.
        """
        for _ in itertools.islice(itertools.count(), rounds):
            for story in self._random.sample(stories, len(stories)):
                # This keeps the random choices of later scenarios independent of how far this one gets.
                own = random.Random(self._random.randrange(2**64))
                if self._stopped.is_set():
                    return
                self._play(story, own, leaving_chance)

    def stop(self) -> None:
        self._stopped.set()
        for each in list(self._links):
            each.interrupt()

    def last_steps(self) -> str:
        return "\n".join(list(self._log))

    def _play(self, story: Story, r: random.Random, leaving_chance: float) -> None:
        self._story = story.__name__
        steps, answer = story(r), None
        try:
            while not self._stopped.is_set():
                step = steps.send(answer)
                if isinstance(step, Send) and r.random() < leaving_chance:
                    self._take(Send(step.data, answers=0), r)
                    self._take(Leave(after_seconds=r.random() ** 4), r)
                    return
                answer = self._take(step, r)
        except StopIteration:
            pass
        except OSError as error:
            self._note(f"  {error!r}")
            self.outcomes["not answered in time" if isinstance(error, TimeoutError) else "disconnected"] += 1
        finally:
            self._current = None
            while self._links:
                self._links.pop().close()

    def _take(self, step: Send | Leave | Connect, r: random.Random) -> bytes:
        if isinstance(step, Connect):
            self._note(repr(step)[:_SHOWN_BYTES])
            self._connect(step.database, r)
            return b""
        current = self._current or self._connect("{}", r)
        if isinstance(step, Leave):
            self._note(repr(step))
            with contextlib.suppress(TimeoutError):  # The response may be shorter.
                current.skip(step.after_bytes, 1)
            self._stopped.wait(step.after_seconds)
            current.close()
            self._current = None
            return b""
        self._note(_describe(step.data))
        self.played.add(self._story)
        try:
            answer = current.ask(step, _PATIENCE_SECONDS)
        except (ConnectionError, ssl.SSLError):
            if not step.is_malformed:
                raise
            self.outcomes["disconnected"] += 1
            self._current = None
            return b""
        if (reason := failure(answer)) is not None:
            self._note(f"  failed: {reason[:_SHOWN_BYTES]}")
        self.outcomes["not awaited" if not step.answers else "succeeded" if reason is None else "failed"] += 1
        return answer

    def _connect(self, database: str | None, r: random.Random) -> Link:
        while not self._stopped.is_set():
            with contextlib.suppress(ConnectionRefusedError):
                self._current = Link(self._addresses, self._context)
                self._links.append(self._current)
                self._addresses.sort(key=self._current.address.__ne__)
                if database is not None:
                    self._current.open(database.format(self.database))
                return self._current
            self._stopped.wait(0.1)
        raise ConnectionAbortedError("the run has ended")

    def _note(self, line: str) -> None:
        if not self._stopped.is_set():
            self._log.append(f"{time.strftime('%H:%M:%S')} {self._story}: {line}")


def _describe(data: bytes) -> str:
    kind = Kind(data[4]).name if len(data) > 4 else "a part of a header"
    return f"{kind}, {len(data)} bytes: {data[:_SHOWN_BYTES]!r}"
