"""No request crashes a member, even from a client without our checks (docs/contribute/fault-tests.md)."""

import collections
import contextlib
import functools
import os

import pytest

from system.sanitizer import Sanitizer
from unchecked import heavy_stories, message_stories, sql_stories
from unchecked.run import DATABASES, Run

SECONDS = float(os.environ.get("HA_CONTROLLER_FAULT_SECONDS", "300"))
SEEDS = os.environ.get("HA_CONTROLLER_SEEDS", "1").split()
LEFT_OUT = os.environ.get("HA_CONTROLLER_WITHOUT_STORIES", "").split()
LIGHT = [story for story in (*sql_stories.STORIES, *message_stories.STORIES) if story.__name__ not in LEFT_OUT]
HEAVY = [story for story in heavy_stories.STORIES if story.__name__ not in LEFT_OUT]
# The stories of each connection. A heavy story may keep its database locked, so these have a database of their own.
CONNECTIONS = [(DATABASES[0], HEAVY)] * 2 + [(DATABASES[1], LIGHT)] * 3 + [(DATABASES[2], LIGHT)]

pytestmark = [
    pytest.mark.timeout(SECONDS + 1200),  # The first test may have to build the engine.
    pytest.mark.parametrize("seed", SEEDS),
]


# As fixtures, these make pytest group the stories that can share their members.
@pytest.fixture(scope="module", params=["asan", "memory"])
def form(request):
    return request.param


@pytest.fixture(scope="module", params=["application", "member"])
def credential(request):
    return request.param


def new_run(form, folder):
    return Run(folder, Sanitizer(folder) if form == "asan" else None)


class SharedMembers(contextlib.ExitStack):
    """Scenarios that run one at a time share their members until one fails."""

    run = None
    is_intact_for = None

    def take(self, form, credential, folder):
        if self.is_intact_for != (form, credential):
            self.close()
            self.run = self.enter_context(new_run(form, folder))
        self.is_intact_for = None
        self.run.clients.clear()
        return self.run


@pytest.fixture(scope="class")
def shared():
    with SharedMembers() as members:
        yield members


class TestAlone:
    @pytest.mark.parametrize("story", [*LIGHT, *HEAVY], ids=lambda story: story.__name__)
    def test_single_scenario(self, story, form, credential, seed, shared, tmp_path):
        run = shared.take(form, credential, tmp_path)
        client = run.add_client(DATABASES[0], f"{seed}/{story.__name__}", as_member=credential == "member")

        run.watch([functools.partial(client.play, [story], rounds=4 if story in HEAVY else 10)], seconds=20)

        print(dict(client.outcomes), f"at most {run.peak_bytes >> 20} MiB so far")
        assert client.played
        shared.is_intact_for = form, credential


def test_all_scenarios_at_once(form, credential, seed, tmp_path):
    print(f"HA_CONTROLLER_SEEDS={seed}")
    with new_run(form, tmp_path) as run:
        plays = []
        for number, (database, stories) in enumerate(CONNECTIONS):
            client = run.add_client(database, f"{seed}/{number}", as_member=credential == "member")
            plays.append(functools.partial(client.play, stories, leaving_chance=0.005))

        run.watch(plays, SECONDS)
        verdict = run.finish()

    outcomes = sum((client.outcomes for client in run.clients), collections.Counter())
    played = set().union(*(client.played for client in run.clients))
    print(f"{len(played)} of {len(LIGHT) + len(HEAVY)} stories, and their requests: {dict(outcomes)}")
    print(f"at most {run.peak_bytes >> 20} MiB of memory for {run.data_bytes >> 20} MiB of data; {verdict}")
    assert outcomes["succeeded"] > SECONDS
    assert verdict.acknowledged > SECONDS / 10
