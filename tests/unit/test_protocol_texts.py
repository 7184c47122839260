"""English texts that released versions match, in a response or in stored data.

Rewording one would break a cluster of mixed versions, and no test of a single version would notice.
"""

from pathlib import Path

import pytest

from backup import last_backup
from controller.api import messages
from controller.plugins import rollout
from controller.scheduler import records, runs
from controller.unit import database_records
from dbaccessor import errors
from dbaccessor.client.local_transactions import leader_requests
from dbaccessor.dqlite.protocol import group

ENGINE_SOURCE = Path(__file__).parents[2] / "engine" / "src"


@pytest.mark.parametrize(
    ("current", "released"),
    [
        # From a member to a program.
        (leader_requests.TIME_AHEAD, "the leader's clock was set back"),
        (group.VIOLATED, "FOREIGN KEY constraint failed"),
        # From the API server to an agent or a client.
        (messages.MOVE_TO, "another controller has fewer agents: move to "),
        (messages.REDIRECT, "redirection required"),
        (messages.TRY_AGAIN, "try again"),
        (messages.UNAUTHORIZED, "unauthorized access"),
        # In stored data.
        (records.LOST, "its controller has stopped, or has lost the lease"),
        (runs.RESTORED, "the cluster was restored or rebuilt, so it is unknown whether a run has started"),
        (runs.RAN_EARLY, "the slot has already run, under a clock that was ahead"),
        (rollout.HAS_RUN, "has run"),
        (database_records._REPLACED, " had it before "),
        (last_backup.UNFINISHED, "it has not finished"),
    ],
)
def test_text_that_released_versions_match_is_unchanged(current: str, released: str):
    assert current == released


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("client_transactions.c", leader_requests.TIME_AHEAD),
        ("client_sql.c", group.VIOLATED),
        ("client_hooks.c", errors.BEING_REPLACED),
    ],
)
def test_engine_sends_the_text_that_clients_match(file: str, text: str):
    assert f'"{text}' in (ENGINE_SOURCE / file).read_text()
